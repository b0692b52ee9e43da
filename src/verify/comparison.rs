//! Decides whether pages differ, while both servers keep writing.
//!
//! The files of a server have every change before the redo point of its last checkpoint. A page that no record since the earlier of the
//! two redo points changes must therefore be equal in both files. Any other page may be newer in memory, or torn, and is left to the next
//! comparison. With `full_page_writes`, the standby gets a complete image of it anyway.
//!
//! The page's LSN settles nearly all cases cheaply. A difference is reported only if it outlasts all of these steps:
//!
//! 1. The primary's catalogs show that the file is in use.
//! 2. The primary's page is read, the standby replays everything before that moment, its page is read, and the primary's page is read
//!    again. This rules out replay lag, and files that grow or shrink.
//! 3. No record in the WAL since the redo point changes the page.
//! 4. The file is still in use, and no transaction is about to remove or truncate it.

use crate::catalog::{Owner, Usage};
use crate::commit_log::XidRange;
use crate::difference::{Difference, Problem};
use crate::files::{Extent, FileId, Kind};
use crate::instance::{Encoded, FILES_MAX, Instance, Origin, PAGES_MAX, Question, Stated};
use crate::page::{Content, Flaw, PageDigest};
use crate::reader::Reading;
use crate::server::ServerState;
use anyhow::{Context as _, ensure};
use pgfo_system::wait::Wait;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby whose replay does not advance for this long cannot be compared at present.
const REPLAY_IDLE_MAX: Duration = Duration::from_secs(5);
const REPLAY_POLL: Duration = Duration::from_millis(20);

/// The way to the primary's [`Instance::answer`].
pub trait Primary {
    fn name(&self) -> &str;

    fn ask(&self, question: Encoded) -> impl Future<Output = anyhow::Result<Encoded>>;
}

/// A reason against a comparison that no repetition removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Impossible {
    #[error("the standby delays its replay with recovery_min_apply_delay")]
    Delayed,
    #[error("PostgreSQL was built with an unusual block size or segment size")]
    UnusualPages,
    #[error("the primary's release of pgfo cannot compare data")]
    Unsupported,
}

/// The result for some extents.
#[derive(Debug, Default)]
pub struct Examined {
    /// The extents for which this result is final.
    pub extents: Vec<Extent>,
    pub differences: Vec<Difference>,
    /// The pages that the WAL has changed since the checkpoint, and that the files did not have in the same version.
    pub changing_pages: u64,
    /// The extents that have to be examined again, and the reason for one of them.
    pub(crate) postponed: Vec<Extent>,
    pub why_postponed: Option<String>,
}

/// A page that is not known to be equal.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    file: FileId,
    page: u32,
    own: PageDigest,
    theirs: PageDigest,
}

/// The suspects of one reading of both sides, with the states before it.
struct Round {
    suspects: Vec<Suspect>,
    own: ServerState,
    theirs: ServerState,
}

/// Compares the local standby with its primary.
pub struct Comparison<P> {
    pub member: String,
    pub local: Instance,
    pub primary: P,
    pub reading: Reading,
}

impl<P: Primary> Comparison<P> {
    pub(crate) async fn ask<T: DeserializeOwned>(&self, question: &Question) -> anyhow::Result<Stated<T>> {
        let (state, reply): Stated<T> = self.primary.ask(Encoded::of(question)?).await?.decode()?;
        ensure!(!state.is_standby, "{} is no longer the primary", self.primary.name());
        Ok((state, reply))
    }

    /// Returns the last rewind or base backup of the primary's data.
    pub async fn primary_origin(&self) -> anyhow::Result<Option<Origin>> {
        Ok(self.ask(&Question::Origin).await?.1)
    }

    /// Waits until the standby has replayed the primary's history up to `position`, and returns its state.
    pub(crate) async fn catch_up(&self, theirs: &ServerState, position: u64) -> anyhow::Result<ServerState> {
        let mut wait = Wait::while_progressing(REPLAY_IDLE_MAX, REPLAY_POLL);
        loop {
            let own = self.local.state().await?;
            ensure!(!own.is_delayed, Impossible::Delayed);
            ensure!(own.has_usual_pages, Impossible::UnusualPages);
            ensure!(
                own.is_standby && own.system_id == theirs.system_id,
                "PostgreSQL is no standby of {}",
                self.primary.name()
            );
            if own.position >= position && own.timeline == theirs.timeline {
                return Ok(own);
            }
            wait.note_work(Some(own.position.min(position)));
            let why = if own.timeline == theirs.timeline {
                "replay does not advance"
            } else {
                "the standby does not stream"
            };
            wait.pause_async().await.ok().context(why)?;
        }
    }

    /// Compares any number of extents, which are in ascending order.
    pub async fn examine(&self, extents: &[Extent]) -> anyhow::Result<Examined> {
        let (mut examined, mut rest) = (Examined::default(), extents.iter().copied().collect());
        loop {
            let batch = Extent::take(&mut rest, PAGES_MAX, FILES_MAX);
            if batch.is_empty() {
                return Ok(examined);
            }
            let postponed_before = examined.postponed.len();
            self.examine_batch(&batch, &mut examined).await?;
            let postponed = &examined.postponed[postponed_before..];
            examined
                .extents
                .extend(batch.into_iter().filter(|it| !postponed.iter().any(|other| other.overlaps(it))));
        }
    }

    async fn examine_batch(&self, extents: &[Extent], examined: &mut Examined) -> anyhow::Result<()> {
        let own = self.local.state().await?;
        // This range may be too wide for the primary, which only causes a second reading.
        let xids = XidRange::settled_on_both(&own, &own);
        let (own_pages, theirs) = tokio::try_join!(
            self.local.pages(&own, extents.to_vec(), xids, self.reading),
            self.their_pages(extents, xids)
        )?;
        let mut suspects = self.sift(extents, (own, own_pages), theirs, examined).await?.suspects;
        if !suspects.is_empty() {
            suspects = self.read_in_turn(&suspects, examined).await?.suspects;
        }
        let suspects: Vec<_> =
            self.in_use(suspects, examined).await?.into_iter().map(|(suspect, _)| suspect).collect();
        if suspects.is_empty() {
            return Ok(());
        }
        let round = self.read_in_turn(&suspects, examined).await?;
        let suspects = self.unchanged_in_wal(&round, examined).await?;
        for (suspect, owner) in self.in_use(suspects, examined).await? {
            if owner.is_locked && suspect.concerns_file() {
                postpone(
                    examined,
                    &suspect,
                    "a transaction holds an exclusive lock on a relation whose files differ",
                );
            } else {
                examined.differences.push(self.describe(&round.own, &suspect, owner));
            }
        }
        Ok(())
    }

    /// Returns the primary's digests, and its position after it has read them.
    async fn their_pages(
        &self,
        extents: &[Extent],
        xids: XidRange,
    ) -> anyhow::Result<Stated<(Vec<PageDigest>, u64)>> {
        let reply: Stated<(Vec<_>, _)> =
            self.ask(&Question::Pages { extents: extents.to_vec(), xids, reading: self.reading }).await?;
        ensure!(
            reply.1.0.len() == extents.iter().map(|it| it.pages as usize).sum::<usize>(),
            "the primary's reply is incomplete"
        );
        Ok(reply)
    }

    /// Returns the pages that differ, unless their LSNs show a change that one side has not written yet.
    async fn sift(
        &self,
        extents: &[Extent],
        (own, own_pages): Stated<Vec<PageDigest>>,
        (theirs, (their_pages, position)): Stated<(Vec<PageDigest>, u64)>,
        examined: &mut Examined,
    ) -> anyhow::Result<Round> {
        let pairs = extents.iter().flat_map(Extent::each_page).zip(own_pages.into_iter().zip(their_pages));
        let mut suspects: Vec<_> = pairs
            .map(|((file, page), (own, theirs))| Suspect { file, page, own, theirs })
            .filter(Suspect::differs)
            .collect();
        let differing = suspects.len();
        suspects.retain(|it| it.is_cut_off() || it.theirs.lsn <= own.redo || it.theirs.lsn > position);
        // The standby's LSN may come from a discarded timeline, so it counts only if the primary has a record for this page there.
        let is_newer = |it: &Suspect| it.own.lsn > it.theirs.lsn.max(theirs.redo);
        let pages: Vec<_> =
            suspects.iter().filter(|it| is_newer(it)).map(|it| (it.file, it.page, it.own.lsn)).collect();
        if !pages.is_empty() {
            let mut is_logged = self.ask::<Vec<bool>>(&Question::Records { pages }).await?.1.into_iter();
            suspects.retain(|it| !is_newer(it) || is_logged.next() != Some(true));
        }
        examined.changing_pages += (differing - suspects.len()) as u64;
        Ok(Round { suspects, own, theirs })
    }

    /// Step 2.
    async fn read_in_turn(&self, suspects: &[Suspect], examined: &mut Examined) -> anyhow::Result<Round> {
        let extents = Extent::covering(suspects.iter().map(|it| (it.file, it.page)));
        let (theirs, ()) = self.ask(&Question::State).await?;
        let own = self.catch_up(&theirs, theirs.position).await?;
        let xids = XidRange::settled_on_both(&own, &theirs);
        let first = self.their_pages(&extents, xids).await?;
        let own = self.catch_up(&first.0, first.1.1).await?;
        let own_pages = self.local.pages(&own, extents.clone(), xids, self.reading).await?;
        let (last, (again, _)) = self.their_pages(&extents, xids).await?;
        ensure!(last.timeline == theirs.timeline, "the primary has changed its timeline");
        let again: BTreeMap<_, _> = extents.iter().flat_map(Extent::each_page).zip(again).collect();
        let mut round = self.sift(&extents, (own, own_pages), first, examined).await?;
        for unsteady in round.suspects.extract_if(.., |it| {
            again.get(&(it.file, it.page)) != Some(&it.theirs)
                || it.file.kind == Kind::CommitLog && last.oldest_xid != xids.from
        }) {
            postpone(examined, &unsteady, "a page changes too often");
        }
        Ok(round)
    }

    /// Step 3. Each member has the WAL since its own redo point.
    async fn unchanged_in_wal(&self, round: &Round, examined: &mut Examined) -> anyhow::Result<Vec<Suspect>> {
        let may_be_changed = |it: &Suspect| it.file.is_relation() && !it.is_cut_off();
        let mut suspects = round.suspects.clone();
        let pages: Vec<_> =
            suspects.iter().filter(|it| may_be_changed(it)).map(|it| (it.file, it.page)).collect();
        if pages.is_empty() {
            return Ok(suspects);
        }
        let own = self.catch_up(&round.theirs, 0).await?;
        let (from, until) = (round.own.redo.min(round.theirs.redo), own.position);
        let is_changed = match from == round.own.redo {
            true => self.local.changes(&own, pages, from, until).await?,
            false => self.ask(&Question::Changes { pages, from, until }).await?.1,
        };
        let mut is_changed = is_changed.into_iter();
        suspects.retain(|it| !may_be_changed(it) || is_changed.next() == Some(false));
        examined.changing_pages += (round.suspects.len() - suspects.len()) as u64;
        Ok(suspects)
    }

    /// Steps 1 and 4.
    async fn in_use(
        &self,
        suspects: Vec<Suspect>,
        examined: &mut Examined,
    ) -> anyhow::Result<Vec<(Suspect, Owner)>> {
        let by_file = || suspects.chunk_by(|a, b| a.file == b.file);
        let mut used = Vec::new();
        if suspects.is_empty() {
            return Ok(used);
        }
        let files = by_file().map(|pages| pages[0].file).collect();
        let (_, usage): Stated<Vec<Usage>> = self.ask(&Question::Usage { files }).await?;
        for (pages, usage) in by_file().zip(usage) {
            match usage {
                Usage::Unused => {}
                Usage::Unknown(why) => pages.iter().for_each(|it| postpone(examined, it, &why)),
                Usage::Used(owner) => used
                    .extend(pages.iter().filter(|it| it.counts_for(&owner)).map(|it| (*it, owner.clone()))),
            }
        }
        Ok(used)
    }

    fn describe(&self, state: &ServerState, suspect: &Suspect, owner: Owner) -> Difference {
        let Suspect { file, page, own, theirs } = *suspect;
        let (standby, primary) = (self.member.clone(), self.primary.name().to_owned());
        let of_flaw = |flaw| match flaw {
            Flaw::Unreadable => Problem::Unreadable,
            Flaw::Header => Problem::InvalidHeader,
            Flaw::Checksum => Problem::Checksum,
            Flaw::HintBit => Problem::HintBit,
            Flaw::Visibility => Problem::VisibilityMap,
        };
        let missing =
            if file.kind == Kind::Version { Problem::DatabaseMissing } else { Problem::FileMissing };
        let (problem, wrong) = match (own.flaw, theirs.flaw, own.content, theirs.content) {
            (.., Content::NoFile, _) => (missing, Some(&standby)),
            (.., Content::NoFile) => (missing, Some(&primary)),
            // A flaw that both have makes the standby no worse a successor.
            (_, Some(flaw), ..) => (of_flaw(flaw), Some(&primary)),
            (Some(flaw), ..) => (of_flaw(flaw), Some(&standby)),
            (.., Content::Absent, _) => (Problem::BlocksMissing, None),
            (.., Content::Absent) => (Problem::BlocksExtra, None),
            _ => (Problem::Contents, None),
        };
        Difference {
            wrong: wrong.cloned(),
            problem,
            database: owner.database,
            relation: owner.relation,
            path: self.local.data_files(state).relative_path(file).display().to_string(),
            first_block: file.block(page),
            last_block: file.block(page),
            extent: Extent { file, first: page, pages: 1 },
            standby,
            primary,
        }
    }
}

impl Suspect {
    fn differs(&self) -> bool {
        let content =
            |page: PageDigest| if page.content == Content::Absent { Content::Empty } else { page.content };
        content(self.own) != content(self.theirs) || self.own.flaw.or(self.theirs.flaw).is_some()
    }

    /// Replay creates and extends files at once, so no buffer can explain a page that the standby's file lacks.
    fn is_cut_off(&self) -> bool {
        matches!(self.own.content, Content::NoFile | Content::Absent)
            || self.theirs.content == Content::NoFile
    }

    /// Returns whether the removal, truncation or replacement of the file could explain the difference.
    fn concerns_file(&self) -> bool {
        self.is_cut_off() || self.theirs.content == Content::Absent || !self.file.is_relation()
    }

    fn counts_for(&self, owner: &Owner) -> bool {
        if self.file.is_relation() && owner.relation.is_none() {
            // Without the catalog, only contents on the primary show that the file is in use.
            return matches!(self.theirs.content, Content::Digest(_));
        }
        let is_damage =
            |page: PageDigest| matches!(page.flaw, Some(Flaw::Unreadable | Flaw::Header | Flaw::Checksum));
        let has_other_version = self.own.lsn != self.theirs.lsn && self.own.content != self.theirs.content;
        !owner.is_of_extension
            || self.is_cut_off()
            || has_other_version
            || is_damage(self.own)
            || is_damage(self.theirs)
    }
}

fn postpone(examined: &mut Examined, suspect: &Suspect, why: &str) {
    match examined.postponed.last_mut() {
        Some(last) if last.file == suspect.file && last.first <= suspect.page => {
            last.pages = last.pages.max(suspect.page + 1 - last.first)
        }
        _ => examined.postponed.push(Extent { file: suspect.file, first: suspect.page, pages: 1 }),
    }
    examined.why_postponed.get_or_insert_with(|| why.to_owned());
}
