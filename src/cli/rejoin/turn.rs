//! R2: a rejoin waits for another member's, since a stopped PostgreSQL has no position. It must never wait for one that hangs.

use super::told::Teller;
use crate::cli::exit::Refusal;
use crate::config::Config;
use crate::events::rejoin::{Method, News, Step};
use crate::rejoin::{self, Job, Looked};
use std::time::Duration;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Of those that waited together, each leaves the member before it so long to be seen at work.
const HEAD_START: Duration = Duration::from_secs(2);

/// Returns what is to be done, once no other member's data is worked on.
pub(super) fn look_in_turn(config: &Config, job: &Job, teller: &mut Teller) -> Result<Looked, Refusal> {
    loop {
        let looked = rejoin::look(job)?;
        if looked.plan.method == Method::Nothing {
            return Ok(looked);
        }
        let Some(other) = under_way(config)? else { return Ok(looked) };
        teller.tell(&News::Note(format!("waiting for the rejoin of {other}: members take turns")));
        while under_way(config)?.as_ref() == Some(&other) {
            std::thread::sleep(LOOK_INTERVAL);
        }
        let before = config.membership.members().iter().take_while(|member| member.name != job.member);
        let may_wait_too =
            before.filter(|m| m.conninfo.is_some() && ![&other, &job.primary].contains(&&m.name));
        may_wait_too.for_each(|_| std::thread::sleep(HEAD_START));
    }
}

/// Returns another member whose PostgreSQL is stopped for a rejoin that gets on.
fn under_way(config: &Config) -> Result<Option<String>, Refusal> {
    let mut others =
        super::status(config)?.members.into_iter().filter(|member| member.name != config.node.name);
    let at_work =
        others.find(|member| member.rejoin.as_ref().is_some_and(|r| r.step != Step::Start && !r.stuck));
    Ok(at_work.map(|member| member.name))
}
