//! Describes switchovers: the request, the steps, and the reason for a refusal or failure.

use super::wording::unelectable;
use super::{Description, Level, Scene, description};
use pgfo_events::{MemberId, NoSwitchover, Settings, Switchover, SwitchoverFailure, Term, WentOn};
use pgfo_replay::Nanos;

/// Returns why a switchover cannot start, as a clause.
pub fn no_switchover(settings: &Settings, why: &NoSwitchover) -> String {
    let name = |member: &MemberId| settings.name(*member);
    match why {
        NoSwitchover::NotPrimary => {
            "the member that received the request is not a primary with a valid lease".to_owned()
        }
        NoSwitchover::IsPrimary => "the target is already the primary".to_owned(),
        NoSwitchover::UnderWay { to } => format!("a switchover to {} is in progress", name(to)),
        NoSwitchover::Paused => "the cluster is paused".to_owned(),
        NoSwitchover::Ending => "PostgreSQL or the daemon on the primary is shutting down".to_owned(),
        NoSwitchover::LogStalled => "the primary cannot write its event log".to_owned(),
        NoSwitchover::TooFewCanVote { able, needed } => {
            format!("only {able} members can vote now, and an election needs {needed}")
        }
        NoSwitchover::NoOtherStandby => "no standby can take over".to_owned(),
        NoSwitchover::NoHeartbeat { member } => format!("{} is unreachable", name(member)),
        NoSwitchover::NotElectable { member, why } => {
            format!("{} cannot be promoted: {}", name(member), unelectable(why))
        }
        NoSwitchover::NotStreaming { member } => format!("{} is not streaming", name(member)),
        NoSwitchover::DataDiffers { member } => {
            let name = name(member);
            format!(
                "a comparison has found a difference in the data of {name}; `pgfo verify {name}` shows it with its remedy, \
                 and `pgfo switchover --to {name} --accept-data-difference` promotes that data as it is"
            )
        }
    }
}

fn whom(scene: &Scene<'_>, to: Option<MemberId>) -> String {
    to.map_or("the highest-ranked standby".to_owned(), |to| scene.words.name(to).to_owned())
}

pub(super) fn asked(scene: &Scene<'_>, to: Option<MemberId>, by: Option<MemberId>) -> Description {
    let (me, whom) = (scene.me(), whom(scene, to));
    let text = match by {
        Some(by) => {
            format!("{} forwarded the operator's request for a switchover to {whom}", scene.words.name(by))
        }
        None => format!("the operator asked {me} for a switchover to {whom}"),
    };
    description(Level::Info, "switchover requested", text)
}

pub(super) fn asked_with_difference(
    scene: &Scene<'_>,
    to: Option<MemberId>,
    by: Option<MemberId>,
) -> Description {
    let text = asked(scene, to, by).text + ", even if its data differs";
    description(Level::Warning, "switchover requested", text)
}

pub(super) fn forwarded(scene: &Scene<'_>, primary: MemberId, to: Option<MemberId>) -> Description {
    let (primary, whom) = (scene.words.name(primary), whom(scene, to));
    let text = format!("{} asks the primary {primary} to switch over to {whom}", scene.me());
    description(Level::Info, "switchover forwarded", text)
}

pub(super) fn refused(scene: &Scene<'_>, who: &str, why: &NoSwitchover) -> Description {
    let text = format!("{who} refused a switchover: {}", no_switchover(scene.words.settings, why));
    description(Level::Warning, "switchover refused", text)
}

pub(super) fn ordered(scene: &Scene<'_>, switchover: &Switchover, drain: Nanos) -> Description {
    let (me, to, term) = (scene.me(), scene.words.name(switchover.to), switchover.term);
    let drained =
        if drain.0 > 0 { format!("open transactions get {drain} to finish") } else { String::new() };
    let first = if drained.is_empty() { drained } else { drained + "; then " };
    let text = format!(
        "{me}, primary of term {term}, starts a switchover to {to}: {first}its PostgreSQL will be shut down cleanly"
    );
    description(Level::Warning, "switchover ordered", text)
}

pub(super) fn begun(scene: &Scene<'_>, from: MemberId, switchover: &Switchover) -> Description {
    let (from, to) = (scene.words.name(from), scene.words.name(switchover.to));
    let text = format!("{from}, primary of term {}, is about to switch over to {to}", switchover.term);
    description(Level::Info, "switchover heard", text)
}

/// Returns why a switchover was cancelled and the primary kept its role.
pub fn went_on(settings: &Settings, why: &WentOn) -> String {
    match why {
        WentOn::Failed(why) => why.clone(),
        WentOn::Forbidden(why) => no_switchover(settings, why),
    }
}

pub(super) fn prepared(scene: &Scene<'_>) -> Description {
    let text = format!("{} is ready to shut down its PostgreSQL for the switchover", scene.me());
    description(Level::Info, "switchover prepared", text)
}

pub(super) fn progressed(scene: &Scene<'_>) -> Description {
    let text = format!("the switchover of {} takes long, but is making progress", scene.me());
    description(Level::Info, "switchover progressed", text)
}

pub(super) fn confirmed(scene: &Scene<'_>, switchover: &Switchover) -> Description {
    let (me, to) = (scene.me(), scene.words.name(switchover.to));
    let text = format!("{me} shuts down its PostgreSQL cleanly so that {to} can take over");
    description(Level::Warning, "switchover confirmed", text)
}

pub(super) fn notified_again(scene: &Scene<'_>, whom: MemberId, switchover: &Switchover) -> Description {
    let (me, whom, to) = (scene.me(), scene.words.name(whom), scene.words.name(switchover.to));
    description(
        Level::Info,
        "switchover told",
        format!("{me} notifies {whom} that the switchover to {to} is in progress"),
    )
}

pub(super) fn given_up(scene: &Scene<'_>, who: &str, term: Term, why: &WentOn) -> Description {
    let why = went_on(scene.words.settings, why);
    description(
        Level::Warning,
        "switchover given up",
        format!("{who} cancelled the switchover and remains the primary of term {term}: {why}"),
    )
}

pub(super) fn failed(scene: &Scene<'_>, failure: &SwitchoverFailure) -> Description {
    let me = scene.me();
    let text = match failure {
        SwitchoverFailure::GoesOn { why } => {
            format!("{me} did not shut down its PostgreSQL for the switchover: {why}")
        }
        SwitchoverFailure::Hangs { why } => {
            format!("PostgreSQL on {me} did not complete its shutdown for the switchover: {why}")
        }
    };
    description(Level::Warning, "switchover failed", text)
}
