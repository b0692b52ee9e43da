//! `pgfo set`: sets keys of pgfo's configuration for the whole cluster, without editing a file.

use super::members::{KEYS, Replies, joined_data_members, offer};
use crate::difference::printable;

use crate::report::Report;
use crate::{Target, load, require_data_member, vip};
use pgfo_api::call::CallError;
use pgfo_api::overrides::MemberSettings;
use pgfo_config::{Config, Override, TomlText, Vip, settable_key};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_peer::unix_now;

use serde_json::json;
use std::collections::BTreeMap;

/// Arguments of `pgfo set`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 a member does not apply a key; 2 unknown key; 5 refused; 6 outcome unknown; 7 the daemon is \
         unreachable."
)]
pub struct SetArgs {
    /// Keys and their values, such as vip.address=10.0.0.100/24. Commas separate the elements of a list, and an empty value unsets a
    /// key. Without arguments, the command shows the keys that it has set.
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Returns this key to its value in the members' files. May be repeated.
    #[arg(long, value_name = "KEY")]
    reset: Vec<String>,
    /// Checks the change on every member without making it.
    #[arg(long)]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Keys with their new values. `None` returns a key to the files.
pub(crate) type Wanted = BTreeMap<&'static str, Option<TomlText>>;

/// Runs the command.
pub fn run(args: &SetArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    let mut report = Report::new(args.json, args.dry_run, KEYS);
    let done = wanted(args, &config).and_then(|wanted| match wanted.is_empty() {
        true => Ok(show(&Replies::collect(&config, None)?, &mut report)),
        false => change(&config, wanted, args.dry_run, &mut report),
    });
    report.finish(done)
}

fn wanted(args: &SetArgs, config: &Config) -> Result<Wanted, Refusal> {
    let assignments = args.settings.iter().map(|text| {
        let (key, value) = text
            .split_once('=')
            .ok_or("write each setting as KEY=VALUE, and quote a value that contains spaces")?;
        Ok::<_, &str>((key, Some(value.trim())))
    });
    let mut wanted = Wanted::new();
    for assignment in assignments.chain(args.reset.iter().map(|key| Ok((key.as_str(), None)))) {
        let (key, argument) = assignment.map_err(str::to_owned)?;
        let key = settable_key(key.trim())?;
        // The section decides with which role a witness logs in.
        if key.starts_with("access.") && (config.access.is_none() || argument.is_none_or(str::is_empty)) {
            let remedy = if config.access.is_none() {
                "run `pgfo harden` first"
            } else {
                "set it to a list, which may be []"
            };
            return Err(Refusal::refused(format!("{key} cannot be changed in this way: {remedy}")));
        }
        if wanted.insert(key, argument.map(|argument| config.value_of_argument(key, argument))).is_some() {
            return Err(format!("{key} is named twice; name each key once").into());
        }
    }
    Ok(wanted)
}

/// Returns the members that keep WAL as witnesses.
///
/// # Errors
/// Refuses unless every member that has a vote answers.
pub(crate) fn wal_witnesses(config: &Config) -> Result<Vec<String>, Refusal> {
    let replies = Replies::collect(config, None)?;
    if let Some((member, Err(why))) = replies.0.iter().find(|(member, reply)| member.votes && reply.is_err())
    {
        return Err(Refusal::refused(format!(
            "{} must take part, but {why}: start it, or remove it",
            member.name
        )));
    }
    Ok(settings(&replies).filter(|(_, it)| it.keeps_wal).map(|(name, _)| name.to_owned()).collect())
}

/// Checks a change on all members, and makes it.
pub(crate) fn change(
    config: &Config,
    wanted: Wanted,
    dry_run: bool,
    report: &mut Report,
) -> Result<Exit, Refusal> {
    change_on(config, wanted, true, dry_run, report)
}

/// Like [`change`]. Unless the change `needs_all` data members, one that is down receives it when it returns.
pub(crate) fn change_on(
    config: &Config,
    wanted: Wanted,
    needs_all: bool,
    dry_run: bool,
    report: &mut Report,
) -> Result<Exit, Refusal> {
    require_data_member(config)?;
    let before = Replies::collect(config, None)?;
    before.require_majority()?;
    if needs_all {
        before.require_data_members(config)?;
    }
    let (newest, mut changed) = (before.overrides(), Vec::new());
    let mut overrides = newest.clone();
    for (key, value) in wanted {
        let old = newest.settings.get(key).cloned().unwrap_or_default();
        if old.value != value {
            // The time lets this command win over an earlier one that only a member which is down has received.
            let edition = old.edition.saturating_add(1).max(u32::try_from(unix_now()).unwrap_or(0));
            overrides.settings.insert(key.to_owned(), Override { edition, value });
            changed.push(key);
        }
    }
    let preview = Replies::collect(config, Some(&overrides))?;
    preview.require_no_obstacle()?;
    require_same_files(&preview)?;
    let next = config.with_overrides(&overrides);
    require_usable_address(config, &next)?;
    super::access::require_same_clients(config, &next)?;
    require_fit_for_all(&preview, &next, &changed)?;
    if let Some(vip) = config
        .active_vip()
        .filter(|now| next.active_vip().is_none_or(|next| next.address.ip != now.address.ip))
    {
        report.warnings.push(format!("clients can no longer connect to {}", vip.address.ip));
    }
    report.set("would_change", !changed.is_empty());
    report.lines.push(match (changed.is_empty(), dry_run) {
        (true, _) => "Nothing has to change.".to_owned(),
        (false, true) => format!("This would change {}:", changed.join(", ")),
        (false, false) => format!("Changed {}:", changed.join(", ")),
    });
    if dry_run {
        return Ok(show(&preview, report));
    }
    report.changed = !changed.is_empty();
    let needed = if needs_all { joined_data_members(config)? } else { Vec::new() };
    let is_complete = offer(config, &overrides, &needed, report)?;
    let shown = show(&Replies::collect(config, None)?, report);
    Ok(if is_complete { shown } else { Exit::Degraded })
}

fn settings<'a>(replies: &'a Replies<'_>) -> impl Iterator<Item = (&'a str, &'a MemberSettings)> {
    replies.answered().map(|(member, it)| (member.name.as_str(), &it.settings))
}

/// Refuses a changed value that is valid, but with which some of the members could not work.
fn require_fit_for_all(preview: &Replies<'_>, next: &Config, changed: &[&str]) -> Result<(), Refusal> {
    let may_stream = |name: &str| next.access.iter().flat_map(|it| &it.wal_witnesses).any(|it| it == name);
    let lacking = settings(preview).find(|(name, it)| it.keeps_wal && !may_stream(name));
    if let Some((name, _)) = lacking.filter(|_| changed.contains(&"access.wal_witnesses")) {
        return Err(Refusal::refused(format!(
            "{name} keeps WAL, and could no longer stream: list it in access.wal_witnesses too"
        )));
    }
    let listen = next.http.as_ref().map(|http| http.listen).filter(|_| changed.contains(&"http.listen"));
    match listen.filter(|it| !it.ip().is_unspecified() && !it.ip().is_loopback()) {
        Some(listen) => Err(Refusal::refused(format!(
            "only one host can listen on {}: set http.listen={} for each member's own address, or set the key in each member's pgfo.toml",
            listen.ip(),
            listen.port()
        ))),
        None => Ok(()),
    }
}

/// Refuses a hook that uses a file which only some members have.
fn require_same_files(preview: &Replies<'_>) -> Result<(), Refusal> {
    let files = || {
        settings(preview)
            .flat_map(|(name, it)| it.files.iter().map(move |(path, is_there)| (name, path, *is_there)))
    };
    for (lacking, path, _) in files().filter(|(.., is_there)| !is_there) {
        if let Some((having, ..)) = files().find(|(_, other, is_there)| *is_there && *other == path) {
            let path = printable(path);
            return Err(Refusal::refused(format!(
                "nothing was changed, because a hook uses {path}, which the daemon of {lacking} cannot read: copy it from {having}"
            )));
        }
    }
    Ok(())
}

/// Refuses a new virtual address that this host could not serve, or that is in use. Only root can test that.
fn require_usable_address(config: &Config, next: &Config) -> Result<(), Refusal> {
    let is_new = |new: &&Vip| config.active_vip().is_none_or(|old| old.address.ip != new.address.ip);
    next.active_vip()
        .as_ref()
        .filter(|new| is_new(new) && rustix::process::geteuid().is_root())
        .map_or(Ok(()), vip::require_free)
}

fn show(replies: &Replies<'_>, report: &mut Report) -> Exit {
    // A witness has only some of the keys.
    let complete = replies.answered().max_by_key(|(member, _)| member.conninfo.is_some()).map(|(_, it)| it);
    let mut values = complete.map(|it| it.settings.values.clone()).unwrap_or_default();
    values.retain(|key, _| {
        complete.is_some_and(|it| it.overrides.settings.get(key).is_some_and(|it| it.value.is_some()))
    });
    let width = values.keys().map(String::len).max().unwrap_or(0);
    let line = |(key, value): (&String, &Option<String>)| {
        printable(&format!("{key:width$}  {}", value.as_deref().unwrap_or("(not set, or the default)")))
    };
    report.lines.extend(values.iter().map(line));
    report.lines.extend(
        values.is_empty().then(|| "The members' files apply, because `pgfo set` has set no key.".to_owned()),
    );
    report.set("settings", values);
    let member = |(member, reply): &(&pgfo_config::Member, Result<_, CallError>)| json!({ "name": member.name, "error": reply.as_ref().err().map(ToString::to_string) });
    report.set("members", replies.0.iter().map(member).collect::<Vec<_>>());
    let unapplied = settings(replies)
        .flat_map(|(name, it)| it.unapplied.iter().map(move |why| printable(&format!("{name}: {why}"))));
    let unapplied: Vec<String> = unapplied.collect();
    let exit = if unapplied.is_empty() { Exit::Ok } else { Exit::Degraded };
    report.warnings.extend(unapplied);
    exit
}
