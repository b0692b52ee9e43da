//! The return of a lost location: its data members rejoin one after the other (R2), after the operator has seen what only they have.

use super::votes::Job;
use crate::claim::Held;
use crate::client::request::submit;
use crate::client::{await_status, status};
use crate::dialog::{Change, Dialog};
use pgfo_api::rejoin::SILENCE_MAX;
use pgfo_api::status::{Member, Role, State};
use pgfo_events::printable;
use pgfo_events::rejoin::{Method, News, Outcome};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_story::{rejoin_plan, rejoin_progress, rejoin_step};
use pgfo_system::control::Command;
use std::time::Duration;

/// How long a member may replay WAL before it streams.
const STREAMS_WITHIN_MS: u64 = 600_000;
/// The status shows a running rejoin within this time.
const SHOWN_WITHIN: Duration = Duration::from_secs(10);

pub(super) fn run(job: &Job<'_>, held: &Held, dialog: &mut dyn Dialog) -> Result<Exit, Refusal> {
    job.others(&job.members()?)?;
    await_rejoins(job)?;
    let before = status(job.config)?;
    let (mut changes, mut due, mut problems) = (Vec::new(), Vec::new(), Vec::new());
    for member in job.inside(&before).filter(|it| it.role != Role::Primary) {
        let (name, mut plan) = (&member.name, None);
        if member.state == State::NoHeartbeat {
            problems.push(format!("{name} is unreachable: start it, and repeat the command"));
        } else if member.role != Role::Witness {
            let planned = rejoin(job, name, true, |news| {
                if let News::Plan(it) = news {
                    plan = Some(it)
                }
            });
            problems.extend(planned.err().map(|it| format!("{name}: {}", it.why)));
        }
        if let Some(plan) = plan.filter(|it| it.method != Method::Nothing) {
            let tables = plan.loss.iter().flat_map(|loss| &loss.tables).map(|it| {
                printable(format!(
                    "{} in {} loses {} inserts, {} updates and {} deletes.",
                    it.name, it.database, it.inserted, it.updated, it.deleted
                ))
            });
            let whose = plan
                .loss
                .as_ref()
                .filter(|it| it.first_commit.is_some())
                .map(|_| format!("These are commits of location {}.", member.location));
            changes.push(Change {
                what: rejoin_plan(name, &plan),
                lines: whose.into_iter().chain(tables).collect(),
            });
            due.push(name);
        }
    }
    if !changes.is_empty() && !dialog.review(changes, job.consent)? {
        due.clear();
    }
    let mut outcomes = Vec::new();
    for name in due {
        await_rejoins(job)?;
        let _work = dialog.show_work(&format!("rejoining {name}"));
        let done = rejoin(job, name, false, |news| match news {
            News::Step(step) => held.show(&format!("{name}: {}", rejoin_step(step))),
            News::Progress(progress) => held.show(&format!("{name}: {}", rejoin_progress(&progress))),
            News::Note(note) => dialog.tell(&format!("{name}: {note}")),
            _ => {}
        });
        match done {
            Ok(outcome) => {
                outcome
                    .kept
                    .iter()
                    .for_each(|kept| dialog.conclude(format!("{name} keeps its old data in {kept}.")));
                outcomes.push(outcome);
            }
            Err(refusal) => problems.push(format!("{name}: {}", refusal.why)),
        }
    }
    dialog.record("rejoined", serde_json::json!(outcomes));
    if problems.is_empty() && !job.consent.dry_run {
        await_status(job.config, job.timeout, |now| {
            let late = job
                .inside(now)
                .find(|it| !matches!(it.role, Role::Witness | Role::Primary) && it.state != State::Streaming);
            // O5: a WAL store follows only after the former primary. Each rewind has made the primary write a checkpoint.
            let rests = |it: &&Member| {
                before
                    .replication
                    .store_of(&it.name)
                    .is_some_and(|was| now.replication.store_of(&it.name) == Some(was))
            };
            let late = late.or_else(|| job.inside(now).find(rests).filter(|_| !outcomes.is_empty()));
            late.map_or(Ok(()), |it| Err(format!("{} does not stream", it.name)))
        })?;
        dialog.conclude(format!("All standbys in location {} stream from the primary.", job.named()));
    }
    let after = status(job.config)?;
    // A witness may have set the lost WAL aside.
    for found in after
        .findings
        .iter()
        .filter(|found| !found.hint && job.inside(&after).any(|it| it.name == found.member))
    {
        dialog.conclude(format!("{}: {}; {}", found.member, found.what, found.remedy));
    }
    let lost = after.lost_commits;
    lost.iter()
        .for_each(|loss| dialog.conclude(format!("{}; `pgfo acknowledge` clears this report.", loss.what)));
    dialog.record("lost_commits", serde_json::json!(lost));
    let exit = if problems.is_empty() { Exit::Ok } else { Exit::Degraded };
    problems.into_iter().for_each(|problem| dialog.warn(problem));
    Ok(exit)
}

/// Waits for the rejoins that the members or an interrupted command have begun.
fn await_rejoins(job: &Job<'_>) -> Result<(), Refusal> {
    await_status(job.config, job.timeout, |now| {
        let busy = job.inside(now).find(|it| is_rejoining(it));
        busy.map_or(Ok(()), |it| Err(format!("a rejoin of {} is in progress", it.name)))
    })
}

/// Rejoins a member. If its automatic rejoin comes first, a repetition checks the result.
fn rejoin(
    job: &Job<'_>,
    name: &str,
    dry_run: bool,
    mut report: impl FnMut(News),
) -> Result<Outcome, Refusal> {
    let mut attempt = || {
        let command =
            Command::Rejoin { name: name.to_owned(), dry_run, rebuild: false, timeout_ms: STREAMS_WITHIN_MS };
        submit::<()>(job.config, command, SILENCE_MAX)?.1.outcome_with(&mut report)
    };
    attempt().or_else(|refusal| {
        let is_overtaken =
            |it: &Member| it.name == name && (is_rejoining(it) || it.state == State::Streaming);
        await_status(job.config, SHOWN_WITHIN, |now| {
            now.members.iter().any(is_overtaken).then_some(()).ok_or_else(String::new)
        })
        .or(Err(refusal))?;
        await_rejoins(job)?;
        attempt()
    })
}

fn is_rejoining(member: &Member) -> bool {
    member.rejoin.as_ref().is_some_and(|it| !it.stuck)
}
