//! Performs the orders for the WAL store. WAL is confirmed only after it is flushed, and only within [`StoreTask::receive`], so
//! dropping that future ends all confirmations (E2).

mod continuity;
mod follow;
mod recover;

use super::backlog::Backlog;
use super::findings::finding;
use super::needs::Needs;
use super::shared::SharedFiles;
use crate::settings::{connector, length};
use pgfo_actors::{Observer, WalRate};
use pgfo_config::{ByteCount, Config};
use pgfo_core::{Ancestry, MemberView, Trust, WalStoreOrder, term_of_store};
use pgfo_events::{
    Announcement, Lsn, Observation, Position, SyncObservation, Term, Timeline, WalStoreReport,
};
use pgfo_postgres::{
    Histories, LinkError, ProbeOutcome, Refused, Removal, ReplicationLink, SetAside, TimelineSpan, WalFiles,
    WalLayout, refused_replication,
};
use pgfo_system::finding::{Finding, Findings};
use slog::{Logger, info, warn};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The wait before the first repeated connection attempt. It doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// The timeout for a login, and for each command before the stream.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which progress is recorded and old WAL is removed.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A store with room for fewer segments would be full whenever a standby is still in the previous segment.
const SEGMENTS_MIN: u64 = 4;
/// A member can report only a limited number of findings.
const SET_ASIDE_SHOWN_MAX: usize = 8;
const REMOVED: &str = "the primary no longer has the WAL at which the store ends";

/// What the store needs from the daemon.
pub(crate) struct StoreParts {
    pub(crate) files: SharedFiles,
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) observer: Observer,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
}

/// Why the store takes no more WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Failure {
    SizeLimit,
    Disk(String),
    /// The primary has no intact copy of the WAL that the store needs next, and no standby has the WAL that the store has.
    Stranded(String),
    /// This many bytes must be set aside, and the WAL that was set aside earlier leaves no room for them.
    SetAsideLimit(u64),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Disk(error.to_string())
    }
}

/// Why a connection ended.
enum Interruption {
    Link(LinkError),
    /// The server is not the announced primary, or not yet.
    OtherServer,
    /// The server has sent all WAL of an earlier timeline.
    TimelineEnded,
    /// The stream became invalid after valid records, and the next one may be intact.
    Garbled,
    /// The primary no longer has the WAL at which the store ends.
    Removed,
    /// The primary's WAL cannot be stored, for this reason. The store has nothing that the primary lacks.
    Invalid(String),
    Fails(Failure),
}

impl From<LinkError> for Interruption {
    fn from(error: LinkError) -> Self {
        if error.is_missing_file() { Self::Removed } else { Self::Link(error) }
    }
}

impl From<io::Error> for Interruption {
    fn from(error: io::Error) -> Self {
        Self::Fails(error.into())
    }
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Self::Fails(failure)
    }
}

/// The task that owns the store.
pub(crate) struct StoreTask {
    parts: StoreParts,
    needs: Needs,
    is_loaded: bool,
    /// The newest term that the event log knew at the start, until the store has been loaded.
    recovered_term: Option<Term>,
    /// Whether the store may begin after the end of every standby's WAL.
    has_gap: bool,
    layout: Option<WalLayout>,
    range: Option<(Lsn, Position)>,
    /// The end of the primary's WAL when the last connection was opened.
    primary_end: Lsn,
    set_aside: Vec<SetAside>,
    failure: Option<Failure>,
    /// Why the primary refuses the connection.
    refusal: Option<Finding>,
    reported: Option<Arc<WalStoreReport>>,
    rate: WalRate,
    backlog: Backlog,
}

impl StoreTask {
    pub(crate) fn new(parts: StoreParts, recovered_term: Term) -> Self {
        Self {
            parts,
            needs: Needs::default(),
            recovered_term: Some(recovered_term),
            is_loaded: false,
            has_gap: false,
            layout: None,
            range: None,
            primary_end: Lsn(0),
            set_aside: Vec::new(),
            failure: None,
            refusal: None,
            reported: None,
            rate: WalRate::default(),
            backlog: Backlog::default(),
        }
    }

    pub(crate) async fn run(mut self, mut orders: mpsc::UnboundedReceiver<WalStoreOrder>) {
        let mut next = self.rest(&mut orders, None, false).await;
        while let Some(order) = next {
            next = match order {
                WalStoreOrder::Receive(winner) => tokio::select! {
                    biased;
                    order = next_change(&mut orders, winner) => order,
                    never = self.receive(winner) => match never {},
                },
                WalStoreOrder::Stop { term } => {
                    // A stop is always reported.
                    self.reported = None;
                    self.rest(&mut orders, Some(term), false).await
                }
                WalStoreOrder::Discard => {
                    self.refusal = None;
                    self.rest(&mut orders, None, true).await
                }
            };
        }
        // The daemon is shutting down.
        std::future::pending().await
    }

    /// Runs `work` on the files, and notes what they contain afterwards.
    async fn change<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut WalFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let noted = move |files: &mut WalFiles| Ok((work(files), files.layout().cloned(), files.range()));
        let (result, layout, range) = self.parts.files.with(noted).await?;
        (self.layout, self.range) = (layout, range);
        result
    }

    /// Loads the store, unless it is loaded and its files are still there. Returns whether it was left as it is.
    async fn verify(&mut self) -> bool {
        let (is_loaded, recovered) = (self.is_loaded, self.recovered_term);
        let load = move |files: &mut WalFiles| {
            let loaded = if is_loaded && files.is_intact() { None } else { Some(files.load()?) };
            let term = recovered.map(|recovered| term_of_store(files.term(), recovered));
            if let Some(term) = term.filter(|term| *term != files.term()) {
                files.note_term(term)?;
            }
            Ok((loaded, files.wal_set_aside()))
        };
        let loaded = self.change(load).await;
        self.is_loaded = loaded.is_ok();
        self.recovered_term.take_if(|_| loaded.is_ok());
        if let Ok((Some(damage), _)) = &loaded
            && let Some(why) = damage.as_deref().or(is_loaded.then_some("some of its files were removed"))
        {
            warn!(self.parts.logger, "the WAL store has lost WAL"; "why" => why);
        }
        match loaded {
            Ok((loaded, Ok(set_aside))) => {
                self.set_aside = set_aside;
                loaded.is_none()
            }
            Err(why) | Ok((_, Err(why))) => {
                self.fail(why.into());
                false
            }
        }
    }

    fn fail(&mut self, failure: Failure) {
        if self.failure.replace(failure.clone()).is_none() {
            warn!(self.parts.logger, "the WAL store no longer counts as a copy"; "why" => self.describe(&failure).0);
        }
    }

    async fn receive(&mut self, winner: Announcement) -> Infallible {
        // Another primary may have the WAL that the previous one lacked.
        self.failure.take_if(|failure| matches!(failure, Failure::Stranded(_) | Failure::SetAsideLimit(_)));
        (self.refusal, self.reported) = (None, None);
        // The core must not use a position from before this order.
        self.report(None).await;
        // `gap` is the primary's position when the store last started over, until the store has passed that position.
        let (mut wait, mut begins_at_end, mut gap) = (RETRY_MIN, false, None);
        loop {
            self.recover(&winner).await;
            let before = self.range;
            let Err(interruption) = self.stream(&winner, begins_at_end).await;
            if self.range > before && self.range.map(|(_, end)| end.lsn) > gap {
                (wait, begins_at_end, gap) = (RETRY_MIN, false, None);
            }
            let mut starts_over = None;
            match interruption {
                Interruption::TimelineEnded => continue,
                Interruption::Fails(failure) => self.fail(failure),
                Interruption::Removed => starts_over = Some(REMOVED.to_owned()),
                Interruption::Invalid(why) => starts_over = Some(why),
                Interruption::Link(error) => self.note_refusal(&winner, &error),
                Interruption::OtherServer | Interruption::Garbled => {}
            }
            if let Some(why) = starts_over.take_if(|_| self.is_only_source(&winner)) {
                self.fail(Failure::Stranded(why));
            }
            if let Some(why) = starts_over {
                // The first new beginning is where the standbys are, and the second is where the primary is.
                begins_at_end |= self.range.is_none() || gap.is_some();
                if gap.replace(self.primary_end).is_none() {
                    warn!(self.parts.logger, "the WAL store starts over"; "why" => why);
                }
                let until = self.needs.furthest(winner.primary).unwrap_or_default();
                if let Err(why) =
                    self.change(move |files| Removal::prove(files, until)?.start_over(Lsn(0))).await
                {
                    self.fail(why.into());
                }
            }
            self.report(None).await;
            self.publish_findings(Some(&winner));
            sleep(wait).await;
            // Commits may wait for this store when a restarted primary is back, so the pause stays a small part of the outage.
            wait = (wait + wait / 16).min(RETRY_MAX);
        }
    }

    /// Returns whether no standby is known to have the stored WAL. If the store started over, it could confirm nothing until
    /// a standby has passed that WAL, so it loses nothing by keeping it.
    fn is_only_source(&self, winner: &Announcement) -> bool {
        self.range.is_some_and(|(_, end)| !self.needs.is_reached(winner.primary, end.lsn))
    }

    async fn stream(
        &mut self,
        winner: &Announcement,
        begins_at_end: bool,
    ) -> Result<Infallible, Interruption> {
        let binds = |this: &Self| {
            this.connector(winner).is_ok_and(|it| it.conninfo().get("channel_binding") == Some("require"))
        };
        let is_bound = binds(self);
        let (mut link, layout, flushed) = self.connect(winner).await?;
        self.primary_end = flushed;
        let resumed_at = self.prepare(winner, &layout, flushed, begins_at_end).await?;
        let mut at = resumed_at;
        let mut first = self.start(&mut link, &layout, at).await?;
        let is_compared = first.is_some();
        let mut begin;
        (begin, self.has_gap) =
            self.parts.files.with(|files| Ok((files.bounds().0, files.has_gap()?))).await?;
        self.reply(&mut link, winner, begin, at).await?;
        self.refusal = None;
        info!(self.parts.logger, "the WAL store receives WAL"; "timeline" => winner.lineage.timeline.0, "from" => %at);
        let mut upkeep_at = Instant::now() + self.upkeep_interval();
        loop {
            let received = match first.take() {
                Some(batch) => Ok(Ok(batch)),
                None => timeout_at(upkeep_at, link.receive(at)).await,
            };
            if let Ok(batch) = received {
                let batch = batch?;
                let (ends, is_empty) = (Lsn(at.0 + batch.bytes.len() as u64), batch.bytes.is_empty());
                let needs_file = layout.segment_start(ends.0) != layout.segment_start(at.0);
                if needs_file || ends.bytes_since(begin) > self.size_max() {
                    begin = self.prune(winner, ends).await?.0;
                    if ends.bytes_since(begin) > self.size_max() {
                        return Err(Interruption::Fails(Failure::SizeLimit));
                    }
                }
                if !is_empty {
                    self.append(batch.bytes, resumed_at, is_compared).await?;
                    at = ends;
                }
                if batch.wants_reply || !is_empty {
                    self.reply(&mut link, winner, begin, at).await?;
                }
                if batch.ends_timeline {
                    return Err(Interruption::TimelineEnded);
                }
            }
            if Instant::now() >= upkeep_at {
                // A stream that began before the primary had TLS must not last.
                if !self.verify().await || !is_bound && binds(self) {
                    return Err(Interruption::OtherServer);
                }
                begin = self.prune(winner, at).await?.0;
                // A winner that is elected again continues on the same connection.
                let newest = self.parts.view.borrow().announced().copied();
                let term = newest.filter(|it| it.lineage == winner.lineage).unwrap_or(*winner).term;
                // A quiet primary may not need more space for a long time, but a failover needs a new segment at once.
                self.parts
                    .files
                    .with(move |files| files.require_space(1).and_then(|()| files.note_term(term)))
                    .await?;
                // Only sending reveals a connection that the primary has closed during a partition.
                self.reply(&mut link, winner, begin, at).await?;
                self.report(None).await;
                self.publish_findings(Some(winner));
                upkeep_at = Instant::now() + self.upkeep_interval();
            }
        }
    }

    /// Confirms the WAL before `end`, unless no standby could catch up from a store that begins at `begin`. A confirmation would
    /// then release commits that only the primary can provide.
    async fn reply(
        &mut self,
        link: &mut ReplicationLink,
        winner: &Announcement,
        begin: Lsn,
        end: Lsn,
    ) -> Result<(), Interruption> {
        let has_gap = match self.has_gap {
            true => !self.needs.is_reached(winner.primary, begin),
            false => self.needs.all_lack(winner.primary, begin),
        };
        if has_gap != self.has_gap {
            self.change(if has_gap { WalFiles::open_gap } else { WalFiles::close_gap }).await?;
            self.has_gap = has_gap;
        }
        Ok(if self.has_gap { link.report_unconfirmed(end).await } else { link.confirm(end).await }?)
    }

    /// Connects to the winner, and returns the description and the end of its WAL.
    async fn connect(
        &self,
        winner: &Announcement,
    ) -> Result<(ReplicationLink, WalLayout, Lsn), Interruption> {
        let (name, deadline) = (self.parts.config.borrow().node.name.clone(), Instant::now() + REPLY_TIMEOUT);
        // A file that a login misses is not WAL.
        let mut link =
            self.connector(winner)?.open_replication(&name, deadline).await.map_err(Interruption::Link)?;
        let server = in_time(link.identify()).await?;
        let newest = winner.lineage.timeline;
        if server.in_recovery || (server.system_id, server.timeline) != (winner.system_id, newest) {
            return Err(Interruption::OtherServer);
        }
        let stored = self.layout.as_ref().filter(|layout| layout.system_id == winner.system_id);
        if let Some(layout) = stored.filter(|layout| layout.newest() == Some(winner.lineage)) {
            return Ok((link, layout.clone(), server.flushed));
        }
        let (segment_bytes, page_bytes) =
            (in_time(link.size("wal_segment_size")).await?, in_time(link.size("wal_block_size")).await?);
        let history = if newest.0 > 1 { in_time(link.history(newest)).await? } else { Some(String::new()) };
        let history = history.ok_or_else(|| {
            LinkError::unusable(&format!("it has no history file for timeline {}", newest.0))
        })?;
        let forks = Ancestry { winner, history: &self.parts.view.borrow().winners.history }.forks();
        let ancestors: Vec<_> = forks.into_iter().map(|(parent, _)| parent).collect();
        let timelines = TimelineSpan::of_history(winner.lineage, &history, &ancestors);
        let first = self
            .range
            .map_or(server.flushed, |(begin, _)| begin)
            .0
            .min(server.flushed.0.saturating_sub(self.size_max()));
        let oldest =
            timelines.iter().rfind(|span| span.begins.0 < first).map_or(Timeline(1), |span| span.timeline);
        let histories = Histories::default();
        let mut layout =
            WalLayout { system_id: winner.system_id, segment_bytes, page_bytes, timelines, histories };
        let continued = stored.filter(|stored| layout.continues(stored, Lsn(0)));
        let known = continued.map(|stored| stored.histories.files()).unwrap_or_default();
        let mut files = Vec::from_iter((newest.0 > 1).then_some((newest.0, history)));
        for number in layout.skipped_after(oldest) {
            let text = match known.get(&number) {
                Some(parts) => Some(parts.concat()),
                None => in_time(link.history(Timeline(number))).await?,
            };
            files.extend(text.map(|text| (number, text)));
        }
        layout.histories = Histories::new(files);
        Ok((link, layout, server.flushed))
    }

    fn connector(&self, winner: &Announcement) -> Result<pgfo_postgres::Connector, LinkError> {
        let config = self.parts.config.borrow();
        let member = config.membership.members().get(usize::from(winner.primary.0));
        let text = member.and_then(|member| member.conninfo.as_ref());
        let text = text.ok_or_else(|| LinkError::unusable("it has no conninfo in the configuration"))?;
        connector(&crate::settings::login(&config, text)).map_err(|why| LinkError::unusable(&why.to_string()))
    }

    /// Puts the store on the winner's history, and returns the position from which it needs WAL.
    async fn prepare(
        &mut self,
        winner: &Announcement,
        layout: &WalLayout,
        flushed: Lsn,
        begins_at_end: bool,
    ) -> Result<Lsn, Interruption> {
        self.follow(winner, layout, flushed).await?;
        let (size_max, last) = (self.size_max(), Lsn(flushed.0.saturating_sub(1)));
        let fits =
            |at: &Lsn| !begins_at_end && flushed.0.saturating_sub(layout.segment_start(at.0)) < size_max;
        let first = self.needs.known(winner.primary).map(|(_, at)| at).filter(fits).fold(last, Lsn::min);
        let needless = self.needs.all_have().map_or(0, |at| layout.segment_start(at.min(last).0));
        let term = winner.term;
        let prepare = move |files: &mut WalFiles| {
            let (begin, end) = files.bounds();
            // A short gap is filled, so that the store has a position at all times.
            if begin == end || end.0 + size_max / SEGMENTS_MIN < needless {
                Removal::prove(files, flushed)?.start_over(first)?;
                files.note_term(term)?;
            }
            Removal::prove(files, flushed)?.resume()
        };
        let at = self.change(prepare).await?;
        if size_max < SEGMENTS_MIN * layout.segment_bytes {
            return Err(Interruption::Fails(Failure::SizeLimit));
        }
        Ok(at)
    }

    /// Removes the WAL that every data member has replayed, and returns where the store begins and ends. WAL that they have only
    /// received is also removed if the store needs the room to grow to `ends`.
    async fn prune(&mut self, winner: &Announcement, ends: Lsn) -> io::Result<(Lsn, Lsn)> {
        if let Some(layout) = &self.layout {
            self.needs.update(&self.parts.view.borrow(), winner, layout);
        }
        let needed = self.needs.all_have().unwrap_or_default();
        let (wanted, size_max) = (self.needs.all_replayed().unwrap_or(needed), self.size_max());
        let prune = move |files: &mut WalFiles| {
            if files.layout().is_some_and(|it| it.segment_start(needed.0) > files.bounds().0.0) {
                Removal::prove(files, needed)?.make_room(wanted, ends, size_max)?;
            }
            Ok(files.bounds())
        };
        self.change(prune).await
    }

    fn size_max(&self) -> u64 {
        self.parts.config.borrow().wal_store.as_ref().map_or(0, |store| store.size_max.0)
    }

    /// Q5: a store that may have lost WAL counts again only after it has reported progress.
    fn upkeep_interval(&self) -> Duration {
        let view = self.parts.view.borrow();
        let heartbeat = length(view.settings.heartbeat_interval);
        if view.trust() == Trust::MayHaveGoneBack { heartbeat } else { heartbeat.max(UPKEEP_INTERVAL) }
    }

    /// Reports the state of the store if it has changed.
    async fn report(&mut self, stopped_for: Option<Term>) {
        let failure = self.failure.as_ref().map(|failure| self.describe(failure).0);
        let report = Arc::new(WalStoreReport { range: self.range, stopped_for, failure });
        if self.reported.as_ref() != Some(&report) {
            self.reported = None;
            let changed = SyncObservation::WalStoreChanged(Arc::clone(&report));
            self.parts.observer.report(Observation::QuorumCommit(changed)).await;
            self.reported = Some(report);
        }
    }

    /// Returns the cause of a failure and its remedy.
    fn describe(&self, failure: &Failure) -> (String, String) {
        let config = self.parts.config.borrow();
        let directory = config.wal_store.as_ref().map(|store| store.directory.display().to_string());
        let (directory, limit) = (directory.unwrap_or_default(), ByteCount(self.size_max()));
        let least = ByteCount(SEGMENTS_MIN * self.layout.as_ref().map_or(0, |layout| layout.segment_bytes));
        match failure {
            Failure::SizeLimit if limit.0 < least.0 => (
                format!("wal_store.size_max ({limit}) is less than {SEGMENTS_MIN} WAL segments"),
                format!("raise wal_store.size_max to at least {least}, and run `pgfo reload`"),
            ),
            Failure::SizeLimit => (
                format!("the WAL that a data member lacks has reached wal_store.size_max ({limit})"),
                "bring that member back, or raise wal_store.size_max and run `pgfo reload`".to_owned(),
            ),
            Failure::Stranded(why) => (
                format!("{why}, and the store keeps its WAL until a standby has caught up; until then, an adoption would replay it"),
                "start a standby and its daemon, run `pgfo rejoin NAME` for it, or remove the standbys that are lost".to_owned(),
            ),
            Failure::SetAsideLimit(_) => (
                format!("it must set aside more WAL, and the total would exceed wal_store.size_max ({limit})"),
                "move away or delete the WAL that was set aside, or raise wal_store.size_max and run `pgfo reload`".to_owned(),
            ),
            Failure::Disk(why) => (
                format!("could not use {directory}: {why}"),
                "free disk space, or correct wal_store.directory or its permissions; the store resumes by itself".to_owned(),
            ),
        }
    }

    fn note_refusal(&mut self, winner: &Announcement, error: &LinkError) {
        let refused = self.connector(winner).map(|it| refused_replication(error, it.conninfo()));
        let remedy = match refused {
            Ok(Refused::ForGood { remedy, .. }) => remedy,
            Ok(_) if error.outcome == ProbeOutcome::TooManyClients => {
                "raise max_wal_senders on all data members, and run `pgfo restart --all`".to_owned()
            }
            Ok(_) => return self.refusal = None,
            Err(_) => "correct the member's conninfo".to_owned(),
        };
        let name = self.parts.view.borrow().settings.name(winner.primary).to_owned();
        let what = format!("the WAL store could not stream from {name}: {}", error.detail);
        if self.refusal.is_none() {
            warn!(self.parts.logger, "{}", what);
        }
        self.refusal = Some(finding(what, remedy));
    }

    fn publish_findings(&mut self, winner: Option<&Announcement>) {
        let mut found: Vec<_> = self.refusal.iter().cloned().collect();
        found.extend(self.failure.as_ref().map(|failure| {
            let (why, remedy) = self.describe(failure);
            finding(format!("the WAL store does not count as a copy: {why}"), remedy)
        }));
        found.extend(self.set_aside.iter().take(SET_ASIDE_SHOWN_MAX).map(|SetAside { dir, .. }| {
            let (dir, note) = (dir.display(), SetAside::NOTE_NAME);
            finding(
                format!("the WAL store has set aside WAL that may contain acknowledged commits that no data member has, in {dir}"),
                format!("read it with pg_waldump as the file {note} there describes, and then move away or delete that directory"),
            )
        }));
        if let Some((winner, (begin, _))) = winner.zip(self.range) {
            let view = self.parts.view.borrow();
            if self.has_gap && self.needs.known(winner.primary).next().is_none() {
                let what = format!(
                    "the WAL store confirms no commit, because it began again at {begin}, and no standby is known to have reached that position"
                );
                found.push(finding(
                    what,
                    "start a standby and its daemon, or remove the standbys that are lost".to_owned(),
                ));
            }
            found.extend(self.needs.known(winner.primary).filter(|(_, at)| *at < begin).map(|(member, at)| {
                let name = view.settings.name(member);
                let what = format!(
                    "{name} is too far behind to catch up from the WAL store: its WAL ends at {at}, and the store begins at {begin}"
                );
                finding(what, format!("let {name} catch up from a running primary; if that primary no longer has the WAL, run `pgfo rejoin {name}`"))
            }));
        }
        found.extend(self.hints(winner.is_some()));
        self.parts.findings.set("WAL store", found);
    }

    /// Compares the store's size and speed with the primary's WAL rate.
    fn hints(&mut self, is_in_use: bool) -> Vec<Finding> {
        let view = self.parts.view.borrow();
        let written = self
            .rate
            .observe(&view)
            .filter(|_| is_in_use && self.failure.is_none() && self.refusal.is_none());
        let lacking = written.zip(self.range).map(|(written, (_, end))| written.bytes_since(end.lsn));
        let too_small =
            self.rate.finding("wal_store.size_max", self.size_max(), "on this member, and run `pgfo reload`");
        too_small.filter(|_| is_in_use).into_iter().chain(self.backlog.update(view.now, lacking)).collect()
    }
}

async fn in_time<T>(reply: impl Future<Output = Result<T, LinkError>>) -> Result<T, Interruption> {
    Ok(timeout(REPLY_TIMEOUT, reply).await.map_err(|_| Interruption::OtherServer)??)
}

/// Returns the next order that changes anything. A winner that is elected again continues on the same connection.
async fn next_change(
    orders: &mut mpsc::UnboundedReceiver<WalStoreOrder>,
    winner: Announcement,
) -> Option<WalStoreOrder> {
    loop {
        match orders.recv().await? {
            WalStoreOrder::Receive(next)
                if (next.primary, next.lineage) == (winner.primary, winner.lineage) => {}
            order => return Some(order),
        }
    }
}
