//! The abandonment of a takeover (O5): the location that has kept the clients keeps its commits, whether or not it has heard of the
//! takeover.

use super::takeover;
use super::votes::{Job, Mode};
use crate::claim::Held;
use crate::client::{await_status, status};
use crate::dialog::{Change, Dialog};
use pgfo_api::status::State;
use pgfo_host::exit::{Exit, Refusal};

pub(super) fn run(job: &Job<'_>, held: &Held, dialog: &mut dyn Dialog) -> Result<Exit, Refusal> {
    let (seen, before, named) = (job.members()?, status(job.config)?, job.named());
    let others = job.others(&seen)?;
    if job.inside(&before).any(|it| it.name == before.member) {
        return Err(Refusal::refused(format!(
            "{} is in location {named}, whose commits would be given up: run the command where the clients have stayed",
            before.member
        )));
    }
    let staying = Job { locations: &others, ..*job };
    let is_passive = job.locations.iter().all(|it| seen.passive.contains(it));
    if !is_passive && !takeover::has_diverged(&before, &before.member) {
        return Err(Refusal::refused(format!(
            "{} runs no standby with commits that location {named} lacks: run the command on a member that cannot follow the primary, \
             or return without a loss with `pgfo location swap {}`",
            before.member,
            staying.named()
        )));
    }
    if !is_passive || staying.primary(&before).is_none() && takeover::is_unfinished(&before) {
        return takeover::run(&staying, Mode::TakeBack, held, dialog);
    }
    if job.inside(&before).all(|it| it.state != State::NoHeartbeat) {
        return Err(Refusal::refused(format!(
            "location {named} is reachable and passive, so there is no takeover to abandon: for a drill, cut the link first; after one, \
             run `pgfo location rejoin {named}`"
        )));
    }
    let reachable = job.inside(&before).filter(|it| it.state != State::NoHeartbeat);
    let mut lines = vec![format!(
        "The commits that location {named} makes by itself are given up, and those of {} are kept.",
        staying.named()
    )];
    lines.push(format!(
        "If the sites share a WAL archive, keep the timeline of {named} out of it, or delete it there. A restore would follow that timeline."
    ));
    lines.extend(
        reachable
            .map(|it| format!("{} is reachable, so a takeover that begins later is NOT covered.", it.name)),
    );
    if !dialog.review(
        vec![Change {
            what: format!("Overrule a takeover by location {named}. The primary keeps running."),
            lines,
        }],
        job.consent,
    )? {
        return Ok(Exit::Ok);
    }
    held.show(&format!("overruling {named}"));
    let edition = job.move_votes(&seen, &seen.passive, Mode::Outrank)?.edition;
    await_status(job.config, job.timeout, |now| {
        let is_elected = staying.primary(now).is_some_and(|it| it.term > u64::from(edition));
        is_elected
            .then_some(())
            .ok_or_else(|| "the primary has no new term yet; repeat the command".to_owned())
    })?;
    dialog.conclude(format!(
        "Location {named} becomes passive when it reconnects. Then run `pgfo location rejoin {named}`."
    ));
    Ok(Exit::Ok)
}
