//! A model of the members' hosts and of the cluster's elections. It keeps the truth about the data apart from the records.

use crate::upgrade::next::Action;
use crate::upgrade::phases::{self, Admission, has_been, is_kept};
use crate::upgrade::situation::{Known, Situation, Version};
use pgfo_api::upgrade::{Checkpoint, Phase, Plan, Record, Step};
use std::fmt::{self, Write as _};
use std::rc::Rc;

pub(super) const TO: u32 = 17;
const NAMES: [&str; 3] = ["a", "b", "c"];
const LAST: Checkpoint = Checkpoint { system_id: 1, timeline: 1, lsn: 9 };

#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) members: usize,
    /// The most interruptions, failures and lost members in one history.
    pub(super) faults_max: u8,
    pub(super) keeps_last: bool,
    pub(super) is_last_behind: bool,
    /// What writes to the primary's tables while `pg_upgrade` runs.
    pub(super) writer: Option<Writer>,
    /// Without this, the command has a planted bug: it never asks for the consent to a loss.
    pub(super) asks: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Writer {
    OldVersion,
    NewVersion,
}

/// How much of a failed step has happened.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Effect {
    None,
    Recorded,
    Whole,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Data {
    Missing,
    Usable,
    /// The data shares files that the other version has changed.
    Spoilt,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Presence {
    Up,
    Down,
    Removed,
}

#[derive(Clone)]
struct Host {
    record: Option<Rc<Record>>,
    presence: Presence,
    configured: Version,
    is_running: bool,
    old: Data,
    new: Data,
    is_linked: bool,
    /// Whether the new version has written to its files.
    is_touched: bool,
}

#[derive(Clone)]
pub(super) struct World {
    pub(super) layout: Layout,
    pub(super) faults: u8,
    /// Whether the operator has agreed to a loss since the last commit of the new version.
    pub(super) has_consent: bool,
    pub(super) cluster: Cluster,
    pub(super) events: Option<Rc<Event>>,
}

#[derive(Clone)]
pub(super) struct Cluster {
    hosts: Vec<Host>,
    /// The version whose data the members elect.
    version: Version,
    announced: usize,
    term: u64,
    pause: Option<i64>,
    pauses: i64,
    has_new_commits: bool,
    losses: u8,
}

/// The history of a world, for the message of a failure.
pub(super) struct Event(String, Option<Rc<Event>>);

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events: Vec<_> =
            std::iter::successors(self.events.as_deref(), |it| it.1.as_deref()).map(|it| &*it.0).collect();
        events.iter().rev().try_for_each(|event| write!(f, "\n  {event}"))?;
        write!(f, "\n{}", self.key())
    }
}

fn enter(record: &mut Record, phase: Phase) {
    if !has_been(record, phase) {
        record.history.push((phase, String::new()));
    }
    record.phase = phase;
}

fn require(holds: bool, why: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why.to_owned()) }
}

impl Host {
    fn data(&mut self) -> &mut Data {
        if self.configured == Version::Old { &mut self.old } else { &mut self.new }
    }

    fn runs(&self, version: Version) -> bool {
        self.presence == Presence::Up && self.is_running && self.configured == version
    }
}

impl World {
    pub(super) fn new(layout: Layout) -> Self {
        let (presence, configured, old, new) = (Presence::Up, Version::Old, Data::Usable, Data::Missing);
        let host = Host {
            record: None,
            presence,
            configured,
            is_running: true,
            old,
            new,
            is_linked: false,
            is_touched: false,
        };
        let hosts = vec![host; layout.members];
        let cluster = Cluster {
            hosts,
            version: Version::Old,
            announced: 0,
            term: 1,
            pause: None,
            pauses: 0,
            has_new_commits: false,
            losses: 0,
        };
        Self { layout, faults: 0, has_consent: false, cluster, events: None }
    }

    pub(super) fn log(&mut self, event: impl FnOnce() -> String) {
        self.events = Some(Rc::new(Event(event(), self.events.take())));
    }

    /// Returns a text that is equal for worlds with the same future.
    pub(super) fn key(&self) -> String {
        let Cluster { hosts, version, announced, term, pause, has_new_commits, losses, .. } = &self.cluster;
        let mut key = format!(
            "{version:?} {announced} {:?}",
            (self.faults, self.has_consent, pause.is_some(), has_new_commits, losses)
        );
        for host in hosts.iter().filter(|it| it.presence != Presence::Removed) {
            let _ = write!(
                key,
                "\n{:?}",
                (
                    host.presence,
                    host.configured,
                    host.is_running,
                    host.old,
                    host.new,
                    host.is_linked,
                    host.is_touched
                )
            );
            let Some(it) = &host.record else { continue };
            let flags = [
                it.term < *term,
                it.pause.is_some(),
                it.pause == *pause,
                it.discards_new,
                it.is_prepared,
                it.is_primary_held,
            ];
            let more = [
                it.is_committed,
                it.has_all_commits,
                it.has_changed_tables,
                it.is_new_data_void,
                it.new_checkpoint.is_some(),
                it.old_checkpoint.is_some(),
            ];
            let past =
                [Phase::Stopped, Phase::Ready, Phase::Open, Phase::Complete].map(|phase| has_been(it, phase));
            let bits: String =
                flags.iter().chain(&more).chain(&past).map(|it| if *it { '1' } else { '0' }).collect();
            let _ = write!(key, " {:?} {} {} {:?} {bits}", it.phase, it.turn, it.plan.primary, it.plan.keep);
        }
        key
    }

    fn members(&self) -> impl Iterator<Item = (usize, &Host)> {
        self.cluster.hosts.iter().enumerate().filter(|(_, it)| it.presence != Presence::Removed)
    }

    pub(super) fn index(&self, name: &str) -> usize {
        NAMES[..self.layout.members].iter().position(|it| *it == name).unwrap()
    }

    fn primary(&self) -> Option<usize> {
        Some(self.cluster.announced).filter(|at| self.cluster.hosts[*at].runs(self.cluster.version))
    }

    pub(super) fn known(&self, member: usize) -> Known {
        let host = &self.cluster.hosts[member];
        require(host.presence == Presence::Up, "its daemon is unreachable")
            .map(|()| host.record.as_deref().cloned())
    }

    pub(super) fn describe_cluster(&self, now: &mut Situation) {
        now.announced = Some(NAMES[self.cluster.announced].to_owned());
        now.system_id = Some(LAST.system_id + u64::from(self.cluster.version == Version::New));
        (now.term, now.pause, now.primary) =
            (self.cluster.term, self.cluster.pause, self.primary().map(|at| NAMES[at].to_owned()));
    }

    pub(super) fn situation(&self) -> Situation {
        let records = self.members().map(|(at, _)| (NAMES[at].to_owned(), self.known(at))).collect();
        let mut now = Situation { records, ..Situation::default() };
        self.describe_cluster(&mut now);
        now
    }

    pub(super) fn turn(&self) -> u32 {
        self.members().filter_map(|(_, host)| host.record.as_ref()).map(|it| it.turn).max().unwrap_or(0)
    }

    /// Returns each member that is down, and whether a primary could remove it.
    pub(super) fn missing(&self) -> Vec<(usize, bool)> {
        self.members()
            .filter(|(_, it)| it.presence == Presence::Down)
            .map(|(at, _)| (at, self.primary().is_some()))
            .collect()
    }

    /// Returns whether there must be a way out. A second lost member may take the only copy with it.
    pub(super) fn is_recoverable(&self) -> bool {
        self.faults <= 2 && self.cluster.losses <= 1
    }

    pub(super) fn losable(&self) -> std::ops::Range<usize> {
        0..if self.cluster.hosts.iter().all(|it| it.presence == Presence::Up) {
            self.layout.members
        } else {
            0
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.primary().is_some()
            && self.members().all(|(_, host)| host.record.is_none() && host.runs(self.cluster.version))
    }

    pub(super) fn lose(&mut self, member: usize) {
        self.log(|| format!("{} is lost", NAMES[member]));
        let host = &mut self.cluster.hosts[member];
        (host.presence, host.is_running) = (Presence::Down, false);
        self.cluster.losses += 1;
        self.settle();
    }

    pub(super) fn boot(&mut self, member: usize) {
        self.log(|| format!("{} returns", NAMES[member]));
        let host = &mut self.cluster.hosts[member];
        host.presence = Presence::Up;
        if host.record.as_ref().is_none_or(|it| it.phase.allows_start()) && *host.data() != Data::Missing {
            self.start(member);
        }
        self.withdraw_consent();
        self.settle();
    }

    pub(super) fn remove(&mut self, member: usize) {
        self.log(|| format!("{} is removed", NAMES[member]));
        self.cluster.hosts[member].presence = Presence::Removed;
    }

    /// Runs `pgfo resume` for a pause that no record names, and returns whether there was one.
    pub(super) fn resume(&mut self) -> bool {
        let is_left = self.cluster.pause.is_some() && !self.situation().is_paused_by_upgrade();
        self.log(|| "pgfo resume".to_owned());
        is_left && self.act(&Action::Resume { is_primary_gone: true }).is_ok()
    }

    /// The consent to a loss does not cover the commits of a primary that serves afterwards.
    pub(super) fn withdraw_consent(&mut self) {
        self.has_consent &= !self.cluster.hosts[self.cluster.announced].runs(Version::New);
    }

    fn start(&mut self, member: usize) {
        let data = *self.cluster.hosts[member].data();
        assert_eq!(data, Data::Usable, "{} starts with unusable data: {self}", NAMES[member]);
        let cluster = &mut self.cluster;
        let host = &mut cluster.hosts[member];
        // A primary that starts outside a pause has to win an election.
        let is_elected = !host.is_running
            && host.configured == cluster.version
            && cluster.announced == member
            && cluster.pause.is_none();
        cluster.term += u64::from(is_elected);
        host.is_running = true;
        if host.is_linked && host.configured == Version::Old {
            host.new = Data::Spoilt;
        }
    }

    /// Lets the cluster elect a primary, and lets the new version write.
    fn settle(&mut self) {
        let cluster = &mut self.cluster;
        let candidate = cluster.hosts.iter().position(|it| it.runs(cluster.version));
        if let Some(winner) = candidate
            .filter(|_| cluster.pause.is_none() && !cluster.hosts[cluster.announced].runs(cluster.version))
        {
            (cluster.announced, cluster.term) = (winner, cluster.term + 1);
        }
        // A paused primary accepts writes before its data is adopted.
        if cluster.hosts[cluster.announced].runs(Version::New)
            && (cluster.version == Version::New || cluster.pause.is_some())
        {
            cluster.has_new_commits = true;
            for host in cluster.hosts.iter_mut().filter(|it| it.runs(Version::New)) {
                host.is_touched = true;
                if host.is_linked && host.old == Data::Usable {
                    host.old = Data::Spoilt;
                }
            }
        }
        if self.cluster.version == Version::Old && self.primary().is_some() && self.cluster.has_new_commits {
            assert!(self.has_consent, "commits are lost without consent: {self}");
            self.cluster.has_new_commits = false;
        }
    }

    /// Checks all members, and returns the plan unless the cluster has the new version or is not ready.
    pub(super) fn check(&mut self) -> Option<Plan> {
        let is_ready =
            self.cluster.version == Version::Old && self.cluster.pause.is_none() && self.is_settled();
        let primary =
            self.primary().filter(|_| is_ready && self.members().all(|(_, it)| it.new == Data::Missing))?;
        let last = self.members().map(|(at, _)| at).filter(|at| *at != primary).last();
        let mut record: Record =
            serde_json::from_str(include_str!("../../../../tests/golden/upgrade.json")).unwrap();
        record.plan.primary = NAMES[primary].to_owned();
        record.plan.keep = last.filter(|_| self.layout.keeps_last).map(|at| NAMES[at].to_owned());
        (
            record.carried,
            record.old,
            record.new,
            record.made,
            record.notes,
            record.history,
            record.plan.settings,
        ) = Default::default();
        (record.term, record.old_checkpoint, record.new_checkpoint) = (0, None, None);
        record.system_id = Some(LAST.system_id);
        enter(&mut record, Phase::Checked);
        self.cluster.hosts.iter_mut().for_each(|host| host.record = Some(Rc::new(record.clone())));
        Some(record.plan)
    }

    /// Performs an action that is no step.
    pub(super) fn act(&mut self, action: &Action) -> Result<(), String> {
        let has_primary = self.primary().is_some();
        match action {
            Action::Pause => {
                require(has_primary, "there is no primary")?;
                self.cluster.pauses += 1;
                self.cluster.pause = Some(self.cluster.pauses);
            }
            Action::Resume { is_primary_gone } => {
                require(
                    *is_primary_gone || self.cluster.hosts[self.cluster.announced].presence == Presence::Up,
                    "the paused primary is unreachable",
                )?;
                self.cluster.pause = None;
            }
            Action::AwaitLinked(absent) | Action::AwaitStandbys(absent) => {
                let mut awaited = self.members().filter(|(at, _)| !absent.iter().any(|it| it == NAMES[*at]));
                require(
                    has_primary && awaited.all(|(_, it)| it.runs(self.cluster.version)),
                    "a standby does not stream",
                )?;
            }
            Action::AwaitCommit => require(has_primary, "there is no primary")?,
            Action::Perform(_) | Action::End(_) => {}
        }
        self.settle();
        Ok(())
    }

    /// Performs a step. With `failure`, the step has that effect and reports an error.
    pub(super) fn perform(
        &mut self,
        member: usize,
        step: &Step,
        failure: Option<Effect>,
    ) -> Result<(), String> {
        self.log(|| format!("  {step} on {}", NAMES[member]));
        let mut record = self.known(member)?.ok_or("it takes part in no upgrade")?;
        require(failure != Some(Effect::None), "the step has failed")?;
        match phases::admit(step, &record) {
            Admission::Perform => {}
            Admission::Skip => return Ok(()),
            Admission::Refuse => return Err(format!("it is in the phase {:?}", record.phase)),
        }
        let mut done = self.record(member, step, &mut record);
        if done.is_ok() && failure != Some(Effect::Recorded) {
            done = self.work(member, step, &mut record);
        }
        // Data that neither version can use counts like a lost member.
        let host = &self.cluster.hosts[member];
        self.cluster.losses +=
            u8::from(matches!(step, Step::Upgrade) && (host.old, host.new) == (Data::Spoilt, Data::Missing));
        let is_forgotten = matches!(step, Step::Forget) && failure != Some(Effect::Recorded);
        self.cluster.hosts[member].record = (!is_forgotten).then(|| Rc::new(record));
        self.settle();
        done.and(require(failure.is_none(), "the step has failed"))
    }

    /// The part of a step that changes the record before the work.
    fn record(&mut self, member: usize, step: &Step, record: &mut Record) -> Result<(), String> {
        let (term, host) = (self.cluster.term, &mut self.cluster.hosts[member]);
        let phase = match step {
            Step::Prepare => {
                record.is_prepared = true;
                Phase::Checked
            }
            Step::Stop { primary, term, pause } => {
                (record.term, record.pause, record.is_primary_held) = (*term, *pause, primary.is_some());
                Phase::Stopped
            }
            Step::Switch => {
                if record.phase == Phase::Stopped && record.new_checkpoint.is_none() {
                    (host.new, host.is_linked) = (Data::Missing, false);
                }
                Phase::Switched
            }
            Step::Release => phases::release(record),
            Step::Start(phase) => {
                require(
                    (host.configured == Version::Old) == (*phase == Phase::Returned),
                    "its configuration names the other version",
                )?;
                phases::start(record, *phase, || Ok::<_, String>(term))?;
                *phase
            }
            Step::Complete => Phase::Complete,
            Step::Upgrade if self.layout.writer == Some(Writer::NewVersion) => {
                host.old = Data::Spoilt;
                record.phase
            }
            Step::Halt { loses_after: None, .. }
                if phases::is_unverified(NAMES[member], record) && host.old == Data::Spoilt =>
            {
                record.is_committed = true;
                return Err("the new version has written to its tables".to_owned());
            }
            Step::Halt { loses_after, turn, pause } => {
                require(
                    loses_after.is_some() || record.discards_new || !host.is_touched,
                    "the new version has started",
                )?;
                phases::halt(record, *loses_after, turn.as_ref(), *pause)
            }
            Step::Reopen { turn, term } => {
                host.is_running &= !record.phase.is_returning();
                phases::reopen(record, turn, *term)
            }
            _ => record.phase,
        };
        enter(record, phase);
        Ok(())
    }

    fn work(&mut self, member: usize, step: &Step, record: &mut Record) -> Result<(), String> {
        let source = self.primary().map(|_| self.cluster.version);
        let (layout, host) = (self.layout, &mut self.cluster.hosts[member]);
        match step {
            Step::Stop { primary, .. } => {
                let is_behind = primary.is_some() && layout.is_last_behind && member + 1 == layout.members;
                host.is_running = false;
                record.old_checkpoint = Some(Checkpoint { lsn: LAST.lsn - u64::from(is_behind), ..LAST });
                record.has_all_commits = primary.is_some() && !is_behind;
            }
            Step::Upgrade => {
                (host.new, host.is_linked, record.new_checkpoint) = (Data::Usable, true, Some(LAST));
                (record.has_changed_tables, record.is_committed) =
                    (layout.writer.is_some(), layout.writer == Some(Writer::NewVersion));
            }
            Step::Link { primary } => {
                require(
                    record.old_checkpoint == Some(*primary),
                    "it did not stop at the primary's last checkpoint",
                )?;
                host.new = if layout.writer.is_some() { Data::Spoilt } else { Data::Usable };
                (host.is_linked, record.new_checkpoint) = (true, Some(LAST));
            }
            Step::Switch => {
                (host.configured, host.is_running) = (Version::New, false);
            }
            Step::Copy if *host.data() == Data::Missing => {
                require(source == Some(host.configured), "there is no primary to copy")?;
                *host.data() = Data::Usable;
                host.is_linked = false;
            }
            Step::Start(_) | Step::Attach => {
                require(*host.data() != Data::Missing, "it has no data")?;
                self.start(member);
            }
            Step::Adopt | Step::AdoptInPlaceOfLost if self.cluster.term <= record.term => {
                require(host.is_running, "its PostgreSQL is stopped")?;
                let (version, cluster) = (host.configured, &mut self.cluster);
                let is_paused_primary_up = cluster.hosts[cluster.announced].presence == Presence::Up;
                require(
                    cluster.pause.is_none()
                        || is_paused_primary_up
                        || matches!(step, Step::AdoptInPlaceOfLost),
                    "the paused primary is unreachable",
                )?;
                let is_other = cluster.announced != member && cluster.has_new_commits;
                require(
                    !is_other || !cluster.hosts[cluster.announced].runs(Version::New),
                    "another primary runs",
                )?;
                let is_unasked = is_other && !self.has_consent;
                (cluster.version, cluster.announced, cluster.term, cluster.pause) =
                    (version, member, cluster.term + 1, None);
                assert!(!is_unasked, "commits are lost without consent: {self}");
            }
            Step::Adopt | Step::AdoptInPlaceOfLost => {
                require(host.configured == self.cluster.version, "the other version was elected")?
            }
            Step::Halt { .. } => host.is_running = false,
            Step::Return => {
                let keeps_old =
                    if record.discards_new { is_kept(NAMES[member], record) } else { !record.is_committed };
                if !keeps_old {
                    host.old = Data::Missing;
                }
                host.configured = Version::Old;
            }
            Step::Forget if record.phase == Phase::Complete => host.old = Data::Missing,
            Step::Forget if !record.discards_new && !record.is_committed => {
                let is_touched = host.is_touched;
                (host.new, host.is_linked) = (Data::Missing, false);
                assert!(!is_touched, "data with commits is deleted: {self}");
            }
            _ => {}
        }
        Ok(())
    }
}
