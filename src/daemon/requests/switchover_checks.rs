//! The checks that `pgfo switchover` prints. This module evaluates the answers of the members' PostgreSQL instances, and runs
//! no queries itself.

use crate::core::Nanos;
use crate::daemon::api::switchover::Check;
use crate::postgres::{BEHIND_BYTES_MAX, Primary, Prospects};
use crate::story::grouped;

/// The largest acceptable replay lag in seconds. A promotion first replays the remaining WAL, and writes wait meanwhile.
const REPLAY_LAG_S_MAX: f64 = 5.0;
/// The largest acceptable number of unarchived WAL files. The shutdown gives the archiver half a second and a standby archives
/// nothing, so a larger backlog would be missing from the archive.
const UNARCHIVED_MAX: u64 = 16;

/// The answers that the checks evaluate.
pub(crate) struct Seen<'a> {
    pub(crate) primary: Primary,
    /// The successor's name, and the `application_name` under which it streams.
    pub(crate) to: (&'a str, &'a str),
    pub(crate) successor: Prospects,
    /// The current primary, with its name.
    pub(crate) old: (&'a str, Prospects),
    /// The other standbys that answered.
    pub(crate) others: Vec<(&'a str, Prospects)>,
    pub(crate) drain: Nanos,
}

impl Seen<'_> {
    pub(crate) fn checks(&self) -> Vec<Check> {
        let mut checks = vec![self.lag(), self.replay()];
        checks.extend(self.receivers());
        checks.extend([self.transactions(), self.prepared(), self.archive(), self.slots(), self.senders()]);
        checks.push(self.settings());
        checks
    }

    fn lag(&self) -> Check {
        let to = self.to.0;
        match &self.primary.successor {
            None => Check::note("lag", format!("the primary does not report the replication lag of {to}")),
            Some(s) => {
                let text = format!("{to} is {} bytes behind", grouped(s.behind_bytes));
                Check::of("lag", text, s.behind_bytes > BEHIND_BYTES_MAX)
            }
        }
    }

    fn replay(&self) -> Check {
        let to = self.to.0;
        if self.successor.replay_paused {
            let text = format!("WAL replay is paused on {to}: run `SELECT pg_wal_replay_resume()` there");
            return Check::forbids("replay", text);
        }
        let Some(s) = &self.primary.successor else {
            return Check::fine("replay", format!("{to} is replaying WAL"));
        };
        // PostgreSQL keeps the last lag for a while after the standby has caught up.
        let since = s.replay_lag_s.filter(|_| s.to_replay_bytes > 0).unwrap_or(0.0);
        let text =
            format!("{to} has {} bytes to replay, a replay lag of {since:.1} s", grouped(s.to_replay_bytes));
        Check::of("replay", text, since > REPLAY_LAG_S_MAX)
    }

    fn receivers(&self) -> Option<Check> {
        let last = self.primary.most_behind.as_ref();
        let last = last.filter(|r| r.behind_bytes > BEHIND_BYTES_MAX && r.name != self.to.1)?;
        let (name, bytes) = (&last.name, grouped(last.behind_bytes));
        Some(Check::forbids(
            "receivers",
            format!("{name} is {bytes} bytes behind, and the primary's shutdown would wait for it"),
        ))
    }

    fn transactions(&self) -> Check {
        let (oldest, drain) = (self.primary.oldest_s.unwrap_or(0.0), self.drain);
        match self.primary.open {
            0 => Check::fine("transactions", "no transaction is open".to_owned()),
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
        let (to, Primary { failover_slots, other_logical_slots, .. }) = (self.to.0, &self.primary);
        let lost = failover_slots.iter().filter(|slot| !self.successor.synced_slots.contains(slot));
        let lost: Vec<&str> = lost.map(String::as_str).collect();
        if !lost.is_empty() {
            let text = format!(
                "{to} has no copy of the failover slots {}: set sync_replication_slots = on there, or drop them",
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
        let text = format!("{} has {has} WAL senders for {needed} receivers", self.to.0);
        match has < needed {
            true => Check::forbids("senders", format!("{text}: raise max_wal_senders")),
            false => Check::fine("senders", text),
        }
    }

    /// The switchover restarts the former primary, but not the other standbys.
    fn settings(&self) -> Check {
        let to = self.to.0;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::Successor;

    /// Applies `change` to a healthy state, and returns the checks that block the switchover.
    fn forbidden(change: impl FnOnce(&mut Seen<'_>)) -> Vec<String> {
        let limits = [("max_connections".to_owned(), 100), ("max_wal_senders".to_owned(), 3)];
        let member = |receivers| Prospects {
            receivers,
            limits: limits.clone().into(),
            limits_after_restart: limits.clone().into(),
            ..Prospects::default()
        };
        let successor = Some(Successor { behind_bytes: 0, to_replay_bytes: 0, replay_lag_s: None });
        let mut seen = Seen {
            primary: Primary { successor, ..Primary::default() },
            to: ("b", "b"),
            successor: member(1),
            old: ("a", member(2)),
            others: vec![("c", member(0))],
            drain: Nanos(0),
        };
        change(&mut seen);
        seen.checks().into_iter().filter(|check| check.forbids).map(|check| check.check).collect()
    }

    #[test]
    fn each_check_forbids_from_its_bound_on() {
        assert_eq!(forbidden(|_| {}), [""; 0]);
        assert_eq!(forbidden(|s| s.successor.receivers = 2), ["senders"]);
        assert_eq!(forbidden(|s| s.primary.unarchived = UNARCHIVED_MAX), [""; 0]);
        assert_eq!(forbidden(|s| s.primary.unarchived = UNARCHIVED_MAX + 1), ["archive"]);
        let lags =
            |to_replay_bytes| Some(Successor { behind_bytes: 0, to_replay_bytes, replay_lag_s: Some(6.0) });
        assert_eq!(forbidden(|s| s.primary.successor = lags(1)), ["replay"]);
        assert_eq!(forbidden(|s| s.primary.successor = lags(0)), [""; 0], "it has caught up");
    }

    #[test]
    fn only_the_old_primary_gets_its_settings_on_the_way() {
        let raise =
            |limits: &mut crate::postgres::Limits| limits.extend([("max_connections".to_owned(), 200)]);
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
