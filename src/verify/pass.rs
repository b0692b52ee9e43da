//! Walks through the files of both members in steps. A pass can be stored, and continued with another primary.

use crate::commit_log::PAGES_PER_SEGMENT;
use crate::comparison::{Comparison, Examined, Primary};
use crate::files::{Extent, FileId, Kind, Listed, PAGE_BYTES};
use crate::instance::{FILES_MAX, LISTED_MAX, PAGES_MAX, Question, Stated};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Where two files differ in length, this many pages at each end of the surplus show whether it holds anything.
const SAMPLED_PAGES: u32 = 8;
/// A pass that has to postpone more extents than this cannot become complete.
const POSTPONED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// The existence and the length of all files, and the commit log.
    Files,
    /// The pages of the standby's files that have changed since this time, in seconds since 1970.
    ChangedSince(i64),
    All,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    scope: Scope,
    /// When the pass began, in seconds since 1970.
    pub began_at: i64,
    /// The last page that was examined.
    last: Option<(FileId, u32)>,
    is_at_end: bool,
    postponed: Vec<Extent>,
    why_postponed: Option<String>,
    has_gaps: bool,
    /// Whether the scope has left out a page.
    pub is_partial: bool,
    pub done_bytes: u64,
    /// An estimate, which is known after the first step.
    pub total_bytes: u64,
    #[serde(skip)]
    window: Option<Window>,
}

/// The extents that remain of one listing.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Window {
    extents: VecDeque<Extent>,
    /// The last file that the listing covers, or `None` if it reaches the end.
    last: Option<FileId>,
}

impl Scope {
    fn includes(self, own: Option<&Listed>) -> bool {
        match self {
            Self::Files => false,
            Self::ChangedSince(time) => own.is_none_or(|it| it.changed_at >= time),
            Self::All => true,
        }
    }
}

impl Pass {
    pub const fn new(scope: Scope, now: i64) -> Self {
        Self {
            scope,
            began_at: now,
            last: None,
            is_at_end: false,
            postponed: Vec::new(),
            why_postponed: None,
            has_gaps: false,
            is_partial: false,
            done_bytes: 0,
            total_bytes: 0,
            window: None,
        }
    }

    pub const fn scope(&self) -> Scope {
        self.scope
    }

    pub const fn is_complete(&self) -> bool {
        self.is_at_end && self.postponed.is_empty() && !self.has_gaps
    }

    /// Returns why the pass is not complete, if it has reached the end.
    pub fn obstacle(&self) -> Option<&str> {
        self.why_postponed.as_deref().filter(|_| self.is_at_end && !self.is_complete())
    }

    /// Returns the part of the pass that is stored.
    #[must_use]
    pub fn stored(&self) -> Self {
        Self {
            postponed: self.postponed.clone(),
            why_postponed: self.why_postponed.clone(),
            window: None,
            ..*self
        }
    }

    /// Returns `total_bytes`, after counting them if that is still to be done.
    pub async fn measure<P>(&mut self, comparison: &Comparison<P>) -> anyhow::Result<u64> {
        let scope = self.scope;
        if self.total_bytes == 0 && scope != Scope::Files {
            self.total_bytes =
                PAGE_BYTES * comparison.local.count(move |file| scope.includes(Some(file))).await?;
        }
        Ok(self.total_bytes)
    }

    /// Examines about `bytes_max` of the next pages. After an error, the next step repeats them.
    pub async fn step<P: Primary>(
        &mut self,
        comparison: &Comparison<P>,
        bytes_max: u64,
    ) -> anyhow::Result<Examined> {
        if self.is_at_end {
            let mut rest = self.postponed.iter().copied().collect();
            let examined = comparison.examine(&Extent::take(&mut rest, PAGES_MAX, FILES_MAX)).await?;
            self.postponed = rest.into();
            self.postpone(&examined);
            return Ok(examined);
        }
        self.measure(comparison).await?;
        let mut window = match self.window.take() {
            Some(window) => window,
            None => self.list(comparison).await?,
        };
        let pages_max = (bytes_max / PAGE_BYTES).clamp(1, PAGES_MAX.into()) as u32;
        let extents = Extent::take(&mut window.extents, pages_max, FILES_MAX);
        let examined = comparison.examine(&extents).await?;
        self.postpone(&examined);
        self.done_bytes += PAGE_BYTES * extents.iter().map(|it| u64::from(it.pages)).sum::<u64>();
        self.total_bytes = self.total_bytes.max(self.done_bytes);
        match extents.last().filter(|_| !window.extents.is_empty()) {
            Some(last) => (self.last, self.window) = (Some((last.file, last.end() - 1)), Some(window)),
            None => {
                (self.last, self.is_at_end) =
                    (window.last.map(|file| (file, u32::MAX)), window.last.is_none())
            }
        }
        Ok(examined)
    }

    fn postpone(&mut self, examined: &Examined) {
        self.postponed.extend(&examined.postponed);
        self.has_gaps |= self.postponed.len() > POSTPONED_MAX;
        self.postponed.truncate(POSTPONED_MAX);
        self.why_postponed = examined.why_postponed.clone().or(self.why_postponed.take());
    }

    /// Lists the next files on both sides.
    async fn list<P: Primary>(&mut self, comparison: &Comparison<P>) -> anyhow::Result<Window> {
        let from = self.last.map(|(file, _)| file);
        let (state, theirs): Stated<Vec<Listed>> = comparison.ask(&Question::Files { from }).await?;
        let state = comparison.catch_up(&state, state.position).await?;
        let end_of = |listed: &[Listed]| listed.get(LISTED_MAX - 1).map(|it| it.file);
        let own = comparison.local.files(&state, from, end_of(&theirs)).await?;
        let last = end_of(&own).or(end_of(&theirs));
        let mut pairs: BTreeMap<FileId, [Option<Listed>; 2]> = BTreeMap::new();
        for (side, listed) in [own, theirs].into_iter().enumerate() {
            for file in listed.into_iter().filter(|it| last.is_none_or(|last| it.file <= last)) {
                pairs.entry(file.file).or_default()[side] = Some(file);
            }
        }
        let mut extents = VecDeque::new();
        for (file, [own, theirs]) in pairs {
            let lengths = [own, theirs].map(|listed| listed.map(|it| it.pages));
            let (shorter, longer) =
                (lengths[0].min(lengths[1]).unwrap_or(0), lengths[0].max(lengths[1]).unwrap_or(0).max(1));
            let done =
                self.last.filter(|(last, _)| *last == file).map_or(0, |(_, page)| page.saturating_add(1));
            let mut add = |first: u32, end: u32| {
                let first = first.max(done);
                extents.extend((first < end).then(|| Extent { file, first, pages: end - first }));
            };
            match file.kind {
                Kind::CommitLog => add(0, longer.min(PAGES_PER_SEGMENT)),
                Kind::Version | Kind::Map => add(0, 1),
                _ if self.scope.includes(own.as_ref()) => add(0, longer),
                _ => {
                    self.is_partial = true;
                    if lengths[0] != lengths[1] {
                        let middle = longer.min(shorter + SAMPLED_PAGES);
                        add(shorter, middle);
                        add(middle.max(longer.saturating_sub(SAMPLED_PAGES)), longer);
                    }
                }
            }
        }
        Ok(Window { extents, last })
    }
}
