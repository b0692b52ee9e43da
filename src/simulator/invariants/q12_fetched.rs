//! Q12: a member that is adopted with a loss has first fetched all WAL of a reachable WAL store. Only runs whose other faults are
//! lost data hosts are checked, because any other fault may keep the fetch from succeeding.

use super::{Fact, Fault, Invariant, REST};
use pgfo_events::{CandidacyKind, Decision};

pub(super) fn invariant() -> Invariant {
    let says = "a member that is adopted with a loss has first fetched the WAL of the reachable WAL stores";
    Invariant::new("Q12", REST, says, |world, fact| {
        let Fact::Decided {
            member,
            decision: Decision::ElectionWon { kind: CandidacyKind::OperatorAdoption, .. },
        } = fact
        else {
            return Ok(());
        };
        let is_quiet = world.scenario.faults.iter().all(|timed| match timed.fault {
            Fault::KillHost { member, .. } => world.node(member).store.is_none(),
            ref other => matches!(other, Fault::AdoptWithLoss { .. }),
        });
        let Some(p) = world.node(*member).postgres.as_ref().filter(|_| is_quiet) else { return Ok(()) };
        let ahead = world
            .scenario
            .ids()
            .filter_map(|store| world.fetchable(*member, store))
            .find(|(_, end)| *end > p.lsn);
        ahead.map_or(Ok(()), |(_, end)| {
            Err(format!("m{} won at {}, but a WAL store has WAL up to {end}", member.0, p.lsn))
        })
    })
}
