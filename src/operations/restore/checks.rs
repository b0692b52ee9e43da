//! Checks a source before the cluster stops serving its clients.

use super::members::Members;
use crate::client::call::call;
use crate::client::runtime;
use anyhow::Context as _;
use pgfo_api::restore::{Backup, Order, PrepareRestore, Prepared, Purpose, Source};
use pgfo_api::status::StatusReport;
use pgfo_config::Config;
use pgfo_events::Lsn;
use pgfo_host::exit::Refusal;
use pgfo_postgres::format::shell::simple_commands;
use pgfo_postgres::outside::{self, Upstream};
use pgfo_postgres::{expand, program_major};
use pgfo_set_up::files::Owner;
use pgfo_system::program::{Limit, Run as _};
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, SystemTime};

/// A member lists all its files.
const PREPARED_WITHIN: Duration = Duration::from_secs(120);

/// Checks the source and the members, and returns the source with its defaults. `followed` is the order whose data the members keep.
pub(super) fn complete(
    members: &mut Members<'_, '_>,
    status: &StatusReport,
    purpose: Purpose,
    mut source: Source,
    followed: Option<&Order>,
) -> Result<Source, Refusal> {
    let (config, me) = (members.config, &members.config.node.name);
    if let Some(primary) = status.primary.as_ref().filter(|it| !members.reachable().contains(it)) {
        return Err(Refusal::refused(format!(
            "the daemon of the primary {primary} is unreachable: start it"
        )));
    }
    if source.backup.is_none() && purpose == Purpose::Restore {
        let own = prepare(config, me, Some(0), false)?.restore_command;
        source.backup = own.as_deref().and_then(pgbackrest_of).map(Backup::Pgbackrest);
    }
    let bytes = match &source.backup {
        None if source.conninfo.is_some() => None,
        None if purpose == Purpose::Follow => {
            return Err("name the source with a connection string, --stanza or --command".to_owned().into());
        }
        None => return Err("name the backup with --stanza or --command".to_owned().into()),
        Some(Backup::Command(command)) => {
            expand(command, &[('d', ""), ('t', "")]).map_err(|why| format!("--command is invalid: {why}"))?;
            if !command.contains("%d") {
                return Err("--command must restore the backup into the directory %d".to_owned().into());
            }
            None
        }
        Some(Backup::Pgbackrest(words)) => {
            let own = status.system_identifier.as_deref().take_if(|_| purpose == Purpose::Restore);
            Some(size_of_backup(config, words, source.target.as_deref(), own)?)
        }
    };
    if let Some(conninfo) = &source.conninfo {
        let has = followed.and_then(|it| members.reached(&it.member)?.system_id);
        check_servers(members, conninfo, has)?;
    }
    for name in members.reachable() {
        let bytes = if followed.is_some() { Some(0) } else { bytes };
        let prepared = prepare(config, &name, bytes, purpose == Purpose::Follow && source.has_commands())?;
        // B3.
        if let Some(absent) = members.absent().first()
            && prepared.has_archive
            && purpose != Purpose::Restore
            && members.current().is_none()
        {
            return Err(Refusal::refused(format!(
                "{absent} is unreachable, and would keep its settings for the WAL archive: start it, or remove it with `pgfo member remove`"
            )));
        }
    }
    members.warn_of_absent();
    Ok(source)
}

fn prepare(
    config: &Config,
    member: &str,
    bytes: Option<u64>,
    has_commands: bool,
) -> Result<Prepared, Refusal> {
    let prepared = call(config, member, &PrepareRestore { bytes, has_commands }, PREPARED_WITHIN)?;
    prepared.map_err(|why| {
        Refusal::refused(pgfo_events::printable(format!("{member} cannot take the data, because {why}")))
    })
}

/// Returns the program and the options with which a `restore_command` runs pgBackRest.
fn pgbackrest_of(restore_command: &str) -> Option<Vec<String>> {
    let [words] = <[_; 1]>::try_from(simple_commands(restore_command)).ok()?;
    let (program, rest) = words.split_first()?;
    let is_wanted = |word: &&String| {
        !["archive-get", "%f", "%p"].contains(&word.as_str()) && !word.starts_with("--pg1-path")
    };
    let is_pgbackrest =
        program.rsplit('/').next() == Some("pgbackrest") && rest.iter().any(|word| word == "archive-get");
    is_pgbackrest.then(|| words.iter().filter(is_wanted).cloned().collect())
}

fn own_major(config: &Config) -> Option<u32> {
    program_major(&mut Command::new(config.postgres.as_ref()?.bin_directory.join("pg_ctl")))
}

fn require_major(config: &Config, theirs: u32) -> Result<(), Refusal> {
    own_major(config).filter(|own| *own != theirs).map_or(Ok(()), |own| {
        Err(Refusal::refused(format!("the source is of PostgreSQL {theirs}, but this cluster runs {own}: use a cluster of version {theirs}")))
    })
}

/// Returns the size of the backup that pgBackRest would restore. It must be of the system `own`, if that is given.
fn size_of_backup(
    config: &Config,
    words: &[String],
    target: Option<&str>,
    own: Option<&str>,
) -> Result<u64, Refusal> {
    let (program, options) = words.split_first().context("the command of pgBackRest is empty")?;
    let owner = Owner::of(&config.log.directory).context("could not find the daemon's user")?;
    let options = options.iter().filter(|word| {
        ["--stanza", "--config", "--repo"].iter().any(|it| word.starts_with(it)) || !word.starts_with('-')
    });
    let listed = owner
        .command(program.as_ref())
        .args(options)
        .args(["--output=json", "info"])
        .current_dir("/")
        .run_for_text(Limit::BRIEF);
    let listed = listed.map_err(|why| {
        Refusal::refused(format!("could not list the backups with `pgbackrest info`: {why}"))
    })?;
    let stanzas: Value =
        serde_json::from_str(&listed).context("could not read the output of `pgbackrest info`")?;
    let stanza = &stanzas[0];
    let time = target.and_then(|it| humantime::parse_rfc3339_weak(it.strip_suffix("+00")?).ok());
    if time.is_some_and(|time| time > SystemTime::now()) {
        return Err(Refusal::refused("the target is in the future: a time without a zone is in UTC"));
    }
    let seconds =
        time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok()).map(|since| since.as_secs());
    let lsn = target.and_then(|it| it.parse::<Lsn>().ok());
    let precedes = |backup: &&Value| {
        let end = backup["lsn"]["stop"].as_str().and_then(|it| it.parse::<Lsn>().ok());
        seconds.is_none_or(|at| backup["timestamp"]["stop"].as_u64() < Some(at))
            && lsn.is_none_or(|at| end <= Some(at))
    };
    let Some(backup) = stanza["backup"].as_array().into_iter().flatten().rfind(precedes) else {
        let before = if seconds.is_some() || lsn.is_some() { " that ends before the target" } else { "" };
        return Err(Refusal::refused(format!("pgBackRest has no backup{before}: see `pgbackrest info`")));
    };
    let database =
        stanza["db"].as_array().into_iter().flatten().find(|it| it["id"] == backup["database"]["id"]);
    let database = database.context("`pgbackrest info` does not describe the backup's database")?;
    if own.is_some_and(|own| database["system-id"].as_u64().is_some_and(|id| id.to_string() != own)) {
        return Err(Refusal::refused(
            "the backup is of another cluster: name one of this cluster, or add --copy",
        ));
    }
    database["version"]
        .as_str()
        .and_then(|it| it.parse().ok())
        .map_or(Ok(()), |major| require_major(config, major))?;
    Ok(backup["info"]["size"].as_u64().unwrap_or(0))
}

/// `has` is the system identifier of the data that the members already follow.
fn check_servers(members: &mut Members<'_, '_>, conninfo: &str, has: Option<u64>) -> Result<(), Refusal> {
    let (config, runtime) = (members.config, runtime()?);
    let servers =
        Upstream::all(conninfo).map_err(|why| format!("the connection string is invalid: {why}"))?;
    let own = config
        .membership
        .data_members()
        .filter_map(|(_, member)| pgfo_set_up::network::server_of(member.conninfo.as_ref()?.expose()));
    if let Some(own) = own
        .map(|(host, port)| format!("{host}:{port}"))
        .find(|own| servers.iter().any(|server| server.name == *own))
    {
        return Err(Refusal::refused(format!(
            "{own} is a member of this cluster: name only the servers of the source"
        )));
    }
    let answers = runtime.block_on(outside::survey(&servers));
    let failures = servers
        .iter()
        .zip(&answers)
        .filter_map(|(server, answer)| Some(format!("{}: {}", server.name, answer.as_ref().err()?)));
    let failures: Vec<_> = failures.map(pgfo_events::printable).collect();
    let Some((at, best)) = outside::best(&answers, None) else {
        let remedy = "the source must admit replication connections of that role from every data member";
        return Err(Refusal::refused(format!(
            "no server of the source answers ({}): {remedy}",
            failures.join("; ")
        )));
    };
    failures.into_iter().for_each(|why| members.dialog.warn(why));
    if answers.iter().flatten().any(|server| server.system_id != best.system_id) {
        return Err(Refusal::refused(
            "the servers belong to different clusters: name only those of the source",
        ));
    }
    if has.is_some_and(|id| id != best.system_id.0) {
        return Err(Refusal::refused(
            "the members follow another cluster: add --rebuild to replace their data",
        ));
    }
    let show = |name| {
        runtime
            .block_on(servers[at].show(name))
            .with_context(|| format!("could not read {name} of the source"))
    };
    require_major(
        config,
        show("server_version_num")?.parse::<u32>().context("the source has an unknown version")? / 10_000,
    )?;
    if show("synchronous_standby_names")?.contains('*') {
        let warning = "the source's synchronous_standby_names has `*`, so it may count this cluster instead of its own standbys: name those instead";
        members.dialog.warn(warning.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_call_of_pgbackrest_names_the_backup() {
        let words = pgbackrest_of(
            "/usr/bin/pgbackrest --config=/c --pg1-path=/d --stanza main archive-get %f \"%p\"",
        );
        assert_eq!(words.unwrap(), ["/usr/bin/pgbackrest", "--config=/c", "--stanza", "main"]);
        for other in ["cp /pgbackrest/%f %p", "pgbackrest archive-get %f %p || cp /a/%f %p", ""] {
            assert_eq!(pgbackrest_of(other), None, "{other}");
        }
    }
}
