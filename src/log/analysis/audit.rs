//! Audits one log: derives every decision again from the settings and observations in the log, and produces the text lines on
//! the way. It derives a decision only with the rules and the state that the daemon had, and counts the other decisions. The audit must
//! survive a role that panics.

use crate::retention::open_state;
use crate::{Checkpoint, Damage};
use pgfo_core::{CORE_REVISION, Revision, Role, States, roles};
use pgfo_events::{
    Actor, BootId, Capabilities, Decision, Event, Incarnation, MemberId, Observation, ProcessIdentity,
    ProcessStart, Record, Settings, SystemId,
};
use pgfo_replay::{Auditor, BootNanos, Divergence, Ensemble, Seq, WallNanos};
use pgfo_story::{Folded, Line, StoryMemory, describe, describe_record};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The maximum number of differences that are kept for display. Most later differences are consequences of the first one.
pub const DIVERGENCES_KEPT_MAX: usize = 10;

/// What an audit keeps in addition to its verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    /// Include the records that contain no new information.
    pub all: bool,
    pub story: bool,
    /// Keep the data that is needed to merge this log with other logs.
    pub receipts: bool,
}

/// The text line of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoryLine {
    pub seq: Seq,
    /// The member's wall clock.
    pub wall: WallNanos,
    /// The member's boot-time clock.
    pub boot: BootNanos,
    pub cause: Option<Seq>,
    /// The records that were omitted since the previous line.
    pub folded: Folded,
    pub line: Line,
}

/// A message that this log's member received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The record that received the message.
    pub seq: Seq,
    pub from: MemberId,
    /// The sender's record that sent the message.
    pub sent_by: Seq,
    /// The process that sent the message, if its handshake was recorded.
    pub process: Option<ProcessIdentity>,
}

/// A description of a difference between a recorded decision and the derived one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deviation {
    /// The record that differs. For a missing decision, the record before which the decision is missing.
    pub seq: Seq,
    /// The record that the decision responds to.
    pub cause: Seq,
    /// The decision in the log; `None` if there is none.
    pub recorded: Option<String>,
    /// The derived decision; `None` if there is none.
    pub derived: Option<String>,
    /// The revision of the core that recorded the decision.
    pub revision: u32,
}

/// The decisions of one release that were not derived again.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Underived {
    /// The release that recorded them.
    pub version: String,
    pub core_revision: u32,
    pub decisions: u64,
}

/// The result of an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "kebab-case")]
pub enum Verdict {
    /// No record is damaged, and every derived decision equals the recorded one.
    Identical,
    /// No record is damaged, but this release can derive none of the decisions.
    NotDerived,
    Diverged,
    /// Some decisions differ, but another core revision recorded them.
    DivergedFromOtherRevision,
    /// A part of the log cannot be read, or no decision can be derived because the beginning of the log is missing.
    Unreadable,
}

impl Verdict {
    /// Returns whether the audit found nothing against the log.
    pub const fn is_sound(self) -> bool {
        matches!(self, Self::Identical | Self::NotDerived)
    }
}

/// An input of the audit.
pub(super) enum Item {
    Read(Result<Record, Damage>),
    /// Whole batches that were not read, and the state after them.
    Skipped {
        records: RangeInclusive<Seq>,
        states: Box<States>,
    },
    /// The stored state after the last record that was read.
    Stored(Box<States>),
}

/// Records that an audit did not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skipped {
    pub first: Seq,
    pub last: Seq,
    /// The number of records that were skipped in this and all earlier ranges.
    total: u64,
}

/// What the audit of one log found.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    /// The most recently recorded settings; `None` if no process start was read.
    pub settings: Option<Settings>,
    /// The releases that wrote the log, in order of appearance.
    pub versions: Vec<String>,
    /// The core revisions that wrote the log.
    pub revisions: Vec<u32>,
    /// Identities of this log, in order of appearance.
    pub incarnations: Vec<Incarnation>,
    /// The processes that wrote the log, each with its first record, in order of appearance.
    pub processes: Vec<(Seq, ProcessIdentity)>,
    /// The host boots that the log covers, each with the boot-time clock of its first and last record.
    pub boots: Vec<(BootId, BootNanos, BootNanos)>,
    /// The system identifiers of the primaries that the log mentions, in order of appearance.
    pub system_ids: Vec<SystemId>,
    pub starts: u64,
    /// The number of records that were read.
    pub records: u64,
    /// The quiet periods that were not read, in order. The verdict does not cover them.
    pub skipped: Vec<Skipped>,
    pub first: Option<(Seq, WallNanos)>,
    pub last: Option<(Seq, WallNanos)>,
    /// The number of decisions that were derived again and compared.
    pub decisions_checked: u64,
    /// The other decisions that were read, in order of appearance.
    pub underived: Vec<Underived>,
    /// The first differences, at most [`DIVERGENCES_KEPT_MAX`].
    pub divergences: Vec<Deviation>,
    pub divergence_count: u64,
    /// Where and how the log is damaged.
    pub damage: Option<Damage>,
    /// The record at which a role panicked. No decision was derived from this record on.
    pub derived_until: Option<Seq>,
    /// The log lacks its beginning: it starts neither with a process start nor with a checkpoint.
    pub headless: bool,
    /// The record number of the checkpoint after which the log begins.
    pub checkpoint: Option<Seq>,
    /// Why this release cannot use that checkpoint.
    pub checkpoint_unused: Option<String>,
    /// The text lines of the log.
    pub story: Vec<StoryLine>,
    /// The number of records that were omitted from `story`.
    pub folded: Folded,
    /// The wall clock of every record that was read, if requested.
    pub walls: Vec<WallNanos>,
    /// The received messages, if requested.
    pub receipts: Vec<Receipt>,
    own_revision_diverged: bool,
}

impl Audit {
    /// Returns the name of the member that wrote this log.
    pub fn member(&self) -> Option<&str> {
        self.settings.as_ref().map(|s| s.name(s.me))
    }

    pub fn cluster(&self) -> Option<String> {
        self.settings.as_ref().map(Settings::cluster_title)
    }

    /// Returns the number of records that were not read.
    pub fn records_skipped(&self) -> u64 {
        self.skipped.last().map_or(0, |skipped| skipped.total)
    }

    /// Returns the index of a record among those that were read, unless it was skipped or precedes the log.
    pub(super) fn index_of(&self, seq: Seq) -> Option<usize> {
        let before = self.skipped[..self.skipped.partition_point(|skipped| skipped.first <= seq)].last();
        if before.is_some_and(|skipped| seq <= skipped.last) {
            return None;
        }
        usize::try_from(seq.0.checked_sub(self.first?.0.0)? - before.map_or(0, |skipped| skipped.total)).ok()
    }

    /// Returns the numbers of the records that were read, and then all later numbers.
    pub(super) fn numbers(&self) -> impl Iterator<Item = Seq> {
        let firsts = self
            .first
            .map(|(first, _)| first)
            .into_iter()
            .chain(self.skipped.iter().map(|it| it.last.next()));
        let ends = self.skipped.iter().map(|skipped| skipped.first.0).chain([u64::MAX]);
        firsts.zip(ends).flat_map(|(first, end)| first.0..end).map(Seq)
    }

    pub fn verdict(&self) -> Verdict {
        if self.damage.is_some() || self.headless {
            Verdict::Unreadable
        } else if self.own_revision_diverged {
            Verdict::Diverged
        } else if self.divergence_count > 0 {
            Verdict::DivergedFromOtherRevision
        } else if self.decisions_checked == 0 && !self.underived.is_empty() {
            Verdict::NotDerived
        } else {
            Verdict::Identical
        }
    }
}

/// Audits the records of a log and produces its text lines.
pub fn audit_reader(reader: impl Iterator<Item = Result<Record, Damage>>, options: AuditOptions) -> Audit {
    audit_with(reader, options, roles)
}

/// Like [`audit_reader`], for a log that may begin after a checkpoint, and of which parts may be skipped.
pub(super) fn audit_items(
    checkpoint: Option<&Checkpoint>,
    items: impl Iterator<Item = Item>,
    options: AuditOptions,
) -> Audit {
    let mut auditing = Auditing::new(options, roles);
    if let Some(checkpoint) = checkpoint {
        auditing.audit.checkpoint = Some(checkpoint.seq);
        match open_state(checkpoint) {
            Ok(states) => auditing.resume(&states),
            Err(why) => auditing.audit.checkpoint_unused = Some(why),
        }
    }
    auditing.run(items)
}

/// Like [`audit_reader`], with state machines that the caller provides.
pub fn audit_with(
    reader: impl Iterator<Item = Result<Record, Damage>>,
    options: AuditOptions,
    machines: impl Fn(&Settings) -> Ensemble<Role>,
) -> Audit {
    Auditing::new(options, machines).run(reader.map(Item::Read))
}

struct Auditing<F> {
    options: AuditOptions,
    machines: F,
    /// `None` while the state of the daemon is unknown.
    auditor: Option<Auditor<Role>>,
    /// Whether the daemon may have had another state or further rules. A difference then proves nothing, so its batch counts as not
    /// derived. That lasts until a stored checkpoint provides the daemon's own state.
    is_approximate: bool,
    batch: Vec<Record>,
    found: Vec<Divergence<Event>>,
    memory: StoryMemory,
    /// The release and the core revision of the current process.
    version: String,
    revision: u32,
    /// The process that each peer named in its last handshake.
    peers: Vec<Option<ProcessIdentity>>,
    audit: Audit,
}

impl<F: Fn(&Settings) -> Ensemble<Role>> Auditing<F> {
    fn new(options: AuditOptions, machines: F) -> Self {
        let memory = if options.all { StoryMemory::keeping_all() } else { StoryMemory::new() };
        Self {
            options,
            machines,
            auditor: None,
            batch: Vec::new(),
            is_approximate: false,
            found: Vec::new(),
            memory,
            version: String::new(),
            revision: CORE_REVISION,
            peers: Vec::new(),
            audit: Audit::default(),
        }
    }

    fn run(mut self, items: impl Iterator<Item = Item>) -> Audit {
        for item in items {
            match item {
                Item::Read(Ok(record)) => self.take(record),
                Item::Read(Err(damage)) => self.audit.damage = Some(damage),
                Item::Skipped { records, states } => self.skip(&records, &states),
                Item::Stored(states) => {
                    self.finish(true);
                    // A derivation that is under way trusts less than one that begins here.
                    if self.auditor.is_none() || self.is_approximate {
                        self.derive_from(&states);
                    }
                }
            }
        }
        self.end()
    }

    /// Starts from the state of a checkpoint instead of the log's first process start.
    fn resume(&mut self, states: &States) {
        let (audit, view) = (&mut self.audit, &states.view);
        if let Some(start) = &states.start {
            (self.version, self.revision) = (start.version.clone(), start.core_revision);
            audit.versions.push(start.version.clone());
            audit.revisions.push(start.core_revision);
            audit.incarnations.push(start.process.incarnation);
            let first = audit.checkpoint.map_or(Seq(1), Seq::next);
            audit.processes.push((first, start.process));
        }
        audit.settings = Some(view.settings.clone());
        self.peers = view.peers.iter().map(|peer| peer.process).collect();
        if let Some(announced) = view.announced() {
            note(&mut audit.system_ids, announced.system_id);
        }
        self.memory.resume(&view.settings, view.announced().map(|a| (a.primary, a.term)));
        self.derive_from(states);
    }

    fn derive_from(&mut self, states: &States) {
        self.auditor = Some(Auditor::new(states.roles()));
        self.is_approximate = states.is_inherited;
    }

    /// Continues after a quiet period, in which no process started and no peer connected.
    fn skip(&mut self, records: &RangeInclusive<Seq>, states: &States) {
        self.finish(true);
        let (first, last) = (*records.start(), *records.end());
        let total = self.audit.records_skipped() + (last.0 + 1 - first.0);
        self.audit.skipped.push(Skipped { first, last, total });
        self.derive_from(states);
    }

    fn take(&mut self, record: Record) {
        if record.cause.is_none() {
            self.finish(true);
        }
        self.batch.push(record);
    }

    fn end(mut self) -> Audit {
        // Damage may have truncated the last batch, so decisions that are missing from it are not a divergence.
        let whole = self.audit.damage.is_none();
        self.finish(whole);
        add(&mut self.audit.folded, self.memory.take_folded());
        self.audit
    }

    /// Audits and describes the current batch, to which no more records will be added.
    fn finish(&mut self, whole: bool) {
        let batch = std::mem::take(&mut self.batch);
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return };
        if self.audit.records == 0 {
            self.audit.first = Some((first.seq, first.wall));
            let starts = matches!(first.event, Event::Observed(Observation::ProcessStarted(_)));
            self.audit.headless = self.audit.settings.is_none() && !starts;
        }
        self.audit.records += batch.len() as u64;
        for record in &batch {
            if let Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) =
                &record.event
            {
                note(&mut self.audit.system_ids, a.system_id);
            }
        }
        self.audit.last = Some((last.seq, last.wall));
        match &first.event {
            Event::Observed(Observation::ProcessStarted(start)) => self.start(start, first.seq),
            Event::Observed(Observation::SettingsChanged { settings, .. }) => {
                self.audit.settings = Some((**settings).clone());
            }
            Event::Observed(_) | Event::Decided(_) => {}
        }
        if let Some((_, process)) = self.audit.processes.last() {
            match self.audit.boots.last_mut() {
                Some((boot, _, until)) if *boot == process.boot_id => *until = last.boot,
                _ => self.audit.boots.push((process.boot_id, first.boot, last.boot)),
            }
        }
        self.check(&batch, whole);
        self.note_batch(&batch);
        if self.options.receipts {
            self.keep_receipts(&batch);
        }
        // Reuse the allocation for the next batch.
        self.batch = batch;
        self.batch.clear();
    }

    fn start(&mut self, start: &ProcessStart, seq: Seq) {
        let audit = &mut self.audit;
        audit.starts += 1;
        (self.version, self.revision) = (start.version.clone(), start.core_revision);
        note(&mut audit.versions, start.version.clone());
        note(&mut audit.revisions, start.core_revision);
        note(&mut audit.incarnations, start.process.incarnation);
        audit.processes.push((seq, start.process));
        self.peers = vec![None; start.settings.members.len()];
        let begins = audit.first.is_some_and(|(first, _)| first == seq);
        // The state machines receive later process starts as ordinary events.
        if begins && audit.settings.is_none() {
            self.auditor = Some(Auditor::new((self.machines)(&start.settings)));
        }
        audit.settings = Some(start.settings.clone());
    }

    fn check(&mut self, batch: &[Record], whole: bool) {
        if self.audit.derived_until.is_some() {
            return;
        }
        // The last release had further rules for a member without the capabilities that this one requires.
        let meets_older_member = matches!(
            batch[0].event,
            Event::Observed(Observation::PeerCapabilities { capabilities, .. }) if !capabilities.includes(Capabilities::BASELINE)
        );
        let has_rules = Revision::new(self.revision).has_rules();
        self.is_approximate |= meets_older_member || !has_rules;
        let decisions = batch.iter().filter(|record| record.cause.is_some()).count() as u64;
        let Some(auditor) = &mut self.auditor else { return self.count_underived(decisions) };
        let found = &mut self.found;
        let check = || if has_rules { auditor.check(batch, found) } else { auditor.fold(batch) };
        let checked = catch_unwind(AssertUnwindSafe(check));
        let is_reproduced = has_rules && checked.is_ok() && self.found.is_empty();
        if self.is_approximate && !is_reproduced {
            if checked.is_err() {
                self.auditor = None;
            }
            self.found.clear();
            return self.count_underived(decisions);
        }
        self.audit.decisions_checked += decisions;
        if let Err(panic) = checked {
            let (seq, cause) = (batch[0].seq, batch[0].seq);
            let derived = Some(format!("a role panicked: {}", pgfo_core::panic_message(panic.as_ref())));
            let recorded = Some("no role failure".to_owned());
            self.found.clear();
            self.audit.derived_until = Some(seq);
            self.count(Deviation { seq, cause, recorded, derived, revision: self.revision });
            return;
        }
        let mut found = std::mem::take(&mut self.found);
        for divergence in found.drain(..).filter(|d| whole || d.recorded.is_some()) {
            let deviation = self.in_words(batch, divergence);
            self.count(deviation);
        }
        self.found = found;
    }

    fn count_underived(&mut self, decisions: u64) {
        if decisions == 0 || self.audit.headless {
            return;
        }
        let (version, core_revision) = (&self.version, self.revision);
        let underived = &mut self.audit.underived;
        match underived
            .iter_mut()
            .find(|known| (&known.version, known.core_revision) == (version, core_revision))
        {
            Some(known) => known.decisions += decisions,
            None => underived.push(Underived { version: version.clone(), core_revision, decisions }),
        }
    }

    fn count(&mut self, deviation: Deviation) {
        self.audit.divergence_count += 1;
        self.audit.own_revision_diverged |= deviation.revision == CORE_REVISION;
        if self.audit.divergences.len() < DIVERGENCES_KEPT_MAX {
            self.audit.divergences.push(deviation);
        }
    }

    fn in_words(&self, batch: &[Record], divergence: Divergence<Event>) -> Deviation {
        let Divergence { seq, cause, recorded, derived } = divergence;
        let words = |side: &Option<(u8, Event)>, exact: bool| {
            let (actor, event) = side.as_ref()?;
            let role = Actor::from_number(*actor).map_or("unknown actor", Actor::name);
            let stamps = &batch[0];
            let (boot, wall) = (stamps.boot, stamps.wall);
            let record = Record { seq, boot, wall, actor: *actor, cause: Some(cause), event: event.clone() };
            Some(match &self.audit.settings {
                Some(settings) if !exact => {
                    format!("{role}: {}", describe(&record, settings, &self.memory).text)
                }
                _ => format!("{role}: {}", serde_json::to_string(event).unwrap_or_else(|e| e.to_string())),
            })
        };
        let exact = words(&recorded, false) == words(&derived, false);
        let (recorded, derived) = (words(&recorded, exact), words(&derived, exact));
        Deviation { seq, cause, recorded, derived, revision: self.revision }
    }

    fn note_batch(&mut self, batch: &[Record]) {
        let (true, Some(settings)) = (self.options.story, &self.audit.settings) else { return };
        for record in batch {
            if let Some(line) = describe_record(record, settings, &mut self.memory) {
                let folded = self.memory.take_folded();
                add(&mut self.audit.folded, folded);
                let Record { seq, wall, boot, cause, .. } = *record;
                self.audit.story.push(StoryLine { seq, wall, boot, cause, folded, line });
            }
        }
    }

    fn keep_receipts(&mut self, batch: &[Record]) {
        self.audit.walls.extend(batch.iter().map(|r| r.wall));
        match &batch[0].event {
            Event::Observed(Observation::PeerConnected { member, process }) => {
                if let Some(peer) = self.peers.get_mut(usize::from(member.0)) {
                    *peer = Some(*process);
                }
            }
            Event::Observed(Observation::MessageReceived { from, sent_by, .. }) => {
                let process = self.peers.get(usize::from(from.0)).copied().flatten();
                let (seq, from, sent_by) = (batch[0].seq, *from, *sent_by);
                self.audit.receipts.push(Receipt { seq, from, sent_by, process });
            }
            Event::Observed(_) | Event::Decided(_) => {}
        }
    }
}

/// Appends `seen` unless the list already contains it.
fn note<T: PartialEq>(known: &mut Vec<T>, seen: T) {
    if !known.contains(&seen) {
        known.push(seen);
    }
}

fn add(total: &mut Folded, more: Folded) {
    total.heartbeats += more.heartbeats;
    total.renewals += more.renewals;
    total.probes += more.probes;
    total.steps += more.steps;
    total.repeats += more.repeats;
}
