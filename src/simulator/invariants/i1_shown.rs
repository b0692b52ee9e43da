//! I1, I2: a member that knows that it was not shown its PostgreSQL neither leads with it nor speaks for it.

use super::{Fact, Invariant, REST};
use crate::events::Decision;

pub(super) fn invariant() -> Invariant {
    let says = "who was not shown its PostgreSQL wins nothing with it, tells no position of it, and never that nothing is left of it";
    Invariant::new("I1", REST, says, |world, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        let what = match decision {
            Decision::ElectionWon { term, .. } => format!("wins term {term}"),
            Decision::PrimaryAnnounced(a) => format!("announces itself in term {}", a.term),
            Decision::VoteGranted { own: Some(own), .. } => format!("votes with the position {}", own.lsn),
            Decision::DownConfirmed { term, .. } => format!("confirms that nothing is left of term {term}"),
            _ => return Ok(()),
        };
        let Some(daemon) = world.node(*member).daemon.as_ref() else { return Ok(()) };
        // A role that failed on that very record knows nothing of it.
        let views = [daemon.roles.promoter_view(), daemon.roles.view()];
        if views.iter().all(|l| l.stranger.is_some()) {
            return Err(format!("m{} {what}, with a PostgreSQL that it was not shown", member.0));
        }
        Ok(())
    })
}
