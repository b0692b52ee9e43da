//! Checks that involve several keys: membership, paths and secrets. Individual values are validated elsewhere.
//!
//! A check is skipped if it depends on a key that is already invalid, so that one mistake causes only one error.

use super::conninfo::Conninfo;
use super::finding::{ConfigFault, Findings};
use super::keys::Member;
use super::membership::MEMBERS_MAX;
use super::schema::{Config, LOG_AGE_MIN, LOG_SIZE_MIN};
use super::words::{FencingMode, MemberRole};
use super::{pooler, validate_times, validate_vip};
use pgfo_postgres::ConnInfo;
use pgfo_system::text::{closest, confusable};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

/// The path of a Unix socket is limited to 107 bytes. The remaining bytes are reserved for the socket names.
const RUN_DIRECTORY_LENGTH_MAX: usize = 85;

/// Reports the errors and warnings of a configuration whose individual values are valid.
pub(super) fn validate(config: &Config, members: &[Member], findings: &mut Findings<'_>) {
    names_and_addresses(members, findings);
    roles(members, findings);
    upstreams(members, findings);
    local_conninfos(members, findings);
    this_member(config, members, findings);
    voters(members, findings);
    transport(config, members, findings);
    directories(config, findings);
    retention(config, findings);
    fencing(config, findings);
    secrets(config, members, findings);
    super::http::validate(config.http.as_ref(), daemon_port(config, members), findings);
    pooler::validate(&config.poolers, findings);
    if let Some(vip) = config.vip.as_ref().filter(|_| config.postgres.is_some()) {
        validate_vip::validate(vip, config.fencing.mode, members, findings);
    }
    if let Some(store) = &config.wal_store {
        super::wal_store::validate(store, findings);
    }
    validate_times::validate(config, findings);
    super::validate_replication::validate(config, members, findings);
}

fn daemon_port(config: &Config, members: &[Member]) -> Option<u16> {
    let own = members.iter().find(|member| member.name == config.node.name);
    config.node.listen.map(|it| it.port()).or(own.map(|it| it.address.port()))
}

fn key(index: usize, key: &str) -> String {
    format!("member[{}].{key}", index + 1)
}

fn names_and_addresses(members: &[Member], findings: &mut Findings<'_>) {
    if members.is_empty() && findings.are_sound(&["member"]) {
        findings.error(
            "member",
            ConfigFault::new(
                "no members are configured",
                "add a [[member]] section for each member of the cluster",
            ),
        );
    }
    if members.len() > MEMBERS_MAX {
        let problem = format!("{} members exceed the maximum of {MEMBERS_MAX}", members.len());
        findings.error(
            &format!("member[{}]", MEMBERS_MAX + 1),
            ConfigFault::new(problem, "configure fewer members"),
        );
    }
    let by_name = |member: &Member| member.name.to_ascii_lowercase();
    unique(
        members,
        findings,
        "name",
        "give each member a unique name; PostgreSQL compares these names case-insensitively",
        by_name,
    );
    let by_address = |member: &Member| member.address.to_string();
    unique(members, findings, "address", "give each member a unique host and port", by_address);
}

fn unique(
    members: &[Member],
    findings: &mut Findings<'_>,
    what: &str,
    remedy: &str,
    of: fn(&Member) -> String,
) {
    let mut first_places: BTreeMap<String, usize> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        if !findings.are_sound(&[key(index, what)]) {
            continue;
        }
        let value = of(member);
        if let Some(first) = first_places.get(&value) {
            let line = findings.line_of(&key(*first, what));
            let fault =
                ConfigFault::new(format!("{value:?} is already used by the member at line {line}"), remedy);
            findings.error(&key(index, what), fault);
        } else {
            first_places.insert(value, index);
        }
    }
}

fn roles(members: &[Member], findings: &mut Findings<'_>) {
    for (index, member) in members.iter().enumerate() {
        let conninfo = key(index, "conninfo");
        if !findings.are_sound(&[key(index, "role"), conninfo.clone()]) {
            continue;
        }
        match (member.role, &member.conninfo) {
            (MemberRole::Data, None) => {
                let remedy = "add the conninfo that the other members use to reach its PostgreSQL instance, or set role = \"witness\"";
                findings.error(&conninfo, ConfigFault::new("a data member needs a conninfo", remedy));
            }
            (MemberRole::Witness, Some(_)) => {
                let remedy = "remove the conninfo, or set role = \"data\"";
                findings.error(
                    &conninfo,
                    ConfigFault::new("a witness has no PostgreSQL instance to connect to", remedy),
                );
            }
            (MemberRole::Witness, None) if !member.votes => {
                let fault = ConfigFault::new(
                    "a witness without a vote has no effect",
                    "set votes = true, or remove the member",
                );
                findings.warn(&key(index, "votes"), fault);
            }
            _ => {}
        }
    }
}

/// Warns of a member's connection string that leads each of the other hosts to itself.
fn local_conninfos(members: &[Member], findings: &mut Findings<'_>) {
    for (index, member) in members.iter().enumerate() {
        let is_apart = !member.address.is_loopback()
            && members.iter().any(|other| other.address.host() != member.address.host());
        let given = member.conninfo.as_ref().and_then(|it| ConnInfo::parameters_of(it.expose()).ok());
        let Some(given) = given.filter(|given| is_apart && !given.contains_key("service")) else { continue };
        let host = given.get("hostaddr").or(given.get("host")).map_or("", String::as_str);
        let place = match host {
            "" => "no host",
            _ if host.starts_with(['/', '@']) => "a Unix socket",
            _ if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) => {
                "a loopback address"
            }
            _ => continue,
        };
        let problem =
            format!("it names {place}, so the other hosts would not reach PostgreSQL on {:?}", member.name);
        let fault = ConfigFault::new(problem, format!("set host={}", member.address.host()));
        findings.warn(&key(index, "conninfo"), fault);
    }
}

/// A standby streams from another data member, or from the primary.
fn upstreams(members: &[Member], findings: &mut Findings<'_>) {
    for (index, member) in members.iter().enumerate() {
        let place = key(index, "upstream");
        let Some(upstream) =
            member.upstream.as_ref().filter(|_| findings.are_sound(std::slice::from_ref(&place)))
        else {
            continue;
        };
        if let Some((problem, remedy)) = wrong_upstream(&member.name, upstream, members) {
            findings.error(&place, ConfigFault::new(problem, remedy));
        }
    }
}

/// Returns the problem and the remedy if member `name` cannot stream from `upstream`.
pub(super) fn wrong_upstream(name: &str, upstream: &str, members: &[Member]) -> Option<(String, String)> {
    let data = || members.iter().filter(|m| m.role == MemberRole::Data && !m.removed && m.name != name);
    if data().any(|m| m.name == upstream) {
        return None;
    }
    let problem =
        format!("{name:?} cannot stream from {upstream:?}: the upstream must be another data member");
    let remedy = match closest(upstream, data().map(|m| m.name.as_str())) {
        Some(meant) => format!("did you mean {meant:?}?"),
        None => "specify another data member, or omit the upstream to stream from the primary".to_owned(),
    };
    Some((problem, remedy))
}

fn this_member(config: &Config, members: &[Member], findings: &mut Findings<'_>) {
    let names_are_sound = (0..members.len()).all(|index| findings.are_sound(&[key(index, "name")]));
    if members.is_empty() || !names_are_sound || !findings.are_sound(&["node.name"]) {
        return;
    }
    let name = &config.node.name;
    let Some(index) = members.iter().position(|member| member.name == *name) else {
        let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        let remedy = match closest(name, names.iter().copied()) {
            Some(meant) => format!("did you mean {meant:?}?"),
            None => format!("use one of {}, or add a [[member]] section with that name", names.join(", ")),
        };
        findings.error(
            "node.name",
            ConfigFault::new(format!("no [[member]] section has the name {name:?}"), remedy),
        );
        return;
    };
    if !findings.are_sound(&[key(index, "role"), "postgres".to_owned()]) {
        return;
    }
    match (members[index].role, &config.postgres) {
        (MemberRole::Data, None) => {
            let problem = format!("{name:?} is a data member, but the [postgres] section is missing");
            let remedy = "add [postgres] with conninfo, data_directory and bin_directory";
            findings.error_near("node.name", "postgres", ConfigFault::new(problem, remedy));
        }
        (MemberRole::Witness, Some(_)) => {
            let problem = format!("{name:?} is a witness, which has no PostgreSQL instance");
            let remedy = "remove the [postgres] section, or set role = \"data\" for the member";
            findings.error("postgres", ConfigFault::new(problem, remedy));
        }
        _ => {}
    }
}

fn voters(members: &[Member], findings: &mut Findings<'_>) {
    let known = |index: usize| findings.are_sound(&[key(index, "role"), key(index, "votes")]);
    if members.is_empty() || !(0..members.len()).all(known) {
        return;
    }
    let data = members.iter().filter(|member| member.role == MemberRole::Data).count();
    let voters = members.iter().filter(|member| member.votes).count();
    let voting_data = members.iter().filter(|member| member.votes && member.role == MemberRole::Data).count();
    let quorum = voters / 2 + 1;
    if data == 0 {
        let remedy = "set role = \"data\" for the members that run PostgreSQL";
        findings.error("member[1]", ConfigFault::new("no data member: there is nothing to promote", remedy));
    } else if voting_data == 0 {
        let problem = format!(
            "no data member has a vote ({voters} of {} members vote), so no member could be elected",
            members.len()
        );
        findings.error("member[1]", ConfigFault::new(problem, "set votes = true for the data members"));
    } else if data == 1 {
        let remedy = "add a second data member for failover";
        findings.warn(
            "member[1]",
            ConfigFault::new("there is only one data member, so no standby can take over", remedy),
        );
    } else if voters == 1 {
        let remedy = "give a vote to an odd number of members, at least three";
        findings.warn(
            "member[1]",
            ConfigFault::new(
                "there is only one voter: if its host is down, no standby can take over",
                remedy,
            ),
        );
    } else if voters == 2 {
        let problem = "there are only two voters: if one host is lost, the remaining voter has no quorum and no standby can take over";
        findings.warn("member[1]", ConfigFault::new(problem, "add a witness, or a third data member"));
    } else if voters % 2 == 0 {
        let problem = format!(
            "{voters} voters need {quorum} for a quorum, so they tolerate the loss of {}, the same as {} voters",
            voters - quorum,
            voters - 1
        );
        findings.warn(
            "member[1]",
            ConfigFault::new(problem, "add a witness, or set votes = false for one member"),
        );
    }
}

fn transport(config: &Config, members: &[Member], findings: &mut Findings<'_>) {
    if config.tls.is_some() || !findings.are_sound(&["tls"]) {
        return;
    }
    let exposed = members.iter().enumerate().find(|(index, member)| {
        findings.are_sound(&[key(*index, "address")]) && !member.address.is_loopback()
    });
    if let Some((index, member)) = exposed {
        let problem = format!(
            "{} is not a loopback address, and without [tls] it would accept unauthenticated connections",
            member.address
        );
        let remedy = "create certificates with `pgfo cert` and add [tls] with ca, certificate and key";
        findings.error(&key(index, "address"), ConfigFault::new(problem, remedy));
    } else if let Some(listen) = config.node.listen.filter(|address| !address.ip().is_loopback()) {
        let problem = format!(
            "{listen} is not a loopback address, and without [tls] it would accept unauthenticated connections"
        );
        let remedy = "create certificates with `pgfo cert` and add [tls] with ca, certificate and key, or remove node.listen";
        findings.error("node.listen", ConfigFault::new(problem, remedy));
    }
}

fn directories(config: &Config, findings: &mut Findings<'_>) {
    let run = config.node.run_directory.as_os_str().len();
    if run > RUN_DIRECTORY_LENGTH_MAX {
        let problem = format!("the path is {run} bytes long, and socket paths are limited to 107 bytes");
        let remedy = format!("choose a path of at most {RUN_DIRECTORY_LENGTH_MAX} bytes");
        findings.error("node.run_directory", ConfigFault::new(problem, remedy));
    }
    let Some(postgres) = &config.postgres else { return };
    if !findings.are_sound(&["postgres.data_directory"]) {
        return;
    }
    let outside = |key: &str, directory: &Path, findings: &mut Findings<'_>| {
        if findings.are_sound(&[key]) && directory.starts_with(&postgres.data_directory) {
            let problem = format!(
                "{directory:?} is inside the data directory, which a rewind or a base backup overwrites"
            );
            findings.error(
                key,
                ConfigFault::new(
                    problem,
                    "choose a directory outside the data directory, for example under /var/lib/pgfo",
                ),
            );
        }
    };
    outside("log.directory", &config.log.directory, findings);
    outside("node.run_directory", &config.node.run_directory, findings);
}

fn retention(config: &Config, findings: &mut Findings<'_>) {
    if config.log.age_max < LOG_AGE_MIN {
        let remedy = "set it to at least \"1h\"; incidents are stored separately, regardless of their age";
        findings
            .error("log.age_max", ConfigFault::new("records would be removed in less than an hour", remedy));
    }
    if config.log.size_max < LOG_SIZE_MIN {
        let remedy = format!("set it to at least \"{LOG_SIZE_MIN}\"");
        findings.error(
            "log.size_max",
            ConfigFault::new("the storage overhead would leave no room for records", remedy),
        );
    }
}

fn fencing(config: &Config, findings: &mut Findings<'_>) {
    if config.postgres.is_none() {
        return;
    }
    let problem = match config.fencing.mode {
        FencingMode::Guard => return,
        FencingMode::Daemon => {
            "only the daemon fences: while the daemon is down or hung, an isolated primary keeps accepting writes"
        }
        FencingMode::Off => {
            "fencing is disabled: an isolated primary keeps accepting writes alongside the new primary (split \
             brain), and those writes are lost"
        }
    };
    findings
        .warn("fencing.mode", ConfigFault::new(problem, "set it to \"guard\" unless you accept this risk"));
}

fn secrets(config: &Config, members: &[Member], findings: &mut Findings<'_>) {
    let check = |key: &str, conninfo: &Conninfo, findings: &mut Findings<'_>| {
        if conninfo.has_secret() {
            let problem = "a password is written in the configuration file";
            let remedy = "move the password to the ~/.pgpass file (mode 0600) of the daemon's user";
            findings.warn(key, ConfigFault::new(problem, remedy));
        }
    };
    if let Some(postgres) = &config.postgres {
        check("postgres.conninfo", &postgres.conninfo, findings);
    }
    for (index, member) in members.iter().enumerate() {
        if let Some(conninfo) = &member.conninfo {
            check(&key(index, "conninfo"), conninfo, findings);
        }
    }
    for (index, pooler) in config.poolers.iter().enumerate() {
        check(&format!("pooler[{}].conninfo", index + 1), &pooler.conninfo, findings);
    }
    for (key, command) in config.commands() {
        if let Some(found) = command.expose().chars().find_map(confusable) {
            let problem =
                format!("the command contains {found}, which the shell treats as an ordinary character");
            findings
                .warn(key, ConfigFault::new(problem, format!("{}, if that is what you meant", found.remedy)));
        }
        if command.has_secret() {
            let problem = "a password is written in the command, where `ps` shows it";
            findings.warn(
                key,
                ConfigFault::new(problem, "make the command read the password from ~/.pgpass (mode 0600)"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(conninfo: &str, rest: &str) -> Result<String, String> {
        let text = format!(
            "cluster.name = 'c'\nnode.name = 'a'\ntls = {{ ca = '/x', certificate = '/x', key = '/x' }}\n\
             postgres = {{ conninfo = 'host=/x', data_directory = '/x', bin_directory = '/x' }}\n\
             member = [{{ name = 'a', address = 'a:1', conninfo = 'host=a' }}, \
             {{ name = 'b', address = 'b:1', conninfo = '{conninfo}' }}]\n{rest}"
        );
        let (_, warnings) =
            Config::parse("pgfo.toml".as_ref(), &text).map_err(|errors| errors.to_string())?;
        Ok(warnings.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_conninfo_that_stays_on_the_asking_host_is_named() {
        for conninfo in ["user=pgfo", "host=/run/postgresql", "host=localhost", "host=b hostaddr=127.0.0.1"] {
            assert!(parse(conninfo, "").unwrap().contains("set host=b"), "{conninfo}");
        }
        assert!(!parse("host=b", "").unwrap().contains("set host=b"));
    }

    #[test]
    fn only_the_first_errors_of_a_large_file_are_reported() {
        let keys: String = (0..50_000).map(|number| format!("k{number} = 1\n")).collect();
        let errors = parse("host=b", &keys).unwrap_err();
        assert!(errors.ends_with("and at least 150 more errors"), "{errors}");
    }
}
