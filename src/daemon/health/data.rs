//! Reports the standbys whose data has not been compared with the primary's. A difference is a finding of the member itself.

use pgfo_api::status::{HealthFault, Member, Role, State};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::DataVerdict;
use pgfo_system::runbook::Heading;

/// Returns a fault for each streaming standby whose files are being compared. A comparison that cannot run is no fault.
pub(crate) fn unchecked(view: &MemberView, members: &[Member]) -> impl Iterator<Item = HealthFault> {
    let is_unchecked = |(id, member): &(_, &Member)| {
        view.data_verdict(*id) == DataVerdict::Unchecked
            && member.state == State::Streaming
            && member.data.as_ref().is_none_or(|data| data.unknown_because.is_none())
    };
    view.settings.ids().zip(members).filter(is_unchecked).map(|(_, member)| {
        let what = format!(
            "the files of {} are being compared with the primary's, because its PostgreSQL has just started",
            member.name
        );
        HealthFault::new(Heading::DataUnchecked, what)
    })
}

/// Returns a hint for each standby whose last complete comparison is older than `verify.period`.
pub(crate) fn overdue(config: &Config, members: &[Member]) -> Vec<String> {
    let oldest = pgfo_peer::unix_now() - (config.verify.period.as_millis() / 1000).cast_signed();
    let is_overdue = |member: &&Member| {
        let data = member.data.as_ref().filter(|_| config.verify.background && member.role == Role::Standby);
        data.is_some_and(|it| it.percent.is_some() && it.compared_at.is_some_and(|at| at < oldest))
    };
    let hint = |member: &Member| {
        format!(
            "the data of {0} was not compared within verify.period: raise verify.rate_max, or run `pgfo verify {0}`",
            member.name
        )
    };
    members.iter().filter(is_overdue).map(hint).collect()
}
