//! The checks that `pgfo switchover` prints. This module evaluates the heartbeats and the answers of the members' PostgreSQL
//! instances, and runs no queries itself.

use super::exclusion::Standbys;
use pgfo_api::exclusion::STRICT_REMEDY;
use pgfo_api::switchover::{Check, UNLOGGED_CHECK, VOTES_CHECK};
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{MemberId, NoSwitchover, Refusal, SyncObstacle};
use pgfo_operator::members::ability;
use pgfo_postgres::{BEHIND_BYTES_MAX, Primary, Prospects, REPLAY_QUICK, ReplayProgress, Unlogged};
use pgfo_story::{grouped, no_switchover, refusal};
use std::time::Duration;

/// The longest acceptable time to replay the backlog. A promotion first replays the remaining WAL, and writes wait meanwhile.
const REPLAY_MAX: Duration = Duration::from_secs(5);
/// The largest acceptable number of unarchived WAL files. The shutdown gives the archiver half a second and a standby archives
/// nothing, so a larger backlog would be missing from the archive.
const UNARCHIVED_MAX: u64 = 16;

/// The answers that the checks evaluate.
pub(crate) struct Seen<'a> {
    pub(crate) primary: Primary,
    /// The primary's unlogged relations, or why they are unknown.
    pub(crate) unlogged: Result<Vec<Unlogged>, String>,
    /// The successor's name.
    pub(crate) to: &'a str,
    pub(crate) progress: ReplayProgress,
    pub(crate) successor: Prospects,
    /// The current primary, with its name.
    pub(crate) old: (&'a str, Prospects),
    /// The other standbys that answered.
    pub(crate) others: Vec<(&'a str, Prospects)>,
    /// The slots through which the other members will stream from the successor.
    pub(crate) follower_slots: Vec<String>,
    pub(crate) drain: Nanos,
}

impl Seen<'_> {
    pub(crate) fn checks(&self) -> Vec<Check> {
        let mut checks = vec![self.lag(), self.replay()];
        checks.extend(self.receivers().or_else(|| self.consumers()));
        checks.extend([self.transactions(), self.prepared(), self.archive(), self.slots(), self.senders()]);
        checks.extend([self.settings(), self.unlogged(), self.backup()]);
        checks.extend(self.decoding());
        checks
    }

    fn lag(&self) -> Check {
        let behind = self.progress.behind_bytes;
        Check::of(
            "lag",
            format!("{} is {} bytes behind", self.to, grouped(behind)),
            behind > BEHIND_BYTES_MAX,
        )
    }

    fn replay(&self) -> Check {
        let (to, progress) = (self.to, &self.progress);
        if self.successor.replay_paused {
            let text = format!("WAL replay is paused on {to}: run `SELECT pg_wal_replay_resume()` there");
            return Check::forbids("replay", text);
        }
        let backlog = format!("{to} has {} bytes to replay", grouped(progress.backlog_bytes));
        let event = progress.wait_event.as_deref().unwrap_or_default();
        let (left, why) = match progress.time_left() {
            Some(left) if left <= REPLAY_QUICK => return Check::fine("replay", backlog),
            _ if event == "RecoveryApplyDelay" => {
                let delay = progress.delay.as_secs_f64();
                (progress.delay, format!("and delays replay by {delay:.1} s (recovery_min_apply_delay)"))
            }
            Some(left) => (left, format!("which would stop writes for about {:.1} s", left.as_secs_f64())),
            None => {
                let is_conflict = event.starts_with("RecoveryConflict")
                    || ["relation", "BufferPin", "BufferCleanup"].contains(&event);
                let remedy = if is_conflict {
                    "end the query that blocks it there"
                } else {
                    "see PostgreSQL's log there"
                };
                let observed = progress.observed.as_secs_f64();
                (Duration::MAX, format!("and replay made no progress in {observed:.1} s: {remedy}"))
            }
        };
        let text = format!("{backlog}, {why}");
        if left > REPLAY_MAX { Check::forbids("replay", text) } else { Check::note("replay", text) }
    }

    fn receivers(&self) -> Option<Check> {
        let last = self.primary.most_behind.as_ref().filter(|r| r.behind_bytes > BEHIND_BYTES_MAX)?;
        let (name, bytes) = (&last.name, grouped(last.behind_bytes));
        Some(Check::forbids(
            "receivers",
            format!("{name} is {bytes} bytes behind, and the primary's shutdown would wait for it"),
        ))
    }

    /// A consumer that has all WAL may confirm it only when the shutdown asks, or never.
    fn consumers(&self) -> Option<Check> {
        let slots = self.primary.unconfirmed_slots.join(", ");
        let text = format!(
            "the consumers of the logical slots {slots} have not confirmed recent WAL; unless they do, the primary's shutdown \
             is forced after a few seconds"
        );
        (!slots.is_empty()).then(|| Check::note("receivers", text))
    }

    fn unlogged(&self) -> Check {
        let describe = |Unlogged { database, names, more }: &Unlogged| match (names.join(", "), more) {
            (names, _) if names.is_empty() => format!("some in database {database}"),
            (names, 0) => format!("{names} in database {database}"),
            (names, _) => format!("{names} and up to {more} more in database {database}"),
        };
        let text = match &self.unlogged {
            Ok(found) if found.is_empty() => {
                return Check::fine(UNLOGGED_CHECK, "there is no unlogged table with rows".to_owned());
            }
            Ok(found) => format!(
                "unlogged tables will be empty afterwards: {}; to keep their rows, run ALTER TABLE … SET LOGGED first",
                found.iter().map(describe).collect::<Vec<_>>().join("; ")
            ),
            Err(why) => format!(
                "unlogged tables would be emptied, and {} was not checked for them: {why}",
                self.old.0
            ),
        };
        Check::note(UNLOGGED_CHECK, text)
    }

    /// The shutdown aborts a backup of the primary, and the promotion invalidates a backup of the successor.
    fn backup(&self) -> Check {
        let sources = [(self.old.0, &self.old.1), (self.to, &self.successor)].into_iter();
        let running =
            sources.flat_map(|(name, at)| at.backups.iter().map(move |one| format!("{one} on {name}")));
        match running.collect::<Vec<_>>().join(", ") {
            running if running.is_empty() => Check::fine("backup", "no base backup is running".to_owned()),
            running => Check::note("backup", format!("a running base backup will fail: {running}")),
        }
    }

    /// Logical decoding from a failover slot waits for every slot in `synchronized_standby_slots`.
    fn decoding(&self) -> Option<Check> {
        let Prospects { synchronized_standby_slots: awaited, active_slots, .. } = &self.successor;
        let is_used = |slot: &String| self.follower_slots.contains(slot) || active_slots.contains(slot);
        // The successor's daemon replaces its placeholder.
        let unused = awaited.iter().filter(|slot| !is_used(slot) && *slot != pgfo_postgres::AWAITS_STANDBY);
        let (to, unused) = (self.to, unused.map(String::as_str).collect::<Vec<_>>().join(", "));
        let text = format!(
            "logical decoding from failover slots will stall: synchronized_standby_slots on {to} names {unused}, which no \
             standby of {to} will use; change the setting there"
        );
        (!unused.is_empty()).then(|| Check::note("decoding", text))
    }

    fn transactions(&self) -> Check {
        let (oldest, drain) = (self.primary.oldest_s.unwrap_or(0.0), self.drain);
        match self.primary.open {
            0 => Check::fine("transactions", "no transaction is open".to_owned()),
            1 => Check::note(
                "transactions",
                format!("a transaction has been open for {oldest:.1} s; it gets {drain} to finish"),
            ),
            n => Check::note(
                "transactions",
                format!(
                    "{n} transactions are open, the oldest for {oldest:.1} s; they get {drain} to finish"
                ),
            ),
        }
    }

    fn prepared(&self) -> Check {
        match self.primary.prepared {
            0 => Check::fine("prepared", "no transaction is prepared".to_owned()),
            n => Check::note(
                "prepared",
                format!("{n} prepared transactions will carry over to the new primary"),
            ),
        }
    }

    fn archive(&self) -> Check {
        let waits = self.primary.unarchived;
        let text = format!("{waits} WAL files are not archived yet");
        match waits {
            // One file is normally being archived at any time.
            0 | 1 => Check::fine("archive", "there is no backlog of WAL to archive".to_owned()),
            2..=UNARCHIVED_MAX => Check::note(
                "archive",
                format!("{text}; `pgfo status` reports any that remain after the switchover"),
            ),
            _ => Check::forbids(
                "archive",
                format!("{text}, and would be missing from the archive: wait for the archiver to catch up"),
            ),
        }
    }

    fn slots(&self) -> Check {
        let (to, Primary { failover_slots, other_logical_slots, .. }) = (self.to, &self.primary);
        let lost = failover_slots.iter().filter(|slot| !self.successor.synced_slots.contains(slot));
        let lost: Vec<&str> = lost.map(String::as_str).collect();
        if !lost.is_empty() {
            let text = format!(
                "{to} has no copy of the failover slots {}: follow the advice of `pgfo status`, or drop them",
                lost.join(", ")
            );
            return Check::forbids("slots", text);
        }
        if !other_logical_slots.is_empty() {
            let slots = other_logical_slots.join(", ");
            let text = format!(
                "these logical slots will not move to the new primary, because they are not failover slots \
                     (PostgreSQL 17): {slots}"
            );
            return Check::note("slots", text);
        }
        Check::fine(
            "slots",
            match failover_slots.is_empty() {
                true => "there is no logical replication slot".to_owned(),
                false => format!("{to} has the failover slots {}", failover_slots.join(", ")),
            },
        )
    }

    /// After the switchover, the former primary replaces the successor among the WAL receivers.
    fn senders(&self) -> Check {
        let needed = self.old.1.receivers + self.successor.receivers;
        let has = self.successor.limits.get("max_wal_senders").copied().unwrap_or(0);
        let text = format!("{} has {has} WAL senders for {needed} receivers", self.to);
        match has < needed {
            true => Check::forbids("senders", format!("{text}: raise max_wal_senders")),
            false => Check::fine("senders", text),
        }
    }

    /// The switchover restarts the former primary, but not the other standbys.
    fn settings(&self) -> Check {
        let to = self.to;
        let others = self.others.iter().map(|(name, other)| (*name, &other.limits));
        for (member, limits) in [(self.old.0, &self.old.1.limits_after_restart)].into_iter().chain(others) {
            for (name, own) in limits {
                if let Some(theirs) = self.successor.limits.get(name).filter(|theirs| *theirs > own) {
                    let then = if member == self.old.0 { "" } else { ", and restart it" };
                    let text = format!(
                        "{member} could not follow the new primary: {name} is {own} there, but {theirs} on {to}; \
                         raise it on {member}{then}"
                    );
                    return Check::forbids("settings", text);
                }
            }
        }
        Check::fine("settings", format!("no standby-critical setting is lower than on {to}"))
    }
}

/// L4: returns whether a voter's daemon has just started. That member can neither vote nor report its position yet.
pub(super) fn has_silent_voter(view: &MemberView) -> bool {
    view.settings
        .ids()
        .any(|member| matches!(ability(view, member), Some(Err(Refusal::SilentAfterRestart { .. }))))
}

/// Returns why the election after the primary's shutdown would fail, or would have another winner than `to`.
pub(super) fn election(view: &MemberView, to: MemberId) -> Option<Check> {
    // A voter that cannot vote cannot freeze either, not even for itself. A member without a vote can.
    if let Some(Err(why)) = ability(view, to).filter(|ability| *ability != Err(Refusal::NoVoter)) {
        let (name, why) = (view.settings.name(to), refusal(&view.settings, to, &why));
        return Some(Check::forbids("election", format!("{name} cannot run for election now: {why}")));
    }
    let is_able = |member: MemberId| ability(view, member) == Some(Ok(()));
    if view.is_quorum(is_able) {
        return None;
    }
    let able = view.settings.ids().filter(|member| is_able(*member)).count();
    let why = NoSwitchover::TooFewCanVote {
        able: u8::try_from(able).unwrap_or(u8::MAX),
        needed: view.quorum().needed_u8(),
    };
    Some(Check::forbids("election", no_switchover(&view.settings, &why)))
}

/// Warns if the successor would depend on the votes of the location that the primary role leaves.
pub(super) fn votes(view: &MemberView, primary: MemberId, to: MemberId) -> Option<Check> {
    let (old, new) = view.settings.location(primary).zip(view.settings.location(to))?;
    let depends = old != new && !view.is_blocking(|member| view.settings.location(member) != Some(old));
    let remedy = match view.is_passive(to) {
        true => format!("`pgfo location swap {new}` moves both the primary and the votes"),
        false if depends => "see `pgfo location list`".to_owned(),
        false => return None,
    };
    let name = view.settings.name(to);
    Some(Check::note(
        VOTES_CHECK,
        format!(
            "the votes stay behind, so {name} stops accepting writes if location {new} is cut off; {remedy}"
        ),
    ))
}

/// Q7: says how many copies commits have until the former primary is back. The successor need not be a synchronous standby,
/// because it is elected only once it has all WAL of the primary.
pub(super) fn commits(view: &MemberView, primary: MemberId, to: MemberId) -> Option<Check> {
    let standbys = Standbys::of(view)?;
    let (old, name) = (view.settings.name(primary), view.settings.name(to));
    let (remaining, wanted) = (standbys.remaining_without(to), usize::from(standbys.policy.standbys));
    let obstacle = view.sync_standing_of(primary).and_then(|standing| standing.obstacle);
    let never_confirms =
        !view.votes(primary) || matches!(obstacle, Some(SyncObstacle::OptedOut | SyncObstacle::FsyncOff));
    if never_confirms && remaining < standbys.required {
        let why =
            format!("replication.policy is strict, and {old} cannot confirm commits in place of {name}");
        return Some(Check::forbids("commits", format!("{why}: {STRICT_REMEDY}")));
    }
    let until = match never_confirms {
        true => "until another standby confirms them".to_owned(),
        false => format!("until {old} is back as a standby"),
    };
    let text = if remaining < standbys.required {
        format!("commits will wait {until}, because replication.policy is strict")
    } else if remaining == 0 {
        format!("commits will have only one copy, on {name}, {until}")
    } else if remaining < wanted {
        format!("commits will have {} copies instead of {} {until}", remaining + 1, wanted + 1)
    } else if standbys.confirms(to) {
        return Some(Check::fine(
            "commits",
            format!("{name} is a synchronous standby, and enough others remain"),
        ));
    } else {
        let text =
            format!("{name} is not a synchronous standby, but receives every commit before its promotion");
        return Some(Check::fine("commits", text));
    };
    Some(Check::note("commits", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `change` to a healthy state, and returns the checks that block the switchover.
    fn forbidden(change: impl FnOnce(&mut Seen<'_>)) -> Vec<String> {
        checks(change).into_iter().filter(|check| check.forbids).map(|check| check.check).collect()
    }

    fn warned(change: impl FnOnce(&mut Seen<'_>)) -> String {
        checks(change).into_iter().filter(|check| check.note).map(|check| check.says).collect()
    }

    fn checks(change: impl FnOnce(&mut Seen<'_>)) -> Vec<Check> {
        let limits = [("max_connections".to_owned(), 100), ("max_wal_senders".to_owned(), 3)];
        let member = |receivers| Prospects {
            receivers,
            limits: limits.clone().into(),
            limits_after_restart: limits.clone().into(),
            ..Prospects::default()
        };
        let mut seen = Seen {
            primary: Primary::default(),
            unlogged: Ok(Vec::new()),
            to: "b",
            progress: ReplayProgress::default(),
            follower_slots: vec!["a".to_owned()],
            successor: member(1),
            old: ("a", member(2)),
            others: vec![("c", member(0))],
            drain: Nanos(0),
        };
        change(&mut seen);
        seen.checks()
    }

    #[test]
    fn each_check_forbids_from_its_bound_on() {
        assert_eq!(forbidden(|_| {}), [""; 0]);
        assert_eq!(forbidden(|s| s.successor.receivers = 2), ["senders"]);
        assert_eq!(forbidden(|s| s.primary.unarchived = UNARCHIVED_MAX), [""; 0]);
        assert_eq!(forbidden(|s| s.primary.unarchived = UNARCHIVED_MAX + 1), ["archive"]);
        let observed = Duration::from_secs(1);
        let replays = |backlog_bytes, replayed_bytes| ReplayProgress {
            backlog_bytes,
            replayed_bytes,
            observed,
            ..ReplayProgress::default()
        };
        assert_eq!(forbidden(|s| s.progress = replays(5_000, 1_000)), [""; 0]);
        assert_eq!(forbidden(|s| s.progress = replays(5_001, 1_000)), ["replay"]);
        assert_eq!(forbidden(|s| s.progress = replays(1, 0)), ["replay"]);
        assert_eq!(forbidden(|s| s.progress.behind_bytes = BEHIND_BYTES_MAX + 1), ["lag"]);
        let delayed = |seconds| ReplayProgress {
            wait_event: Some("RecoveryApplyDelay".to_owned()),
            delay: Duration::from_secs(seconds),
            ..replays(1, 0)
        };
        assert_eq!(forbidden(|s| s.progress = delayed(5)), [""; 0]);
        assert_eq!(forbidden(|s| s.progress = delayed(6)), ["replay"]);
    }

    #[test]
    fn what_a_switchover_breaks_is_a_warning() {
        assert_eq!(warned(|s| s.successor.synchronized_standby_slots = vec!["a".to_owned()]), "");
        let stalls =
            warned(|s| s.successor.synchronized_standby_slots = vec!["a".to_owned(), "b".to_owned()]);
        assert!(stalls.contains("on b names b, which"), "{stalls}");
        assert!(warned(|s| s.primary.unconfirmed_slots = vec!["cdc".to_owned()]).contains("slots cdc have"));
        assert!(warned(|s| s.successor.backups = vec!["barman".to_owned()]).ends_with("barman on b"));
        assert!(
            warned(|s| s.unlogged = Err("too old".to_owned()))
                .ends_with("a was not checked for them: too old")
        );
    }

    #[test]
    fn only_the_old_primary_gets_its_settings_on_the_way() {
        let raise = |limits: &mut pgfo_postgres::Limits| limits.extend([("max_connections".to_owned(), 200)]);
        let raised = |s: &mut Seen<'_>| {
            raise(&mut s.successor.limits);
            raise(&mut s.old.1.limits_after_restart);
            raise(&mut s.others[0].1.limits_after_restart);
        };
        assert_eq!(forbidden(raised), ["settings"]);
        let restarted = |s: &mut Seen<'_>| {
            raised(s);
            raise(&mut s.others[0].1.limits);
        };
        assert_eq!(forbidden(restarted), [""; 0]);
    }
}
