//! The daemon's side of `pgfo rejoin NAME`: checks that the member can rejoin, and derives the outcome from its reports.

use super::goal::{Goal, Prepared, Step};
use crate::calls::Calls;
use crate::member_list::unknown;
use crate::refusals::refusal;
use pgfo_api::rejoin::MayRejoin;
use pgfo_api::requests::{Done, Outcome, Receipt};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::rejoin::{News, RejoinRequest, RunId};
use pgfo_events::{MemberId, OperatorRequest};
use pgfo_host::exit::Exit;
use pgfo_operator::{Action, Answers, Facts, Refusal, check};
use pgfo_system::control::ControlError;
use tokio::sync::watch;

/// Registers the handler of [`MayRejoin`].
pub(crate) fn serve(calls: &Calls, view: watch::Receiver<MemberView>, config: watch::Receiver<Config>) {
    calls.serve(move |_, MayRejoin { .. }| {
        let view = view.borrow();
        std::future::ready(may_rejoin(&view, &config.borrow(), view.me()))
    });
}

/// Refuses the rejoin, or returns the refusal that applies only if it needs a rewind (R8).
fn may_rejoin(view: &MemberView, config: &Config, member: MemberId) -> Result<Option<String>, ControlError> {
    match check(view, &Facts::default(), &Answers::default(), &Action::Rejoin { member, rebuild: false }) {
        Ok(_) => Ok(None),
        Err(why @ Refusal::PrimaryDiffers { .. }) => Ok(Some(refusal(view, config, why).to_string())),
        Err(why) => Err(refusal(view, config, why)),
    }
}

pub(super) fn rejoin(
    name: &str,
    dry_run: bool,
    rebuild: bool,
    timeout: Nanos,
    view: &MemberView,
    config: &Config,
) -> Result<Prepared, ControlError> {
    let member = config.membership.id_of(name).ok_or_else(|| unknown(name, config))?;
    // The member asks its own daemon whether it may rewind.
    may_rejoin(view, config, member)?;
    let run = RunId(rand::random());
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
            "{name} did not confirm that the rejoin started; it may have become the primary"
        )),
    }
}
