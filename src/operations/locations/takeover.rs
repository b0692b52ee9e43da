//! The takeover (O4): the surviving locations take the votes without a quorum, and elect a primary that continues the history.

use super::votes::{Job, Mode};
use crate::claim::Held;
use crate::client::request::{ask_until_decided, submit};
use crate::client::wait::{Progress, poll};
use crate::client::wal_survey::sources_of_wal;
use crate::client::{await_status, status};
use crate::dialog::{Change, Dialog};
use pgfo_api::adoption::{Answer, Succession, Survey};
use pgfo_api::membership::Members;
use pgfo_api::requests::Primary;
use pgfo_api::status::{Member, Role, State, StatusReport};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::{Adoption, Command};
use pgfo_system::runbook::Heading;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

type Surveys = BTreeMap<String, Survey>;

pub(super) fn run(job: &Job<'_>, mode: Mode, held: &Held, dialog: &mut dyn Dialog) -> Result<Exit, Refusal> {
    let (seen, before, named) = (settled_members(job)?, status(job.config)?, job.named());
    let others = job.others(&seen)?;
    if !job.inside(&before).any(|it| it.name == before.member) {
        return Err(Refusal::refused(format!(
            "{} is not in location {named}: run the command on a data member there",
            before.member
        )));
    }
    let has_votes = seen.passive == others && seen.settled;
    if has_votes && job.primary(&before).is_some() {
        dialog.conclude(format!(
            "Location {named} has the votes and the primary already. If another one has taken over meanwhile, see `pgfo location abandon`."
        ));
        return if job.consent.dry_run { Ok(Exit::Ok) } else { job.verify(dialog) };
    }
    let continues = has_votes && is_unfinished(&before);
    if continues && let Some(primary) = before.primary.as_ref().filter(|_| mode == Mode::Takeover) {
        return Err(Refusal::refused(format!(
            "the primary {primary} is working: move it with `pgfo location swap {named}`"
        )));
    }
    let mut changes = Vec::new();
    if !continues {
        let dry_run = Job::command(&seen, &others, mode, true);
        let answer: Answer = ask_until_decided(job.config, dry_run, job.timeout, true, |why| {
            dialog.tell(&format!("waiting: {why}"))
        })?;
        let plan = answer.plan.unwrap_or_default();
        dialog.record("plan", serde_json::json!(plan));
        let what =
            format!("Make location {named} active, and {} passive, without a quorum.", others.join(","));
        changes.push(Change { what, lines: plan.warnings });
    }
    if let Some(primary) = unconfirmed_primary(job, &before) {
        return Err(Refusal::refused(format!(
            "the last primary {primary} is unreachable, and may still accept writes: start pgfo there, or make sure that its \
             PostgreSQL is stopped and stays stopped, and add --paused-primary-is-gone"
        )));
    }
    let surveys = survey_standbys(job, &before);
    let chosen = successor(job, mode, &before, &surveys)?.map_or(&before.member, |it| &it.name);
    let what = match mode {
        Mode::TakeBack => format!("Stop the primary in {}, and promote {chosen}.", others.join(",")),
        _ => format!("Promote {chosen} in {named}, although it may lack the latest commits."),
    };
    let survey = surveys.get(chosen).cloned().unwrap_or_else(|| sources_of_wal(job.config, chosen));
    let archives = (survey.writes_archive && mode == Mode::Takeover).then(|| {
        format!(
            "{chosen} will archive its new timeline, and restores will follow it. In a DRILL with a shared archive, stop here, and first \
             set archive_command to '/bin/true' in {named}."
        )
    });
    changes.push(Change { what, lines: survey.lines.into_iter().chain(archives).collect() });
    changes.extend(
        before.paused.as_ref().map(|_| Change { what: "End the pause.".to_owned(), lines: Vec::new() }),
    );
    if !dialog.review(changes, job.consent)? {
        return Ok(Exit::Ok);
    }
    let _work = dialog.show_work("taking over");
    if !continues {
        await_status(job.config, job.timeout, |now| {
            let down = last_primary(job, now).filter(|it| !matches!(it.role, Role::Standby | Role::Sealed));
            down.map_or(Ok(()), |it| {
                Err(format!(
                    "{} has the latest commits: wait until its PostgreSQL has restarted, start it, or stop pgfo there to do without them",
                    it.name
                ))
            })
        })?;
        held.show(&format!("moving the votes to {named}"));
        job.move_votes(&seen, &others, mode)?;
    }
    held.show(&format!("electing a primary in {named}"));
    elect(job, mode, &before, chosen, &surveys)?;
    held.show(&format!("checking {named}"));
    warn_of_lost_sources(job, &before, dialog)?;
    let exit = job.verify(dialog)?;
    dialog.conclude(format!(
        "When location {0} is reachable, `pgfo location rejoin {0}` discards the commits that only it has.",
        others.join(",")
    ));
    Ok(exit)
}

/// Waits briefly for votes that an interrupted command has just moved. Those of an interrupted swap may never settle.
fn settled_members(job: &Job<'_>) -> Result<Members, Refusal> {
    let until = Instant::now() + Duration::from_nanos(job.config.lease.duration.0).min(job.timeout);
    poll(job.timeout, || {
        let seen = job.members()?;
        let is_settling = !seen.settled && seen.passive == job.others(&seen)? && Instant::now() < until;
        Ok(if is_settling {
            Progress::Pending("the votes are still moving; repeat the command".to_owned())
        } else {
            Progress::Done(seen)
        })
    })
}

fn warn_of_lost_sources(
    job: &Job<'_>,
    before: &StatusReport,
    dialog: &mut dyn Dialog,
) -> Result<(), Refusal> {
    let now = status(job.config)?;
    for lost in job.inside(&now).filter(|it| it.state == State::NoHeartbeat) {
        if before.members.iter().any(|it| it.name == lost.name && it.state != State::NoHeartbeat) {
            dialog.warn(format!(
                "{} was lost during the takeover, so the new primary may lack commits that only it has; check `pgfo status` when it is back",
                lost.name
            ));
        }
    }
    Ok(())
}

/// Returns whether a swap or a takeover has left the votes and the last primary in different locations.
pub(super) fn is_unfinished(status: &StatusReport) -> bool {
    status.faults.iter().any(|it| it.heading() == Some(Heading::VotesElsewhere))
}

pub(super) fn has_diverged(status: &StatusReport, name: &str) -> bool {
    status.members.iter().any(|it| it.name == name && it.diverged)
}

/// Asks all standbys at once, because each may wait for a hanging archive.
fn survey_standbys(job: &Job<'_>, status: &StatusReport) -> Surveys {
    let (config, standbys) = (job.config, job.inside(status).filter(|it| it.role == Role::Standby));
    std::thread::scope(|scope| {
        let asked: Vec<_> = standbys
            .map(|it| scope.spawn(move || (it.name.clone(), sources_of_wal(config, &it.name))))
            .collect();
        asked
            .into_iter()
            .map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Adopts the member that the plan has named. In a takeover, another one replaces it if it has failed since.
fn elect(
    job: &Job<'_>,
    mode: Mode,
    before: &StatusReport,
    chosen: &str,
    surveys: &Surveys,
) -> Result<(), Refusal> {
    poll(job.timeout, || {
        let status = status(job.config)?;
        if job.primary(&status).is_some() {
            return Ok(Progress::Done(()));
        }
        let can_lead = |it: &&Member| mode == Mode::TakeBack || it.electable == Some(true) && !it.diverged;
        let member = match status.members.iter().find(|it| it.name == chosen).filter(can_lead) {
            None => successor(job, mode, &status, surveys)?,
            planned => planned,
        };
        let is_promoting = job.inside(&status).any(|it| it.lease_left_ms.is_some());
        let why = match member {
            _ if is_promoting => "the election has not ended".to_owned(),
            Some(member) => adopt(job, member, before, &status)
                .map_or_else(|it| it.why, |it| format!("{} does not answer", it.primary)),
            None => "no standby is running".to_owned(),
        };
        Ok(Progress::Pending(format!(
            "the votes have moved, but there is no primary yet: {why}; repeat the command"
        )))
    })
}

/// Returns the last primary if it has survived, as after an interrupted swap. It has every commit.
fn last_primary<'s>(job: &Job<'_>, status: &'s StatusReport) -> Option<&'s Member> {
    announced_inside(job, status).filter(|it| it.state != State::NoHeartbeat)
}

/// O4: returns the last primary if it is in this location and unreachable, unless the operator has confirmed that it is gone. It may
/// be in a pause of which only the lost voters know, and no lease then ends its writes.
fn unconfirmed_primary<'s>(job: &Job<'_>, status: &'s StatusReport) -> Option<&'s str> {
    let primary = announced_inside(job, status)?;
    (primary.state == State::NoHeartbeat && !job.is_primary_gone).then_some(&primary.name)
}

fn announced_inside<'s>(job: &Job<'_>, status: &'s StatusReport) -> Option<&'s Member> {
    job.inside(status).find(|it| status.announced.as_ref() == Some(&it.name))
}

/// Returns the member to promote.
fn successor<'s>(
    job: &Job<'_>,
    mode: Mode,
    status: &'s StatusReport,
    surveys: &Surveys,
) -> Result<Option<&'s Member>, Refusal> {
    let purpose = if mode == Mode::TakeBack { Succession::Abandonment } else { Succession::Takeover };
    let readers =
        surveys.iter().filter(|(_, survey)| survey.reads_archive).map(|(name, _)| name.clone()).collect();
    Ok(job.successors(status, purpose, readers)?.first().copied())
}

/// O6: the operator has given up every primary of the other locations. In this location, the consent covers only the primary and the
/// pause that were known `before`, when the plan was shown.
fn adopt(
    job: &Job<'_>,
    member: &Member,
    before: &StatusReport,
    now: &StatusReport,
) -> Result<Primary, Refusal> {
    let covered = if announced_inside(job, now).is_some() { before } else { now };
    let ends_pause = covered.paused.is_some() && now.paused.is_some();
    let name = member.name.clone();
    let adoption = Adoption {
        name,
        confirmed: ends_pause && unconfirmed_primary(job, now).is_none(),
        others_gone: false,
        replace_history: false,
        accepts_data_loss: true,
        accepts_difference: false,
        dry_run: false,
        given_in: Some(covered.term),
    };
    submit::<IgnoredAny>(job.config, Command::Adopt(adoption), job.timeout)?.1.outcome()
}
