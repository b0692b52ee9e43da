//! What is asked of a rejoin, and what it tells while it works: the same values for a terminal, for `--json`, for the log and for the
//! other members. Only a run's good end changes what a member decides (R3).
//!
//! Part of the log's format, as `facts.rs` is.

use super::foresight::bounded_to;
use super::ids::Term;
use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// With the bounds below, a report fits into one frame between members.
pub const TABLES_TOLD_MAX: usize = 24;
const NAME_BYTES_MAX: usize = 160;
const TEXT_BYTES_MAX: usize = 1500;

/// Names one run of `pgfo rejoin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunId(pub u64);

/// What an operator wants of a member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wish {
    pub run: RunId,
    /// The term of the primary that it is to follow.
    pub term: Term,
    pub dry_run: bool,
    /// A new base backup is allowed, whatever the configuration says.
    pub rebuild: bool,
    /// How long to wait, at the end, until it streams.
    pub timeout: Nanos,
}

/// One thing that a run tells.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    pub run: RunId,
    pub news: News,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum News {
    /// It goes on, with this step or before its first: told at its start, and whenever it had nothing to tell for a while.
    Busy(Option<Step>),
    Plan(Plan),
    /// A step begins.
    Step(Step),
    Progress(Progress),
    /// Good to know, and in nobody's way.
    Note(String),
    /// The last one.
    Result(Outcome),
}

/// What is being done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// PostgreSQL is stopped.
    Stop,
    /// A PostgreSQL that was killed recovers, by itself, and is stopped in order.
    Settle,
    /// What is undone is saved.
    Save,
    /// What is lost is read out of the saved WAL.
    TellLoss,
    /// The new primary writes a checkpoint, which a rewind needs.
    Checkpoint,
    Rewind,
    BaseBackup,
    /// The data goes back to its place, with the settings of a standby.
    PutBack,
    /// PostgreSQL starts, and begins to stream.
    Start,
}

/// How far a step is that copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress {
    pub step: Step,
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub bytes_per_s: u64,
    /// Seconds until its end, once a speed is known.
    pub left_s: Option<u64>,
}

impl Progress {
    pub fn percent(&self) -> u64 {
        self.done_bytes.saturating_mul(100) / self.total_bytes.max(1)
    }
}

/// How the data becomes that of a standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Method {
    /// It is one already, and streams.
    Nothing,
    /// It has nothing that the primary lacks: it only has to be pointed there.
    Follow,
    Rewind,
    /// Everything is copied anew, beside the old data.
    BaseBackup,
}

/// What would be done.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plan {
    pub method: Method,
    pub why: String,
    pub primary: String,
    /// The new primary's timeline.
    pub timeline: u32,
    /// What would be lost, or is already: only this member has it.
    pub loss: Option<Loss>,
    /// At most about so much is copied.
    pub copy_bytes: u64,
    /// About so long that takes, as fast as the primary answers now.
    pub copy_s: Option<u64>,
}

/// How a run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outcome {
    pub member: String,
    pub primary: Option<String>,
    /// Whether it was seen streaming from the primary.
    pub streams: bool,
    pub timeline: Option<u32>,
    pub method: Option<Method>,
    pub loss: Option<Loss>,
    /// Where what is left of the old data lies.
    pub kept: Option<String>,
    /// The commands that open the old data, if all of it was kept.
    pub open_by: Option<String>,
    /// Why it did not get to its end.
    pub why: Option<String>,
    /// The command's exit code.
    pub exit: u8,
}

/// What the old primary had, and the new one lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Loss {
    /// Where the histories part.
    pub from: String,
    pub to: String,
    pub bytes: u64,
    /// Committed ones that wrote something.
    pub transactions: u64,
    pub first_commit: Option<String>,
    pub last_commit: Option<String>,
    pub tables: Vec<Table>,
    /// The first WAL file that is not there any more: what it held and what follows it on its timeline is not counted.
    #[serde(default)]
    pub missing: Option<String>,
    /// So many more tables lost rows than are named here; `lost.json` names all.
    #[serde(default)]
    pub tables_left_out: u64,
}

/// The rows of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Table {
    pub database: String,
    /// With its schema; the number of its file if nobody knows its name any more.
    pub name: String,
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

impl Report {
    /// Whether it is the end of a run that found the data on the primary's history, and streaming.
    pub const fn made_whole(&self) -> bool {
        matches!(&self.news, News::Result(outcome) if outcome.streams)
    }

    /// Returns a report within bounds; it holds no line breaks.
    pub fn new(run: RunId, mut news: News) -> Self {
        let (mut names, mut texts, mut loss) = (Vec::new(), Vec::new(), None);
        match &mut news {
            News::Busy(_) | News::Step(_) | News::Progress(_) => {}
            News::Note(note) => texts.push(note),
            News::Plan(plan) => {
                names.push(&mut plan.primary);
                texts.push(&mut plan.why);
                loss = plan.loss.as_mut();
            }
            News::Result(end) => {
                names.extend(end.primary.iter_mut().chain([&mut end.member]));
                texts.extend([&mut end.kept, &mut end.open_by, &mut end.why].into_iter().flatten());
                loss = end.loss.as_mut();
            }
        }
        if let Some(loss) = loss {
            loss.tables_left_out += loss.tables.len().saturating_sub(TABLES_TOLD_MAX) as u64;
            loss.tables.truncate(TABLES_TOLD_MAX);
            names.extend([&mut loss.from, &mut loss.to]);
            names.extend(
                [&mut loss.first_commit, &mut loss.last_commit, &mut loss.missing].into_iter().flatten(),
            );
            names.extend(loss.tables.iter_mut().flat_map(|table| [&mut table.database, &mut table.name]));
        }
        names.into_iter().for_each(|name| *name = bounded_to(name, NAME_BYTES_MAX));
        texts.into_iter().for_each(|text| *text = bounded_to(text, TEXT_BYTES_MAX));
        Self { run, news }
    }
}
