//! Compares the local copies with the primary's failover slots, whether pgfo or the operator has set up their synchronization.
//! An election prefers a standby that lacks fewer of them (E5). A member that is promoted without a slot reports it as lost.
//! A member that has seen a primary without a slot reports it if a later primary brings the old slot back.

use super::runner::{Context, Stored, Task, deadline};
use pgfo_actors::Observer;
use pgfo_core::MemberView;
use pgfo_events::{Lsn, MemberId, Observation, Term, Verdict};
use pgfo_postgres::{FailoverSlots, SlotListing};
use pgfo_system::finding::{Check, Finding};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while the primary cannot have failover slots.
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
/// The number of dropped slots that are remembered.
const GONE_MAX: usize = 100;
/// The file in the log directory that holds [`Saved`].
const FILE_NAME: &str = "failover-slots.json";

/// What outlasts the daemon. No server shows that a slot has once existed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// The primary's slots, when this member last saw them as a standby.
    expected: BTreeSet<String>,
    /// The slots that this member lacked at its promotion, and that no primary has had since.
    lost: BTreeSet<String>,
    /// All failover slots that this member last saw, including the expendable and the invalidated ones.
    seen: BTreeSet<String>,
    /// The slots that a primary no longer had, each with a WAL position of that time. A new slot of that name begins later.
    gone: BTreeMap<String, Lsn>,
}

impl Saved {
    /// Records the primary's slots, and returns those that had been dropped before and that no consumer has read since.
    fn note(&mut self, primary: &SlotListing) -> Vec<String> {
        let now = primary.slots.keys().cloned().collect();
        for name in std::mem::replace(&mut self.seen, now).difference(&self.seen) {
            self.gone.entry(name.clone()).or_insert(primary.at);
        }
        self.gone.retain(|name, since| primary.slots.get(name).is_none_or(|slot| slot.confirmed < *since));
        while let Some(oldest) = self.gone.values().min().copied().filter(|_| self.gone.len() > GONE_MAX) {
            self.gone.retain(|_, since| *since > oldest);
        }
        self.gone
            .keys()
            .filter(|name| primary.slots.get(*name).is_some_and(|slot| slot.is_idle))
            .cloned()
            .collect()
    }
}

pub(crate) struct FailoverSlotWatch {
    observer: Observer,
    file: Stored<Saved>,
    saved: Saved,
    /// The primary of the last comparison, and whether it can have failover slots.
    compared: Option<(Primary, bool)>,
    /// Whether the primary has a failover slot that is not expendable.
    has_slot: watch::Sender<bool>,
}

/// A primary, and when its PostgreSQL loaded its configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Primary {
    member: MemberId,
    term: Term,
    loaded: Option<i64>,
}

impl Task for FailoverSlotWatch {
    const NAME: &'static str = "failover slots";

    fn interval(&self) -> Duration {
        if matches!(self.compared, Some((_, false))) { SLOW_INTERVAL } else { INTERVAL }
    }

    fn failed(why: &str) -> Finding {
        let what = format!("this member cannot compare its failover slots with the primary's: {why}");
        Finding::new(Check::SlotSynchronization, what, "see PostgreSQL's log on both members")
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let primary =
            working_primary(&context.view.borrow()).filter(|it| self.compared != Some((*it, false)));
        let mut found = Vec::new();
        if let Some(primary) = primary {
            let missing = u32::try_from(self.compare(context, primary, &mut found).await?)?;
            if missing != context.view.borrow().data.missing_slots {
                self.observer.report(Observation::SlotsCompared { missing }).await;
            }
            self.file.save(&self.saved).await?;
        }
        found.extend(self.saved.lost.iter().map(|slot| lost(slot)));
        Ok(found)
    }
}

impl FailoverSlotWatch {
    pub(crate) fn new(context: &Context, observer: Observer, has_slot: watch::Sender<bool>) -> Self {
        let (file, saved) = Stored::load(context, FILE_NAME);
        Self { observer, file, saved, compared: None, has_slot }
    }

    /// Returns how many of the primary's slots the local instance lacks.
    async fn compare(
        &mut self,
        context: &Context,
        primary: Primary,
        found: &mut Vec<Finding>,
    ) -> anyhow::Result<usize> {
        let (me, saved) = (context.view.borrow().me(), &mut self.saved);
        let slots = FailoverSlots::except(&context.config.borrow().failover.expendable_slots);
        if self.compared != Some((primary, true)) {
            let link = context.connect(primary.member).await?;
            if *saved == Saved::default() && !FailoverSlots::are_possible(&link, deadline()).await? {
                self.compared = Some((primary, false));
                return Ok(0);
            }
            // A former primary keeps its own slots, and PostgreSQL never drops them.
            saved
                .seen
                .extend(SlotListing::of(&context.connect(me).await?, deadline()).await?.slots.into_keys());
            self.compared = Some((primary, true));
        }
        let link = context.link(primary.member).await?;
        let originals = slots.of_primary(&link, deadline()).await?;
        found
            .extend(saved.note(&SlotListing::of(&link, deadline()).await?).iter().map(|slot| returned(slot)));
        // The slots of `pg_failover_slots` are among the originals, but not in the listing.
        let has_slot = !originals.is_disjoint(&saved.seen);
        self.has_slot.send_if_modified(|before| std::mem::replace(before, has_slot) != has_slot);
        let (needed, expected) = if primary.member == me {
            (&saved.lost | &saved.expected, BTreeSet::new())
        } else {
            (saved.lost.clone(), originals)
        };
        (saved.lost, saved.expected) = (slots.missing(&needed, &link, deadline()).await?, expected);
        if saved.expected.is_empty() {
            return Ok(0);
        }
        Ok(slots.missing(&saved.expected, &*context.link(me).await?, deadline()).await?.len())
    }
}

/// Returns the primary, if both it and the local instance answer in their roles.
fn working_primary(view: &MemberView) -> Option<Primary> {
    let (member, answer) = (view.primary()?, view.answer()?);
    let works = match member == view.me() {
        true => !answer.in_recovery,
        false => answer.in_recovery && view.primary_status.verdict == Verdict::Reachable,
    };
    let loaded = view.readiness_of(member).map(|it| it.loaded);
    (works && !view.is_unidentified()).then(|| Primary { member, term: view.announced_term(), loaded })
}

fn lost(slot: &str) -> Finding {
    let what = format!(
        "the failover slot {slot} was lost, because this member was promoted without a usable copy of it, so its consumer misses changes"
    );
    let remedy = "create the slot again on the primary and copy the consumer's data again, or accept the loss by listing the slot in \
         failover.expendable_slots";
    Finding::new(Check::LogicalSlotLost, what, remedy)
}

fn returned(slot: &str) -> Finding {
    let what = format!(
        "the failover slot {slot} had been dropped or lost, but the new primary still has an old copy of it, which keeps WAL and holds \
         back vacuum"
    );
    let remedy = format!(
        "run SELECT pg_drop_replication_slot('{slot}') on the primary or, if the slot is still needed, let its consumer read"
    );
    Finding::new(Check::LogicalSlotIdle, what, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_postgres::ListedSlot;

    #[test]
    fn a_dropped_slot_is_reported_if_it_returns_but_not_if_it_is_created_again() {
        let listing = |at, confirmed: Option<u64>| {
            let slot =
                |confirmed| ("feed".to_owned(), ListedSlot { confirmed: Lsn(confirmed), is_idle: true });
            SlotListing { at: Lsn(at), slots: confirmed.map(slot).into_iter().collect() }
        };
        let mut saved: Saved = serde_json::from_str(r#"{"expected":["feed"],"lost":[]}"#).unwrap();
        assert!(saved.note(&listing(20, Some(10))).is_empty());
        assert!(saved.note(&listing(30, None)).is_empty());
        let recorded = r#"{"expected":["feed"],"lost":[],"seen":[],"gone":{"feed":30}}"#;
        assert_eq!(serde_json::from_str::<Saved>(recorded).unwrap(), saved);
        assert_eq!(saved.note(&listing(40, Some(10))), ["feed"]);
        assert!(saved.note(&listing(50, Some(45))).is_empty() && saved.gone.is_empty());
    }
}
