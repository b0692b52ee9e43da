//! The swap (G7): one change of the voters (M6), followed by a switchover to their location. The new primary thus never depends on
//! the link, and the new voters replace the former one only with all of its commits.

use super::takeover::is_unfinished;
use super::votes::{Job, Mode, SETTLES_WITHIN};
use crate::claim::Held;
use crate::client::switchover::{Request, Switchover};
use crate::client::wait::{Progress, poll};
use crate::client::{await_status, status};
use crate::dialog::{Change, Dialog};
use pgfo_api::adoption::Succession;
use pgfo_api::status::{Member, Role, State, StatusReport};
use pgfo_api::switchover::VOTES_CHECK;
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::runbook::Heading;

pub(super) fn run(
    job: &Job<'_>,
    to: Option<&str>,
    drain: Nanos,
    discards_unlogged: bool,
    held: &Held,
    dialog: &mut dyn Dialog,
) -> Result<Exit, Refusal> {
    // The new voters of an interrupted swap may still be electing a primary.
    await_status(job.config, job.timeout, |now| {
        let unfinished = now.faults.iter().find(|it| it.heading() == Some(Heading::VotesElsewhere));
        unfinished
            .filter(|_| now.primary.is_none() && !now.out_of_touch)
            .map_or(Ok(()), |it| Err(it.what.clone()))
    })?;
    let (seen, before, named) = (job.members()?, status(job.config)?, job.named());
    let others = job.others(&seen)?;
    let moves_votes = job.locations.iter().any(|it| seen.passive.contains(it));
    if before.out_of_touch {
        return Err(Refusal::refused(format!(
            "a swap needs a quorum, and this member reaches none; if the active location is lost, run `pgfo location takeover {named}`"
        )));
    }
    let request = |to: &str, dry_run| {
        let timeout = Some(Nanos(u64::try_from(job.timeout.as_nanos()).unwrap_or(u64::MAX)));
        allowed(Switchover::request(
            job.config,
            Request {
                to: Some(to.to_owned()),
                drain,
                timeout,
                dry_run,
                estimates: !dry_run,
                discards_unlogged,
                ..Request::default()
            },
        )?)
    };
    // The checks fail for a moment while the members apply a new list, or reconnect after an interruption.
    let await_checks = |to: &str| {
        poll(SETTLES_WITHIN.min(job.timeout), || {
            Ok(request(to, true).map_or_else(|it| Progress::Pending(it.why), Progress::Done))
        })
    };
    let check = |to: &str| if is_unfinished(&before) { await_checks(to) } else { request(to, true) };
    let (mut changes, mut successor) = (Vec::new(), None);
    if job.primary(&before).is_none_or(|it| to.is_some_and(|to| to != it.primary)) {
        let mut attempts = candidates(job, &before, to)?.into_iter().map(|it| Ok((it, check(&it.name)?)));
        let first: Result<_, Refusal> = attempts.next().ok_or_else(|| {
            let which =
                to.map_or_else(|| "no running standby".to_owned(), |to| format!("no running standby {to}"));
            Refusal::refused(format!("location {named} has {which}; see `pgfo status`"))
        })?;
        let (chosen, checked) = first.or_else(|why| attempts.find_map(Result::ok).ok_or(why))?;
        let notes =
            checked.answer.checks.iter().filter(|it| it.note && !(moves_votes && it.check == VOTES_CHECK));
        let what = format!("Switch over from {} to {}.", checked.answer.primary, chosen.name);
        changes.push(Change { what, lines: notes.map(|it| it.says.clone()).collect() });
        successor = Some(&chosen.name);
    }
    // The new voters have to confirm commits as soon as the former ones stop doing so.
    let follows =
        |it: &&Member| it.state == State::Streaming || before.replication.store_of(&it.name).is_some();
    let followers = job.inside(&before).filter(follows).filter(|it| Some(&it.name) != successor).count();
    if moves_votes {
        let commits = before.replication.commits;
        let lines = job.preview(&seen, &others)?;
        if commits.policy == Some(pgfo_api::replication::Policy::Strict)
            && followers < usize::from(commits.standbys)
        {
            return Err(Refusal::refused(format!(
                "commits would wait after the swap, because too few members of {named} stream: start or rejoin them first"
            )));
        }
        changes.insert(
            0,
            Change {
                what: format!("Make location {named} active, and {} passive.", others.join(",")),
                lines,
            },
        );
    }
    let passive = if moves_votes { &others } else { &seen.passive };
    if !changes.is_empty() && !dialog.review(changes, job.consent_for(&before, passive))? {
        return Ok(Exit::Ok);
    }
    if job.consent.dry_run {
        dialog.conclude(format!("Location {named} is active, and has the primary."));
        return Ok(Exit::Ok);
    }
    let _work = dialog.show_work("swapping");
    let steps = || {
        if moves_votes || !seen.settled {
            held.require()?;
            held.show(&format!("moving the votes to {named}"));
            job.move_votes(&job.members()?, passive, Mode::Agreed)?;
        }
        let Some(to) = successor else { return Ok(()) };
        held.show(&format!("switching over to {to} in {named}"));
        await_checks(to)?;
        held.require()?;
        request(to, false)?
            .outcome()
            .ok_or_else(|| Refusal::refused("the switchover did not begin"))?
            .seen
            .map(drop)
    };
    steps().map_err(|it: Refusal| match moves_votes {
        true => Refusal {
            exit: Exit::Unknown,
            why: format!(
                "{}; `pgfo location swap {named}` continues the swap, and `pgfo status` shows the way back",
                it.why
            ),
        },
        false => it,
    })?;
    held.show(&format!("checking {named}"));
    job.verify(dialog)
}

/// Returns the possible successors, best first.
fn candidates<'s>(
    job: &Job<'_>,
    status: &'s StatusReport,
    named: Option<&str>,
) -> Result<Vec<&'s Member>, Refusal> {
    let mut standbys = job.successors(status, Succession::Swap, Vec::new())?;
    standbys.retain(|it| it.role == Role::Standby && named.is_none_or(|name| it.name == name));
    let has_priority = standbys.iter().any(|it| it.priority > Some(0));
    standbys.retain(|it| !has_priority || it.priority > Some(0));
    Ok(standbys)
}

fn allowed(switchover: Switchover<'_>) -> Result<Switchover<'_>, Refusal> {
    let reasons: Vec<&str> =
        switchover.answer.checks.iter().filter(|it| it.forbids).map(|it| it.says.as_str()).collect();
    if reasons.is_empty() {
        Ok(switchover)
    } else {
        Err(Refusal::refused(format!("cannot switch over: {}", reasons.join("; "))))
    }
}
