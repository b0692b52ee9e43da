//! Describes the pauses that an operator requests: who requested a pause, when it expires, and how it ended.

use super::{Description, Level, Scene, description};
use pgfo_events::{MemberId, PauseRequest, PlannedPause};
use pgfo_replay::WallNanos;
use std::time::{Duration, UNIX_EPOCH};

/// Formats a time for the operator, in UTC.
pub fn moment(at: WallNanos) -> String {
    let since = Duration::from_nanos(u64::try_from(at.0).unwrap_or(0));
    let text = humantime::format_rfc3339_seconds(UNIX_EPOCH + since).to_string();
    text.replace('T', " ").replace('Z', " UTC")
}

/// Returns who paused the cluster, until when and why, as the end of a sentence.
pub fn planned(planned: &PlannedPause) -> String {
    let until = if planned.is_hold() { "its release".to_owned() } else { moment(planned.until) };
    format!("by {} until {until}{}", planned.by, because(&planned.why))
}

fn because(why: &str) -> String {
    if why.is_empty() { String::new() } else { format!(" ({why})") }
}

pub(super) fn describe_request(
    scene: &Scene<'_>,
    request: &PauseRequest,
    passed_on_by: Option<MemberId>,
) -> Description {
    let (me, by, lasts, why) = (scene.me(), &request.by, request.lasts, because(&request.why));
    let length =
        if lasts == PauseRequest::HOLD { "until its release".to_owned() } else { format!("for {lasts}") };
    let asked = format!("asked {me} to pause the cluster {length}{why}");
    let text = match passed_on_by {
        Some(member) => format!("{} forwarded a request: {by} {asked}", scene.words.name(member)),
        None => format!("{by} {asked}"),
    };
    description(Level::Info, "pause requested", text)
}

pub(super) fn forwarded(scene: &Scene<'_>, primary: MemberId) -> Description {
    let text = format!("{} forwards the request to the primary {}", scene.me(), scene.words.name(primary));
    description(Level::Info, "pause request forwarded", text)
}

pub(super) fn announced(scene: &Scene<'_>, pause: &PlannedPause) -> Description {
    let primary = scene.words.name(pause.pause.primary);
    let text = match pause.until > pause.since {
        true => format!("{primary} announces a pause requested {}", planned(pause)),
        false => format!("{primary} will end the pause once all members have seen its PostgreSQL"),
    };
    description(Level::Info, "pause planned", text)
}

pub(super) fn begun(scene: &Scene<'_>) -> Description {
    let text = format!(
        "the cluster is paused: automatic failover is disabled, and PostgreSQL on {} may be restarted",
        scene.me()
    );
    description(Level::Warning, "pause begun", text)
}

pub(super) fn stand_down_repeated(scene: &Scene<'_>) -> Description {
    let text = format!("{} disarms its guard because the cluster is paused", scene.me());
    description(Level::Info, "stand-down repeated", text)
}

pub(super) fn not_agreed(scene: &Scene<'_>, agreed: &[MemberId], needed: u8) -> Description {
    let text = format!(
        "could not pause the cluster: {} of the {needed} required members agreed, or the guard of {} was not disarmed",
        agreed.len(),
        scene.me()
    );
    description(Level::Warning, "pause not agreed", text)
}

pub(super) fn notified_again(scene: &Scene<'_>, whom: MemberId) -> Description {
    let text = format!(
        "{} notifies {} of the pause, in case that member missed it",
        scene.me(),
        scene.words.name(whom)
    );
    description(Level::Info, "pause told", text)
}

pub(super) fn over(scene: &Scene<'_>) -> Description {
    let text =
        format!("{} ends the pause because it expired or the operator resumed the cluster", scene.me());
    description(Level::Info, "pause over", text)
}

pub(super) fn resumed(scene: &Scene<'_>, confirmed: bool, passed_on_by: Option<MemberId>) -> Description {
    let me = scene.me();
    let text = match (passed_on_by, confirmed) {
        (Some(member), _) => {
            format!("{} forwarded the operator's request to end the pause", scene.words.name(member))
        }
        (None, false) => format!("the operator asked {me} to end the pause"),
        (None, true) => {
            format!(
                "the operator asked {me} to end the pause, and confirmed that no process of the primary is left"
            )
        }
    };
    description(Level::Info, "resume requested", text)
}

pub(super) fn declared_over(scene: &Scene<'_>, who: &str, primary: MemberId) -> Description {
    let text = format!(
        "{who} ends the pause: the operator confirmed that no process of {} is left",
        scene.words.name(primary)
    );
    description(Level::Warning, "pause vouched over", text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_reported_whatever_a_clock_says() {
        assert_eq!(moment(WallNanos(1_769_860_800_000_000_000)), "2026-01-31 12:00:00 UTC");
        assert_eq!(moment(WallNanos(i64::MIN)), "1970-01-01 00:00:00 UTC");
        assert_eq!(moment(WallNanos(i64::MAX)), "2262-04-11 23:47:16 UTC");
    }
}
