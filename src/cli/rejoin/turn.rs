//! R2: a rejoin waits for another member's, since a stopped PostgreSQL has no position. It must never wait for one that hangs.

use super::told::Teller;
use crate::cli::exit::Refusal;
use crate::cli::status::report::RejoinSeen;
use crate::config::Config;
use crate::events::rejoin::{Method, News, Step};
use crate::rejoin::{self, Job, Looked};
use std::time::{Duration, Instant};

/// One that got no further for so long hangs: the others wait for it no longer.
pub(in crate::cli) const STUCK_AFTER: Duration = Duration::from_secs(600);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns what is to be done, once no other member's data is worked on.
pub(super) fn look_in_turn(config: &Config, job: &Job, teller: &mut Teller) -> Result<Looked, Refusal> {
    loop {
        let looked = rejoin::look(job)?;
        if looked.plan.method == Method::Nothing {
            return Ok(looked);
        }
        let Some(other) = under_way(config)? else { return Ok(looked) };
        let name = other.0.clone();
        teller.tell(&News::Note(format!("waiting for the rejoin of {name}: members take turns")));
        if !await_end(config, other)? {
            teller.tell(&News::Note(format!("the rejoin of {name} gets no further: this one goes ahead")));
            return Ok(rejoin::look(job)?);
        }
    }
}

/// Returns whether it ended, rather than hung.
fn await_end(config: &Config, (name, mut seen): (String, RejoinSeen)) -> Result<bool, Refusal> {
    let mut advanced_at = Instant::now();
    while advanced_at.elapsed() < STUCK_AFTER {
        std::thread::sleep(LOOK_INTERVAL);
        let Some((_, now)) = under_way(config)?.filter(|(of, _)| *of == name) else { return Ok(true) };
        if now != seen {
            (seen, advanced_at) = (now, Instant::now());
        }
    }
    Ok(false)
}

/// Returns another member whose PostgreSQL is stopped for a rejoin, and how far that is.
fn under_way(config: &Config) -> Result<Option<(String, RejoinSeen)>, Refusal> {
    let others = super::status(config)?.members.into_iter().filter(|member| member.name != config.node.name);
    Ok(others
        .filter_map(|member| Some((member.name, member.rejoin?)))
        .find(|(_, seen)| seen.step != Step::Start))
}
