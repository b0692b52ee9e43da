//! Owns the words for facts that many events share: names, positions, verdicts, reasons. It must
//! never look at more than the fact it is given and the settings.

use crate::events::{
    Announcement, Answer, CommandRun, FenceReason, Lineage, MemberId, Position, PostgresIdentity,
    ProbeFailure, ProbeReport, Refusal, Service, Settings, SignOfLife, Term, Unelectable, Verdict,
};
use pgfo_replay::Nanos;

/// Words of one member: settings resolve numbers to names, and "the primary" is the announced one.
pub(super) struct Words<'a> {
    pub(super) settings: &'a Settings,
    primary: Option<MemberId>,
}

impl<'a> Words<'a> {
    pub(super) fn new(settings: &'a Settings, primary: Option<MemberId>) -> Self {
        Self { settings, primary }
    }

    pub(super) fn me(&self) -> &'a str {
        self.settings.name(self.settings.me)
    }

    pub(super) fn name(&self, member: MemberId) -> &'a str {
        self.settings.name(member)
    }

    /// The announced primary's name.
    pub(super) fn primary(&self) -> &'a str {
        self.primary.map_or("the primary", |p| self.settings.name(p))
    }

    /// `node2, node3 and witness1`; `nobody` if there is none.
    pub(super) fn names(&self, members: &[MemberId]) -> String {
        listed(&members.iter().map(|m| self.name(*m)).collect::<Vec<_>>())
    }

    /// `whom`, or `itself` if that is who does it.
    pub(super) fn itself<'b>(&self, who: &str, whom: &'b str) -> &'b str {
        self.unless_itself(who, whom, "itself")
    }

    fn unless_itself<'b>(&self, who: &str, whom: &'b str, itself: &'b str) -> &'b str {
        if who == whom { itself } else { whom }
    }

    pub(super) fn voters(&self) -> usize {
        self.settings.members.iter().filter(|m| m.votes).count()
    }

    /// `2 of 3 voters report node1 as down (node2 and witness1)`.
    pub(super) fn hold_down(&self, holders: &[MemberId]) -> String {
        let s = if holders.len() == 1 { "s" } else { "" };
        let (count, voters) = (holders.len(), self.voters());
        format!("{count} of {voters} voters report{s} {} as down ({})", self.primary(), self.names(holders))
    }

    /// What `who` holds of the primary, as a clause.
    pub(super) fn holds(&self, who: &str, verdict: Verdict) -> String {
        self.holds_of(who, self.primary(), verdict)
    }

    /// What `who` holds of a primary, as a clause.
    pub(super) fn holds_of(&self, who: &str, primary: &str, verdict: Verdict) -> String {
        let primary = self.unless_itself(who, primary, "its own PostgreSQL");
        match verdict {
            Verdict::Unknown => format!("{who} does not know yet whether {primary} is up"),
            Verdict::Reachable => format!("{who} still sees {primary}"),
            Verdict::Suspect => format!("{who} only suspects {primary} so far"),
            Verdict::Unreachable => format!("{who} reports {primary} as unreachable"),
            Verdict::ConfirmedDown => format!("{who} reports {primary} as confirmed down"),
        }
    }

    /// Why `who` refused, as a clause.
    pub(super) fn refusal(&self, who: &str, why: &Refusal) -> String {
        match why {
            Refusal::NoVoter => format!("{who} has no vote in this cluster"),
            Refusal::SeesPrimary(verdict) => self.holds(who, *verdict),
            Refusal::VotedInTerm { term, candidate } => {
                format!("{who} voted for {} in term {term} already", self.name(*candidate))
            }
            Refusal::PromiseStands { holder, left } => {
                format!("{who} promised {} not to vote for another {left}", self.name(*holder))
            }
            Refusal::SilentAfterRestart { left } => {
                format!("{who} restarted, and may have promised somebody not to vote for another {left}")
            }
            Refusal::FrozenForTerm(term) => format!("{who} stopped receiving WAL for the later term {term}"),
            Refusal::OtherWinner { primary, term } => {
                format!("{who} knows {} as the winner of term {term}", self.name(*primary))
            }
            Refusal::Released(term) => format!("{who} knows that the terms up to {term} are over"),
            Refusal::LineageOlder { known } => {
                format!("the candidate's history is older than {}, which {who} knows", lineage(known))
            }
            Refusal::PositionBehind { own, electable } => {
                let can = if *electable { "can" } else { "can't" };
                format!(
                    "the candidate is behind {who}'s own {}; {who} {can} be promoted itself",
                    position(own)
                )
            }
            Refusal::Unsettled => {
                "a position does not count yet: PostgreSQL was restarted, and has not replayed all of its WAL"
                    .to_owned()
            }
            Refusal::FreezeNotObserved => format!("{who} could not be seen to have stopped receiving WAL"),
            Refusal::OtherConfiguration { own } => {
                format!("{who} knows another list of registered logs, number {own}")
            }
            Refusal::NotRegistered => format!("the log of {who}, or of who asked, is not registered"),
            Refusal::Paused => "the cluster is paused".to_owned(),
            Refusal::LogStalled => format!("{who}'s event log can't be written"),
            Refusal::Quarantined => format!("a role of {who} is quarantined"),
            Refusal::QuorumHoldsDown { holders } => {
                format!("{holders} of {} voters, a quorum, report {} as down", self.voters(), self.primary())
            }
            Refusal::OtherSystem => "the candidate belongs to another PostgreSQL cluster".to_owned(),
            Refusal::HistoryExists => "the cluster has a history already".to_owned(),
            Refusal::NotHeardYet => "its heartbeat was not heard yet since this member's start".to_owned(),
            Refusal::MemberUnheard { member } => {
                format!("{} is not heard, and may remember a primary", self.name(*member))
            }
            Refusal::PostgresUnknown { member } => {
                format!("it is not known yet whether the PostgreSQL of {} accepts writes", self.name(*member))
            }
            Refusal::PostgresNotShown { member } => {
                let name = self.name(*member);
                format!(
                    "the PostgreSQL that answers {name} was not shown to be the one that {name} would fence"
                )
            }
            Refusal::MoreWalElsewhere { member, lsn } => {
                format!(
                    "{who} knows that {} has more WAL, up to {lsn}, and waits for that member",
                    self.name(*member)
                )
            }
            Refusal::CandidateBeingRemoved => "a pending membership change removes the candidate".to_owned(),
            Refusal::CatchingUp => format!("{who} comes before it, and is streaming what it lacks"),
            Refusal::Overtaken { term } => {
                format!("it comes late: {who} has promised its vote for the later term {term} already")
            }
            Refusal::WinnerUnknown => format!("{who} does not know yet that the asker was announced"),
        }
    }

    /// `node2 can vote`, or why not.
    pub(super) fn ability(&self, who: &str, able: &Result<(), Refusal>) -> String {
        match able {
            Ok(()) => format!("{who} can vote"),
            Err(why) => format!("{who} can't vote: {}", self.refusal(who, why)),
        }
    }

    pub(super) fn no_adoption(&self, why: crate::events::NoAdoption) -> String {
        super::no_adoption(self.settings, why)
    }

    /// `node2 won term 4 and writes timeline 2, forked off timeline 1 at 1/30001A8`.
    pub(super) fn winner(&self, winner: &Announcement) -> String {
        let fork = match &winner.forked {
            Some(_) if winner.replaces_history() => ", which replaces the cluster's history".to_owned(),
            Some((parent, at)) => format!(", forked off timeline {} at {at}", parent.timeline),
            None => String::new(),
        };
        format!(
            "{} is the primary of term {} on timeline {}{fork}",
            self.name(winner.primary),
            winner.term,
            winner.lineage.timeline
        )
    }
}

/// Returns `node2, node3 and witness1`; `nobody` if there is none.
pub fn listed(names: &[impl AsRef<str>]) -> String {
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match names.as_slice() {
        [] => "nobody".to_owned(),
        [one] => (*one).to_owned(),
        [firsts @ .., last] => format!("{} and {last}", firsts.join(", ")),
    }
}

/// Returns `node2 can vote`, or why it can't.
pub fn ability(settings: &Settings, member: MemberId, able: &Result<(), Refusal>) -> String {
    Words::new(settings, None).ability(settings.name(member), able)
}

/// Returns why a member refuses, as a clause.
pub fn refusal(settings: &Settings, member: MemberId, why: &Refusal) -> String {
    Words::new(settings, None).refusal(settings.name(member), why)
}

/// Returns `timeline 2 (opened in term 4)`.
pub fn lineage(lineage: &Lineage) -> String {
    if *lineage == Lineage::UNKNOWN {
        return "a line of history that nobody knows".to_owned();
    }
    format!("timeline {} (opened in term {})", lineage.timeline, lineage.opened)
}

/// Returns `position 1/30001A8 on timeline 2 (opened in term 4)`.
pub fn position(position: &Position) -> String {
    format!("position {} on {}", position.lsn, lineage(&position.lineage))
}

/// Returns `can be promoted`, or why not.
pub fn electable(electable: &Result<(), Unelectable>) -> String {
    match electable {
        Ok(()) => "can be promoted".to_owned(),
        Err(why) => format!("can't be promoted: {}", unelectable(why)),
    }
}

/// Returns why a member can't be promoted, as a clause that fits behind "but" and a colon.
pub fn unelectable(why: &Unelectable) -> String {
    match why {
        Unelectable::Witness => "it is a witness".to_owned(),
        Unelectable::PriorityZero => "priority is 0".to_owned(),
        Unelectable::Manual => "mode is manual".to_owned(),
        Unelectable::Paused => "the cluster is paused".to_owned(),
        Unelectable::PostgresDown => "its PostgreSQL does not answer as a standby".to_owned(),
        Unelectable::OtherSystem => "its PostgreSQL belongs to another cluster".to_owned(),
        Unelectable::LineageUnknown => "its line of history is not known yet".to_owned(),
        Unelectable::Diverged => "its data has left the cluster's history".to_owned(),
        Unelectable::Unsettled => {
            "PostgreSQL was restarted, and has not replayed all of its WAL yet".to_owned()
        }
        Unelectable::Lagging { behind_bytes } => {
            format!("it is {} bytes behind the primary, more than lag_max", grouped(*behind_bytes))
        }
        Unelectable::NotRegistered => "its event log is not registered, or may have forgotten".to_owned(),
        Unelectable::LogStalled => "its event log can't be written".to_owned(),
        Unelectable::Quarantined => "one of its roles is quarantined".to_owned(),
        Unelectable::Primary => "it is the primary itself".to_owned(),
        Unelectable::PromotionFailed => "its last promotion failed".to_owned(),
        Unelectable::PostgresNotShown => {
            "its PostgreSQL was not shown to be the one that would be fenced".to_owned()
        }
        Unelectable::Restarting { wal_end } => {
            format!(
                "its PostgreSQL does not answer as a standby, or still replays its WAL, which ends at {wal_end}"
            )
        }
        Unelectable::Unguarded => "its guard is missing".to_owned(),
        Unelectable::BeingRemoved => "a pending membership change removes it".to_owned(),
        Unelectable::PrimaryNotServing => "it is the primary itself, and does not serve".to_owned(),
        Unelectable::DataChanged => "its data was restored or upgraded during a pause".to_owned(),
        Unelectable::FormerData => "its data is from before the history was replaced".to_owned(),
        Unelectable::AdoptionUnderWay => "a forced adoption is under way".to_owned(),
    }
}

/// Returns what the PostgreSQL that answers `member` is, what follows from that, and what to change (I1, I2).
pub fn identity(member: &str, identity: &PostgresIdentity) -> String {
    let so = format!("{member} neither leads nor vouches for it");
    match identity {
        PostgresIdentity::Own => {
            format!("the PostgreSQL that answers {member} is the one in its data_directory")
        }
        PostgresIdentity::Elsewhere { directory } => format!(
            "the PostgreSQL that answers {member} runs in {directory}, which is not its data_directory: {so}; correct \
             data_directory or conninfo in [postgres], and start its guard and daemon anew"
        ),
        PostgresIdentity::OutOfSight { why } => format!(
            "the PostgreSQL that answers {member} can't be seen by its daemon, nor fenced: {why}: {so}; run daemon, guard \
             and PostgreSQL in one PID namespace (Docker: `pid: \"service:...\"`, Kubernetes: `shareProcessNamespace: \
             true`), or the daemon in PostgreSQL's container"
        ),
        PostgresIdentity::Unknown { why } => format!(
            "it could not be found out whether the PostgreSQL that answers {member} is the one in its data_directory: \
             {why}: {so}; run the daemon as the user that PostgreSQL runs as, beside it"
        ),
    }
}

/// `unreachable`.
pub(super) const fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Unknown => "unknown",
        Verdict::Reachable => "reachable",
        Verdict::Suspect => "suspect",
        Verdict::Unreachable => "unreachable",
        Verdict::ConfirmedDown => "confirmed down",
    }
}

/// What a probe met, as a short clause.
pub(super) fn report(report: &ProbeReport) -> String {
    match report {
        ProbeReport::Answered(a) => answer(a),
        ProbeReport::Alive(sign) => format!("alive, but no answer ({})", sign_of_life(sign)),
        ProbeReport::Failed(failure) => probe_failure(failure),
    }
}

fn answer(a: &Answer) -> String {
    let role = match (a.in_recovery, a.streaming) {
        (false, _) => "answered as a primary",
        (true, true) => "answered as a streaming standby",
        (true, false) => "answered as a standby that does not stream",
    };
    let at = a.lsn().map_or(String::new(), |lsn| format!(" at {lsn}"));
    let timeline = a.timeline.map_or(String::new(), |t| format!(" on timeline {t}"));
    format!("{role}{at}{timeline}")
}

fn sign_of_life(sign: &SignOfLife) -> String {
    match sign {
        SignOfLife::TooManyClients => "too many clients".to_owned(),
        SignOfLife::AuthenticationFailed => "authentication failed".to_owned(),
        SignOfLife::StartingUp => "starting up".to_owned(),
        SignOfLife::ShuttingDown => "shutting down".to_owned(),
        SignOfLife::TlsFailed => "TLS could not be agreed".to_owned(),
        SignOfLife::ServerError(state) => format!("SQLSTATE {}", String::from_utf8_lossy(state)),
    }
}

fn probe_failure(failure: &ProbeFailure) -> String {
    match failure {
        ProbeFailure::Refused => "connection refused".to_owned(),
        ProbeFailure::Reset => "connection reset".to_owned(),
        ProbeFailure::TimedOut => "timed out".to_owned(),
        ProbeFailure::Unreachable => "its host can't be reached".to_owned(),
        ProbeFailure::OtherSystem(id) => format!("another cluster's PostgreSQL, system identifier {}", id.0),
        ProbeFailure::InRecovery => "in recovery, so no primary".to_owned(),
        ProbeFailure::ReceiverLost => "the WAL receiver lost its connection".to_owned(),
        ProbeFailure::PostmasterGone => "its postmaster process ended".to_owned(),
        ProbeFailure::Other => "an error that is no sign of life".to_owned(),
        ProbeFailure::NotAsked => "it could not be asked from here".to_owned(),
        ProbeFailure::NotServing => "it lives, but does not serve".to_owned(),
    }
}

/// Returns why a node is fenced, as a clause.
pub fn fence_reason(why: &FenceReason) -> String {
    match why {
        FenceReason::DataNotElected => "its data is not the data that the cluster elected".to_owned(),
        FenceReason::LeaseExpired => "its lease ran out".to_owned(),
        FenceReason::PostmasterGone => "the postmaster process ended; what is left of it is swept".to_owned(),
        FenceReason::HungAndQuorumAgrees => "it does not answer, and a quorum reports it as down".to_owned(),
        FenceReason::NoLease => "it runs as a primary without a valid lease of this boot".to_owned(),
        FenceReason::PromotionFailed => "its promotion failed".to_owned(),
        FenceReason::PromotionUnknown => {
            "its promotion's outcome is unknown; it may yet leave recovery".to_owned()
        }
        FenceReason::Superseded { term } => format!("another member won the later term {term}"),
        FenceReason::GuardDecided => "the guard did so by itself at the lease's end".to_owned(),
        FenceReason::FoundDown => "PostgreSQL was down already when the daemon started".to_owned(),
        FenceReason::NotServing => "it lives, but does not serve, and another can take over".to_owned(),
        FenceReason::SwitchedOver => {
            "it was stopped for a switchover; what is left of it is swept".to_owned()
        }
    }
}

/// How a PostgreSQL that lives does not serve.
pub fn service(seen: &Service) -> String {
    match seen {
        Service::Given => "takes sessions and commits".to_owned(),
        Service::Refused(SignOfLife::ServerError(state)) => {
            format!(
                "serves nobody: every session or commit ends with SQLSTATE {}",
                String::from_utf8_lossy(state)
            )
        }
        Service::Refused(sign) => format!("takes no session: {}", sign_of_life(sign)),
        Service::NoCommit => "does not finish a commit: its disk hangs, or is full".to_owned(),
        Service::Stopped => {
            "was stopped, and what is left of it can't write; its archive_command may hang".to_owned()
        }
    }
}

/// `; promote_command exited with 0 after 1.200 s`, for each command; empty without any.
pub(super) fn commands(runs: &[CommandRun]) -> String {
    let mut text = String::new();
    for run in runs {
        let end = match (run.exit_code, run.signal) {
            _ if run.timed_out => "ran into its deadline".to_owned(),
            (Some(code), _) => format!("exited with {code}"),
            (None, Some(signal)) => format!("was killed by signal {signal}"),
            (None, None) => "ended in an unknown way".to_owned(),
        };
        text.push_str(&format!("; {} {end} after {}", run.name, run.took));
        if run.exit_code != Some(0) && !run.output.is_empty() {
            text.push_str(&format!(" and said: {}", run.output.trim()));
        }
    }
    text
}

/// The time from a record to a later instant of the same clock.
pub(super) fn left(record: &crate::events::Record, until: pgfo_replay::BootNanos) -> Nanos {
    Nanos(until.nanos_since(record.boot))
}

/// ` in term 4`; empty for term 0.
pub(super) fn in_term(term: Term) -> String {
    if term.0 == 0 { String::new() } else { format!(" in term {term}") }
}

/// Returns a number with its thousands set apart: `12 345`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}
