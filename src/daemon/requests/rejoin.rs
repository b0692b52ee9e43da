//! The daemon's side of `pgfo rejoin NAME`: checks that the member can rejoin, and derives the outcome from its reports.

use super::goal::{Goal, Prepared, Step};
use crate::health::instances::is_primary;
use crate::member_list::unknown;
use pgfo_api::requests::{Done, Outcome, Receipt};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::rejoin::{News, RejoinRequest, RunId};
use pgfo_events::{MemberId, OperatorRequest};
use pgfo_host::exit::Exit;
use pgfo_system::control::ControlError;

pub(super) fn rejoin(
    name: &str,
    dry_run: bool,
    rebuild: bool,
    timeout: Nanos,
    view: &MemberView,
    config: &Config,
) -> Result<Prepared, ControlError> {
    let (member, run) = (may_rejoin(name, view, config)?, RunId(rand::random()));
    let request = RejoinRequest { run, term: view.announced_term(), dry_run, rebuild, timeout };
    let goal = Goal::Rejoin { name: name.to_owned(), run };
    Ok(Prepared::new(Receipt::Empty, OperatorRequest::Rejoin { member, request }, goal))
}

/// A rejoin ends with the report of its result. `last` is its latest report.
pub(super) fn step(name: &str, last: Option<&News>) -> Step {
    match last {
        Some(News::Result(result)) => {
            let why = result.why.clone().unwrap_or_default();
            Step::Ended(match Exit::of_code(result.exit) {
                Exit::Ok => Outcome::Done(Done::Rejoined(Box::new(result.clone()))),
                Exit::Refused | Exit::Usage => Outcome::Refused(why),
                _ => Outcome::Unknown(why),
            })
        }
        Some(_) => {
            Step::Waiting(format!("the rejoin of {name} has stopped reporting, but may still be running"))
        }
        None => Step::Waiting(format!(
            "{name} did not confirm that the rejoin started; it may have become the primary, or may run an older pgfo \
             release"
        )),
    }
}

fn may_rejoin(name: &str, view: &MemberView, config: &Config) -> Result<MemberId, ControlError> {
    let member = config.membership.id_of(name).ok_or_else(|| unknown(name, config))?;
    let (why, remedy) = match view.primary().filter(|primary| is_primary(view, *primary)) {
        _ if view.has_left(member) => {
            (format!("{name} was removed from the cluster"), "add it again with `pgfo member add`")
        }
        _ if view.settings.is_witness(member) => {
            (format!("{name} is a witness: it has no PostgreSQL"), "specify another member")
        }
        None => ("there is no primary to follow".to_owned(), "`pgfo status` shows why"),
        Some(primary) if primary == member => (format!("{name} is the primary"), "specify another member"),
        Some(_) if !view.reaches(member) => {
            (format!("the daemon of {name} is unreachable"), "start that daemon")
        }
        Some(_) => return Ok(member),
    };
    Err(ControlError::new("no-rejoin", why, remedy))
}
