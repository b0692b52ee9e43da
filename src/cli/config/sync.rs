//! `pgfo config sync`: shows how the standbys differ from the primary, and gives them its settings and authentication rules.

use crate::call::call;
use crate::difference::{changes, printable};
use crate::pause::operator;
use crate::pipe::say;
use crate::plan::agreed;
use crate::report::{Key, Report};
use crate::{load, member};
use pgfo_api::call::CallError;
use pgfo_api::sync::{ApplySnapshot, NO_ANSWER, ReadSnapshot, Synced};
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// How long a member may take for its checks, its trial start and its reload.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const EXIT_CODES: &str = "Exit codes: 0 in effect or waiting for a restart on every member; 1 refused, overridden or \
     unreachable on a member; 2 invalid usage; 5 refused, and nothing was changed; 6 the outcome on a member is unknown; 7 the \
     primary is unreachable.";

/// Arguments of `pgfo config sync`.
#[derive(clap::Args, Debug)]
pub(super) struct SyncArgs {
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Shows the differences and what each member lacks, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Continues although the configuration refers to a directory, program or file that a member lacks.
    #[arg(long)]
    allow_missing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum State {
    InEffect,
    /// The member accepts the change, which has not been made.
    WouldChange,
    RestartPending,
    Overridden,
    Refused,
    Unreachable,
    Unknown,
}

#[derive(Debug, Serialize)]
struct Answer {
    member: String,
    result: State,
    why: Option<String>,
    #[serde(flatten)]
    synced: Synced,
}

pub(super) fn run(args: &SyncArgs, config: &Path, json: bool) -> anyhow::Result<Exit> {
    let mut report = Report::interactive(json, args.dry_run, &[Key::Changed, Key::Error]);
    report.set("primary", None::<&str>);
    let mut answers = Vec::new();
    let done = sync(args, &load(config)?, &mut answers, &mut report);
    report.set("members", &answers);
    report.finish(done.map(|()| exit(&answers)))
}

fn sync(
    args: &SyncArgs,
    config: &Config,
    answers: &mut Vec<Answer>,
    report: &mut Report,
) -> Result<(), Refusal> {
    let members = member::members(config).map_err(|why| Refusal::from(&why))?;
    let unreachable = |why| Refusal { exit: Exit::Unreachable, why };
    let primary =
        members.primary.ok_or_else(|| unreachable("there is no primary: see `pgfo status`".to_owned()))?;
    report.set("primary", &primary);
    let snapshot = call(config, &primary, &ReadSnapshot {}, CALL_TIMEOUT)?.map_err(|why| {
        let (state, why) = failure(&why, true);
        let why = format!("could not read the configuration of {primary}: {why}");
        if state == State::Refused { Refusal::refused(why) } else { unreachable(why) }
    })?;
    if let Some(why) = &snapshot.unread {
        return Err(Refusal::refused(format!("the authentication files of {primary} are not valid: {why}")));
    }
    let mut request =
        ApplySnapshot { snapshot, dry_run: true, allow_missing: args.allow_missing, by: operator() };
    let with_data = members.members.iter().filter(|m| m.registered).map(|m| &m.member);
    let mut names: Vec<&str> =
        with_data.filter(|m| !m.removed && m.conninfo.is_some()).map(|m| m.name.as_str()).collect();
    // If the primary rejects its own files, no standby gets them.
    names.sort_by_key(|name| **name != primary);
    *answers = names.iter().map(|name| ask(config, name, &request)).collect();
    answers.iter().for_each(|answer| print_difference(answer, &primary));
    if !args.dry_run && answers.iter().any(|answer| answer.result == State::WouldChange) {
        agreed(args.yes)?;
        request.dry_run = false;
        for answer in answers.iter_mut().filter(|answer| answer.result == State::WouldChange) {
            *answer = ask(config, &answer.member, &request);
            report.changed |= !matches!(answer.result, State::Refused | State::Unreachable);
            if let Some(why) =
                answer.why.as_ref().filter(|_| answer.member == primary && answer.result == State::Refused)
            {
                return Err(Refusal::refused(format!(
                    "{primary} rejects its own files, so no member was changed: {why}"
                )));
            }
        }
    }
    print_results(answers, &primary, args.dry_run);
    Ok(())
}

fn ask(config: &Config, member: &str, request: &ApplySnapshot) -> Answer {
    let answer = |(result, why), synced| Answer { member: member.to_owned(), result, why, synced };
    let mut synced = match call(config, member, request, CALL_TIMEOUT) {
        Ok(Ok(synced)) => synced,
        Ok(Err(why)) => {
            let (state, why) = failure(&why, request.dry_run);
            return answer((state, Some(why)), Synced::default());
        }
        Err(local) => {
            let state = if request.dry_run { State::Unreachable } else { State::Unknown };
            return answer((state, Some(local.why)), Synced::default());
        }
    };
    let result = match synced.refused.take() {
        Some(why) => (State::Refused, Some(why)),
        None if request.dry_run && synced.has_work => (State::WouldChange, None),
        None if !synced.overridden.is_empty() => {
            let names = synced.overridden.join(", ");
            (
                State::Overridden,
                Some(format!("PostgreSQL's command line sets {names}: change its start options")),
            )
        }
        None if !synced.restart_pending.is_empty() => {
            (State::RestartPending, Some(synced.restart_pending.join(", ")))
        }
        None => (State::InEffect, None),
    };
    answer(result, synced)
}

fn failure(why: &CallError, only_reads: bool) -> (State, String) {
    match why {
        CallError::TimedOut if !only_reads => (State::Unknown, why.to_string()),
        CallError::Unreachable | CallError::TimedOut => (State::Unreachable, why.to_string()),
        CallError::Refused(error) if error.code == NO_ANSWER => (State::Unreachable, why.to_string()),
        CallError::Refused(_) | CallError::Unsupported => (State::Refused, why.to_string()),
    }
}

fn print_difference(answer: &Answer, primary: &str) {
    let (member, difference) = (&answer.member, &answer.synced.difference);
    let mut lines = changes(difference);
    if lines.is_empty() && answer.synced.has_work {
        lines.push("reload, because its files have changed since the last reload".to_owned());
    }
    let kept = difference.left_out.iter().filter(|it| it.differs);
    lines.extend(kept.map(|it| printable(&format!("keeps its own {}: {}", it.name, it.reason))));
    lines.extend(difference.notes.iter().map(|note| format!("note: {}", printable(note))));
    lines.extend(difference.missing.iter().map(|missing| format!("missing: {}", printable(missing))));
    if lines.is_empty() {
        return;
    }
    say(&match answer.result {
        State::Refused => format!("{member} (refuses the change):"),
        _ if member == primary => format!("{member} (primary):"),
        _ => format!("{member}:"),
    });
    lines.iter().for_each(|line| say(&format!("    {line}")));
    say("");
}

fn print_results(answers: &[Answer], primary: &str, dry_run: bool) {
    let width = answers.iter().map(|answer| answer.member.len()).fold("member".len(), usize::max);
    say(&format!("{:width$}  result", "member"));
    let primary_refused = answers.iter().any(|it| it.member == primary && it.result == State::Refused);
    for Answer { member, result, why, synced } in answers {
        let label = match result {
            State::InEffect if primary_refused && !synced.has_work => "unchanged",
            State::InEffect => "in effect",
            State::WouldChange if synced.restart_pending.is_empty() => "would take effect",
            State::WouldChange => &format!("would need a restart: {}", synced.restart_pending.join(", ")),
            State::RestartPending => "restart pending",
            State::Overridden => "overridden",
            State::Refused => "refused",
            State::Unreachable => "unreachable",
            State::Unknown => "unknown",
        };
        let why = why.as_ref().map(|why| format!(": {}", why.replace("\n  ", " "))).unwrap_or_default();
        let backup = synced.backup.as_ref().map(|dir| format!(" (backup in {})", dir.display()));
        say(&printable(&format!("{member:width$}  {label}{why}{}", backup.unwrap_or_default())));
    }
    if dry_run {
        say("\nThis was a dry run: nothing was changed.");
    } else if answers.iter().any(|answer| answer.result == State::RestartPending) {
        say("\nRun `pgfo restart --all` to apply the settings that need a restart.");
    }
}

fn exit(answers: &[Answer]) -> Exit {
    let any = |state| answers.iter().any(|answer| answer.result == state);
    match any(State::Refused) {
        _ if any(State::Unknown) => Exit::Unknown,
        true if !answers.iter().any(|a| a.synced.backup.is_some() || a.result == State::WouldChange) => {
            Exit::Refused
        }
        refused if refused || any(State::Unreachable) || any(State::Overridden) => Exit::Degraded,
        _ => Exit::Ok,
    }
}
