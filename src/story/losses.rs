//! Describes lost commits, and the verdict on discarding them.

use super::{Description, Level, Scene, description, grouped};
use pgfo_events::loss::{Count, DiscardVerdict, Divergence, Interval, LostCommits, Protection, UNKNOWN_FORK};

/// Returns a phrase such as `at least 200 committed transactions`.
pub fn lost_transactions(count: Count) -> String {
    let number = |number: u64| match number {
        1 => "1 committed transaction".to_owned(),
        _ => format!("{} committed transactions", grouped(number)),
    };
    match count {
        Count::Uncounted | Count::AtLeast(0) => "an unknown number of committed transactions".to_owned(),
        Count::AtLeast(transactions) => format!("at least {}", number(transactions)),
        Count::Exactly(transactions) => number(transactions),
    }
}

/// Returns a sentence about a loss of the member called `name`.
pub fn lost_commits(name: &str, loss: &LostCommits) -> String {
    let LostCommits { fork, term, .. } = loss;
    match loss.count {
        _ if *fork == UNKNOWN_FORK => format!(
            "commits may be lost: {name} had data of another timeline history than the primary of term {term}, and \
             the commits cannot be counted"
        ),
        Count::Uncounted => format!(
            "commits may be lost: the primary of term {term} lacks at least {} bytes of WAL that {name} wrote after {fork}",
            grouped(loss.bytes)
        ),
        count => format!(
            "commits are lost: the primary of term {term} lacks {} that {name} had after {fork}",
            lost_transactions(count)
        ),
    }
}

/// Returns why an automatic rejoin must not discard a member's diverged WAL.
pub fn protection(why: Protection) -> String {
    match why {
        Protection::OtherSystem => "its data has another system identifier".to_owned(),
        Protection::FormerMember => {
            "it was removed, or the operator replaced the history that its data is on".to_owned()
        }
        Protection::UnelectedTimeline(timeline) => format!(
            "its event log shows no election for its timeline {timeline}, as after a manual promotion or a restore"
        ),
        Protection::UnelectedCommits => {
            "its event log does not show that an elected primary wrote these commits".to_owned()
        }
        Protection::ShortFork => {
            "they may have been acknowledged: a standby was promoted before it had replayed them".to_owned()
        }
        Protection::OtherLocation => {
            "its location made these commits while a takeover separated it from the primary's".to_owned()
        }
        Protection::PrimaryDiffers => {
            "a comparison has found a difference in the primary's data, so its own may be the only good copy"
                .to_owned()
        }
        Protection::UnknownAmount => "a part of its WAL after the fork point cannot be read".to_owned(),
        Protection::TooLarge { bytes, max } => format!(
            "its commits take {} bytes of WAL, and rejoin.loss_max is {} bytes",
            grouped(bytes),
            grouped(max)
        ),
        Protection::TooLong { span, max } => format!(
            "its commits span {} ms, and the limit (rejoin.loss_span_max) is {} ms",
            grouped(span.as_millis()),
            grouped(max.as_millis())
        ),
    }
}

pub(super) fn measured(scene: &Scene<'_>, found: &Divergence) -> Description {
    if found.fork == UNKNOWN_FORK {
        let text =
            format!("the WAL of {} does not show whether it has commits that the primary lacks", scene.me());
        return description(Level::Info, "divergence measured", text);
    }
    let level = if found.count() == Count::Exactly(0) { Level::Info } else { Level::Warning };
    let (me, lost) = (scene.me(), lost_transactions(found.count()));
    description(
        level,
        "divergence measured",
        format!("the primary lacks {lost} that {me} has after {}", found.fork),
    )
}

pub(super) fn gap(scene: &Scene<'_>, gap: Interval) -> Description {
    let text = format!("the diverged WAL of {} has no commit for {}", scene.me(), gap.length());
    description(Level::Info, "commit gap measured", text)
}

pub(super) fn judged(scene: &Scene<'_>, verdict: DiscardVerdict) -> Description {
    let me = scene.me();
    match verdict {
        DiscardVerdict::Allowed => {
            let text = format!("the rejoin of {me} may discard its diverged WAL, which is within the limit");
            description(Level::Info, "discard allowed", text)
        }
        DiscardVerdict::Protected(why) => {
            let text = format!("the rejoin of {me} must not discard its diverged WAL: {}", protection(why));
            description(Level::Warning, "discard refused", text)
        }
    }
}

pub(super) fn acknowledged(scene: &Scene<'_>, losses: &[LostCommits]) -> Description {
    let each: Vec<String> =
        losses.iter().map(|loss| lost_commits(scene.words.name(loss.member), loss)).collect();
    description(
        Level::Warning,
        "loss acknowledged",
        format!("the operator acknowledged that {}", each.join("; ")),
    )
}

pub(super) fn shared(by: &str, losses: &[LostCommits]) -> Description {
    let open = losses.iter().filter(|loss| loss.is_open()).count();
    let text = format!("{by} sends its list of lost commits; entries that are not acknowledged: {open}");
    description(if open == 0 { Level::Debug } else { Level::Info }, "losses shared", text)
}
