//! The key of each member, and the rules by which a key is admitted, adopted and retired (K1 to K3). This file does no I/O.
//!
//! The members exchange their lists and merge them. The result does not depend on the order of the merges, and a retired key
//! stays retired, so the lists need no quorum.

use derive_more::Display;
use pgfo_events::Incarnation;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

/// The first 128 bits of the SHA-256 digest of a public key in DER format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[serde(into = "String", try_from = "String")]
#[display("{_0:032x}")]
pub struct Fingerprint(u128);

impl Fingerprint {
    pub fn of(public_key: &[u8]) -> Self {
        Self(Sha256::digest(public_key).iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte)))
    }
}

impl FromStr for Fingerprint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_valid = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| is_valid);
        number.map(Self).ok_or_else(|| {
            "a key is written as 32 hexadecimal digits, as `pgfo cert show` prints it".to_owned()
        })
    }
}

impl From<Fingerprint> for String {
    fn from(key: Fingerprint) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// Why a key is refused. The reason is sent to the refused side, so new variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyObjection {
    Retired,
    InvitationExpired,
    Unlisted,
    /// The invitation of a removed member was presented.
    Removed,
}

impl KeyObjection {
    /// Returns the reason and the remedy, in words that fit both sides of the connection.
    pub fn describe(self, name: &str, key: Fingerprint) -> String {
        match self {
            Self::Retired => format!(
                "the key {key} of {name} was retired, because its host, certificate or invitation was replaced: on a \
                 replaced host, stop and disable that member's units and its PostgreSQL, as members.md describes; \
                 otherwise use the newer certificate or invitation, or create a certificate with `pgfo cert member`"
            ),
            Self::InvitationExpired => format!(
                "the invitation of {name} expired before it was used: create a new one with `pgfo invite {name}`, and run \
                 `pgfo join` with it"
            ),
            Self::Removed => {
                format!("{name} was removed from the cluster: invite it again with `pgfo invite {name}`")
            }
            Self::Unlisted => format!(
                "the member list names another key for {name}: if the host with the key {key} is the real {name}, run \
                 `pgfo member set {name} key={key}` on another member; otherwise stop pgfo on that host"
            ),
        }
    }
}

/// A key that a process has presented under a member's name, with a valid certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presented {
    pub key: Fingerprint,
    /// The event log of that process.
    pub log: Incarnation,
    /// Whether the process answered at the member's address.
    pub is_at_address: bool,
}

/// The entry of one member. Times are in seconds since 1970-01-01 UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    key: Fingerprint,
    /// Increases with each change.
    serial: u64,
    changed: i64,
    /// The event log with which the key was last presented.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    log: Option<Incarnation>,
    /// The expiry of an invitation that has not been used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<i64>,
    /// The keys and expiries of earlier invitations that may be used instead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    earlier: BTreeMap<Fingerprint, i64>,
    /// Whether the member was removed. `pgfo member add` may then bring it back on the same host or on another one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    vacant: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    retired: BTreeSet<Fingerprint>,
}

impl Entry {
    /// Returns the expiry of `key`, if it belongs to an unused invitation.
    fn expiry_of(&self, key: Fingerprint) -> Option<i64> {
        self.expires.filter(|_| self.key == key).or_else(|| self.earlier.get(&key).copied())
    }
}

/// The entries by member name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyList {
    members: BTreeMap<String, Entry>,
}

impl KeyList {
    /// Returns the key of a member, unless it is unknown or retired.
    pub fn key_of(&self, name: &str) -> Option<Fingerprint> {
        self.members.get(name).map(|entry| entry.key).filter(|key| !self.is_retired(name, *key))
    }

    /// Returns when the unused invitation of a member expires.
    pub fn invitation_of(&self, name: &str) -> Option<i64> {
        self.members.get(name)?.expires
    }

    pub fn is_retired(&self, name: &str, key: Fingerprint) -> bool {
        self.members.get(name).is_some_and(|entry| entry.retired.contains(&key))
    }

    /// K1: decides whether a process may connect as `name`.
    pub fn judge(&self, name: &str, seen: Presented, is_removed: bool, now: i64) -> Result<(), KeyObjection> {
        let Some(entry) = self.members.get(name) else { return Ok(()) };
        if entry.retired.contains(&seen.key) {
            return Err(KeyObjection::Retired);
        }
        if let Some(expires) = entry.expiry_of(seen.key) {
            return if now < expires { Ok(()) } else { Err(KeyObjection::InvitationExpired) };
        }
        let is_admitted = if entry.key == seen.key {
            // The former host must not take the place of its replacement at another address.
            !entry.vacant || is_removed || seen.is_at_address
        } else {
            // A new key with the same event log is a renewed certificate.
            entry.log == Some(seen.log) || entry.vacant && !is_removed
        };
        if is_admitted { Ok(()) } else { Err(KeyObjection::Unlisted) }
    }

    /// Returns whether an open connection may continue. It outlasts the renewal of its certificate, but not a change of host.
    pub fn keeps(&self, name: &str, key: Fingerprint, log: Incarnation) -> bool {
        let is_own =
            |entry: &Entry| entry.key == key && !entry.retired.contains(&key) || entry.log == Some(log);
        self.members.get(name).is_none_or(is_own)
    }

    /// K1: adopts a key that [`Self::judge`] has admitted.
    pub fn adopt(&mut self, name: &str, seen: Presented, now: i64) {
        let is_known = |entry: &Entry| {
            entry.key == seen.key && entry.log == Some(seen.log) && entry.expires.is_none() && !entry.vacant
        };
        if !self.members.get(name).is_some_and(is_known) {
            self.replace(name, seen.key, Some(seen.log), None, now);
        }
    }

    /// Names the key of a member, and retires its previous key. An invitation's key `expires` unless it is used before then.
    pub fn set(
        &mut self,
        name: &str,
        key: Fingerprint,
        expires: Option<i64>,
        now: i64,
    ) -> Result<(), KeyObjection> {
        if self.is_retired(name, key) {
            return Err(KeyObjection::Retired);
        }
        let log = self.members.get(name).filter(|entry| entry.key == key).and_then(|entry| entry.log);
        self.replace(name, key, log, expires, now);
        Ok(())
    }

    /// Like [`Self::set`], for another invitation of a member that has not joined. The first invitation that is used retires the others.
    pub fn invite_again(
        &mut self,
        name: &str,
        key: Fingerprint,
        expires: i64,
        now: i64,
    ) -> Result<(), KeyObjection> {
        let before = self.members.get(name).filter(|entry| entry.log.is_none() && !entry.vacant).cloned();
        self.set(name, key, Some(expires), now)?;
        if let (Some(before), Some(entry)) = (before, self.members.get_mut(name)) {
            (entry.retired, entry.earlier) = (before.retired, before.earlier);
            entry.earlier.insert(before.key, before.expires.unwrap_or(i64::MAX));
        }
        Ok(())
    }

    /// Records that an invitation is in use, so that it does not expire while its host copies the data.
    pub fn redeem(&mut self, name: &str, key: Fingerprint, now: i64) {
        let is_valid = |entry: &Entry| {
            !entry.retired.contains(&key) && entry.expiry_of(key).is_some_and(|expires| now < expires)
        };
        if self.members.get(name).is_some_and(is_valid) {
            self.replace(name, key, None, None, now);
        }
    }

    /// Records that a member is removed, unless its replacement is already invited. Each member records that for itself, so the
    /// serial number stays the same.
    pub fn vacate(&mut self, name: &str, now: i64) {
        if let Some(entry) = self.members.get_mut(name) {
            entry.vacant |= entry.expires.is_none_or(|expires| now >= expires);
        }
    }

    /// K3: records that another member refuses this member's own key as retired. The event log is forgotten too, so that the
    /// members that merge this entry close their connections to this host.
    pub fn retire(&mut self, name: &str, key: Fingerprint) {
        let Some(entry) = self.members.get_mut(name) else { return };
        if entry.retired.insert(key) && entry.key == key {
            entry.serial = entry.serial.saturating_add(1);
            entry.log = None;
        }
    }

    /// Returns the list with the entry of one member only.
    #[must_use]
    pub fn only_of(mut self, name: &str) -> Self {
        self.members.retain(|member, _| member == name);
        self
    }

    /// K3: takes the newer entries of another member's list, and all of its retired keys.
    pub fn merge(&mut self, other: &Self) {
        for (name, theirs) in &other.members {
            let ours = self.members.entry(name.clone()).or_insert_with(|| theirs.clone());
            let retired = &ours.retired | &theirs.retired;
            // Of two adoptions the earlier one counts, because a member that lost its list adopts whichever key it sees first.
            let rank = |e: &Entry| {
                (!retired.contains(&e.key), e.serial, Reverse(e.changed), e.key, e.log, e.expires)
            };
            if rank(theirs) > rank(ours) {
                *ours = theirs.clone();
            }
            ours.retired = retired;
        }
    }

    fn replace(
        &mut self,
        name: &str,
        key: Fingerprint,
        log: Option<Incarnation>,
        expires: Option<i64>,
        now: i64,
    ) {
        let (serial, retired) = self.members.remove(name).map_or_else(Default::default, |mut before| {
            before
                .retired
                .extend(before.earlier.into_keys().chain([before.key]).filter(|before| *before != key));
            (before.serial, before.retired)
        });
        let serial = serial.saturating_add(1);
        self.members.insert(
            name.to_owned(),
            Entry {
                key,
                serial,
                changed: now,
                log,
                expires,
                earlier: BTreeMap::new(),
                vacant: false,
                retired,
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::KeyObjection::{InvitationExpired, Retired, Unlisted};
    use super::*;

    const fn seen(key: u128, log: u64) -> Presented {
        Presented { key: Fingerprint(key), log: Incarnation(log), is_at_address: false }
    }

    fn adopted(key: u128, log: u64, now: i64) -> KeyList {
        let mut list = KeyList::default();
        assert_eq!(list.judge("a", seen(key, log), false, now), Ok(()));
        list.adopt("a", seen(key, log), now);
        list
    }

    #[test]
    fn a_member_changes_its_key_or_its_log_but_not_both_at_once() {
        let mut list = adopted(1, 10, 0);
        assert_eq!(list.judge("a", seen(1, 11), false, 0), Ok(()));
        assert_eq!(list.judge("a", seen(2, 11), false, 0), Err(Unlisted));
        assert_eq!(list.judge("a", seen(2, 10), false, 0), Ok(()));
        list.adopt("a", seen(2, 10), 0);
        assert_eq!(list.judge("a", seen(1, 10), false, 0), Err(Retired));
        assert!(list.keeps("a", Fingerprint(1), Incarnation(10)));
        assert_eq!(list.set("a", Fingerprint(1), None, 0), Err(Retired));
    }

    #[test]
    fn an_invitation_retires_the_former_host_and_expires_unless_it_is_used() {
        let mut list = adopted(1, 10, 0);
        list.set("a", Fingerprint(2), Some(100), 0).unwrap();
        list.vacate("a", 1);
        assert_eq!(list.judge("a", seen(1, 10), true, 1), Err(Retired));
        assert!(!list.keeps("a", Fingerprint(1), Incarnation(10)));
        assert_eq!(list.judge("a", seen(3, 10), false, 1), Err(Unlisted));
        assert_eq!(list.judge("a", seen(2, 11), false, 99), Ok(()));
        list.redeem("a", Fingerprint(2), 100);
        assert_eq!(list.judge("a", seen(2, 11), false, 100), Err(InvitationExpired));
        list.redeem("a", Fingerprint(2), 99);
        assert_eq!(list.judge("a", seen(2, 11), false, 1000), Ok(()));
    }

    #[test]
    fn of_repeated_invitations_only_the_first_that_is_used_remains() {
        let mut list = KeyList::default();
        (1..=3).for_each(|key| list.invite_again("a", Fingerprint(key), 100, 0).unwrap());
        assert_eq!(list.judge("a", seen(1, 10), false, 100), Err(InvitationExpired));
        list.redeem("a", Fingerprint(2), 50);
        let judged = [1, 2, 3].map(|key| list.judge("a", seen(key, 10), false, 1000));
        assert_eq!(judged, [Err(Retired), Ok(()), Err(Retired)]);
    }

    #[test]
    fn a_member_that_is_added_again_is_its_former_host_only_at_its_address() {
        let mut list = adopted(1, 10, 0);
        list.vacate("a", 0);
        assert_eq!(list.judge("a", seen(1, 10), true, 0), Ok(()), "it must learn of its removal");
        assert_eq!(list.judge("a", seen(2, 11), true, 0), Err(Unlisted));
        assert_eq!(list.judge("a", seen(1, 10), false, 0), Err(Unlisted));
        assert_eq!(list.judge("a", Presented { is_at_address: true, ..seen(1, 10) }, false, 0), Ok(()));
        assert_eq!(list.judge("a", seen(2, 11), false, 0), Ok(()));
        list.adopt("a", seen(2, 11), 0);
        assert_eq!(list.judge("a", seen(1, 10), false, 0), Err(Retired));
        assert_eq!(list.judge("a", seen(3, 12), false, 0), Err(Unlisted));
    }

    #[test]
    fn merges_agree_in_any_order_and_never_revive_a_key() {
        let mut replaced = adopted(1, 10, 0);
        replaced.set("a", Fingerprint(2), None, 5).unwrap();
        // This member missed the replacement, and has seen the former host with several new logs.
        let mut stale = adopted(1, 10, 0);
        (11..20).for_each(|log| stale.adopt("a", seen(1, log), 6));
        let lists = [replaced, stale, adopted(3, 30, 7), KeyList::default()];
        let merged = |order: [usize; 4]| {
            let mut all = KeyList::default();
            order.iter().for_each(|at| all.merge(&lists[*at]));
            all.merge(&lists[0]);
            all
        };
        for order in [[3, 2, 1, 0], [1, 0, 3, 2], [2, 0, 1, 3]] {
            assert_eq!(merged(order), merged([0, 1, 2, 3]));
            assert_eq!(merged(order).key_of("a"), Some(Fingerprint(2)));
        }
        let mut later = adopted(3, 30, 7);
        later.merge(&adopted(1, 10, 0));
        assert_eq!(later.key_of("a"), Some(Fingerprint(1)));
    }

    #[test]
    fn a_replaced_host_that_learns_of_its_retirement_is_dropped_by_the_members_that_missed_it() {
        let (mut former, mut stale) = (adopted(1, 10, 0), adopted(1, 10, 0));
        former.retire("a", Fingerprint(1));
        stale.merge(&former);
        assert!(!stale.keeps("a", Fingerprint(1), Incarnation(10)));
        assert_eq!(stale.judge("a", seen(1, 10), false, 0), Err(Retired));
        stale.merge(&adopted(2, 11, 5));
        assert_eq!(stale.key_of("a"), Some(Fingerprint(2)));
    }

    #[test]
    fn the_stored_format_of_release_0_3_is_read() {
        let stored = r#"{"members":{"a":{"key":"00000000000000000000000000000002","serial":2,"changed":5,"log":10,"expires":100,"earlier":{"00000000000000000000000000000003":90},"vacant":true,"retired":["00000000000000000000000000000001"]}}}"#;
        let list: KeyList = serde_json::from_str(stored).unwrap();
        assert_eq!((list.key_of("a"), list.invitation_of("a")), (Some(Fingerprint(2)), Some(100)));
        assert_eq!(serde_json::to_string(&list).unwrap(), stored);
        assert!("+0000000000000000000000000000002".parse::<Fingerprint>().is_err());
    }
}
