//! R2: a rejoin waits for another member's rejoin, because a stopped PostgreSQL has no WAL position. It must never wait for a
//! rejoin that is stuck.

use super::output::ProgressPrinter;
use pgfo_config::Config;
use pgfo_events::rejoin::{Method, News, Step};
use pgfo_host::exit::Refusal;
use pgfo_postgres::rejoin::{self, Inspection, Job};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// When several rejoins waited together, each gives every member before it this much time to report that it has started.
const HEAD_START: Duration = Duration::from_secs(2);

/// Waits until no other member's rejoin is changing data, and then returns the plan.
pub(super) fn inspect_in_turn(
    config: &Config,
    job: &Job,
    printer: &mut ProgressPrinter,
) -> Result<Inspection, Refusal> {
    loop {
        let inspection = rejoin::inspect(job)?;
        if inspection.plan.method == Method::Nothing {
            return Ok(inspection);
        }
        let Some(other) = under_way(config)? else { return Ok(inspection) };
        printer
            .report(&News::Note(format!("waiting for the rejoin of {other}: members rejoin one at a time")));
        while under_way(config)?.as_ref() == Some(&other) {
            std::thread::sleep(POLL_INTERVAL);
        }
        let before = config.membership.members().iter().take_while(|member| member.name != job.member);
        let may_wait_too =
            before.filter(|m| m.conninfo.is_some() && ![&other, &job.primary].contains(&&m.name));
        may_wait_too.for_each(|_| std::thread::sleep(HEAD_START));
    }
}

/// Returns another member whose PostgreSQL is stopped for a rejoin that makes progress.
fn under_way(config: &Config) -> Result<Option<String>, Refusal> {
    let mut others =
        super::status(config)?.members.into_iter().filter(|member| member.name != config.node.name);
    let at_work =
        others.find(|member| member.rejoin.as_ref().is_some_and(|r| r.step != Step::Start && !r.stuck));
    Ok(at_work.map(|member| member.name))
}
