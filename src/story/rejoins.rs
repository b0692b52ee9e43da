//! Owns the telling of rejoins: who asked for one, its steps, and what it found lost.

use super::{Level, Scene, Told, grouped, told};
use crate::events::rejoin::{Method, News, Outcome, Plan, Progress, Step, Wish};
use crate::events::{MemberId, RejoinEnd};

/// Returns what is being done.
pub const fn rejoin_step(step: Step) -> &'static str {
    match step {
        Step::Stop => "stopping PostgreSQL",
        Step::Start => "starting PostgreSQL",
        Step::Settle => "letting the old data recover",
        Step::Save => "saving what only it has",
        Step::TellLoss => "reading what was lost",
        Step::Checkpoint => "checkpoint of the new primary",
        Step::Rewind => "rewinding",
        Step::BaseBackup => "copying a new base backup",
        Step::PutBack => "putting the data in its place",
    }
}

/// Returns `rewinding, 43 %, 120 MB/s, 5 s left`.
pub fn rejoin_progress(progress: &Progress) -> String {
    let left = progress.left_s.map_or_else(String::new, |s| format!(", {s} s left"));
    let (step, percent) = (rejoin_step(progress.step), progress.percent());
    format!("{step}, {percent} %, {} MB/s{left}", progress.bytes_per_s / 1_000_000)
}

/// Returns what a member needs, and why.
pub fn rejoin_plan(member: &str, plan: &Plan) -> String {
    let what = match plan.method {
        Method::Nothing => return format!("{member} has nothing to do: {}", plan.why),
        Method::Follow => "has to follow",
        Method::Rewind => "has to be rewound to",
        Method::BaseBackup => "needs a new base backup of",
    };
    format!("{member} {what} {}: {}", plan.primary, plan.why)
}

const fn what(wish: &Wish) -> &'static str {
    match (wish.dry_run, wish.rebuild) {
        (true, _) => "a dry run of a rejoin",
        (false, true) => "a rebuild",
        (false, false) => "a rejoin",
    }
}

pub(super) fn asked(scene: &Scene<'_>, member: MemberId, wish: &Wish) -> Told {
    let text =
        format!("the operator asked {} for {} of {}", scene.me(), what(wish), scene.words.name(member));
    told(Level::Info, "rejoin requested", text)
}

pub(super) fn forwarded(scene: &Scene<'_>, to: MemberId) -> Told {
    let text = format!("{} passes it on to {}", scene.me(), scene.words.name(to));
    told(Level::Info, "rejoin request forwarded", text)
}

pub(super) fn wished(scene: &Scene<'_>, by: &str, wish: &Wish) -> Told {
    let text = format!("{by} passes on that the operator wants {} of {}", what(wish), scene.me());
    told(Level::Info, "rejoin requested", text)
}

pub(super) fn ordered(scene: &Scene<'_>, wish: &Wish) -> Told {
    let text = format!("{} begins {} as the operator asked", scene.me(), what(wish));
    told(if wish.dry_run { Level::Info } else { Level::Warning }, "rejoin ordered", text)
}

pub(super) fn begun(scene: &Scene<'_>) -> Told {
    let text = format!("{} can't follow as it is, and is made whole by `pgfo rejoin`", scene.me());
    told(Level::Warning, "rejoin begun", text)
}

pub(super) fn passed_on(scene: &Scene<'_>) -> Told {
    told(Level::Debug, "rejoin told", format!("{} tells the others how far its rejoin is", scene.me()))
}

/// What the rejoin of `member` told, here or there.
pub(super) fn reported(member: &str, news: &News) -> Told {
    let step = |level, doing: &str| told(level, "rejoin step", format!("rejoin of {member}: {doing}"));
    match news {
        News::Busy(doing) => step(Level::Debug, doing.map_or("looking what is to be done", rejoin_step)),
        News::Step(doing) => step(Level::Info, rejoin_step(*doing)),
        News::Progress(progress) => step(Level::Info, &rejoin_progress(progress)),
        News::Note(note) => step(Level::Info, note),
        News::Plan(plan) => told(Level::Info, "rejoin planned", rejoin_plan(member, plan)),
        News::Result(Outcome { why: Some(why), .. }) => failed(member, why),
        News::Result(Outcome { streams: true, method, loss, kept, .. })
            if *method != Some(Method::Nothing) =>
        {
            streams(member, loss.as_ref().map_or(0, |loss| loss.transactions), kept.as_deref())
        }
        News::Result(_) => step(Level::Info, "nothing was changed"),
    }
}

pub(super) fn ended(member: &str, end: &RejoinEnd) -> Told {
    match end {
        RejoinEnd::Failed { why } => failed(member, why),
        RejoinEnd::Streams { lost_transactions, kept } => {
            streams(member, *lost_transactions, kept.as_deref())
        }
    }
}

fn failed(member: &str, why: &str) -> Told {
    told(Level::Warning, "rejoin failed", format!("{member} could not rejoin: {why}"))
}

fn streams(member: &str, lost: u64, kept: Option<&str>) -> Told {
    let kept = kept.map_or_else(String::new, |dir| format!("; what is left of its old data is in {dir}"));
    let lost = grouped(lost);
    let text =
        format!("{member} rejoined, and streams; committed transactions that only it had: {lost}{kept}");
    told(Level::Warning, "rejoined", text)
}
