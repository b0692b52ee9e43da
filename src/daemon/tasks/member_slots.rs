//! Keeps a replication slot for every other data member on the local PostgreSQL, so that this member has the WAL that they need
//! if it becomes the primary. A standby copies the positions of the primary's slots. The primary advances the slots of members
//! that stream without them. A cluster in which no member uses a slot gets none. The slots of `failover.permanent_slots` are copied
//! in the same way, but only their consumers advance them on the primary.

use super::runner::{Context, STATEMENT_TIMEOUT, Stored, Task};
use crate::settings;
use anyhow::Context as _;
use pgfo_actors::postgres_of;
use pgfo_config::{Config, Member};
use pgfo_core::MemberView;
use pgfo_events::{Announcement, Lsn, MemberId};
use pgfo_postgres::rejoin::slot_name;
use pgfo_postgres::{
    Link, ServerSlots, SlotChange, primary_slot_name, release_xmin, streamed_up_to, valid_slot_name,
};
use pgfo_system::finding::{Check, Finding};
use serde::{Deserialize, Serialize};
use slog::info;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval between attempts to read the slot name of a member whose PostgreSQL does not respond.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How long the slot of an absent member may hold back vacuum. The logical slots on that member outlast a shorter absence.
const XMIN_HELD_MAX: Duration = Duration::from_secs(3_600);
/// The file in the log directory that holds [`Saved`].
const FILE_NAME: &str = "member-slots.json";

/// What outlasts the daemon. A member that is down cannot be asked for its slot name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// The `primary_slot_name` of each member that has one.
    names: BTreeMap<String, String>,
    /// The local slots that this member has created or advanced. It drops them when no member needs them any more.
    kept: BTreeSet<String>,
}

impl Saved {
    /// Forgets a member's slot. If pgfo has named it, it is dropped once it is unused, because nothing else would advance it.
    fn forget(&mut self, member: &str) {
        self.kept.extend(self.names.remove(member).filter(|slot| *slot == default_name(member)));
    }
}

pub(crate) struct MemberSlots {
    /// Publishes the members' `primary_slot_name`.
    names: watch::Sender<BTreeSet<String>>,
    file: Stored<Saved>,
    state: State,
}

#[derive(Default)]
struct State {
    saved: Saved,
    /// For each member, when its PostgreSQL had loaded the configuration that its slot name was read from. After a failed
    /// attempt, also the time of the next one.
    read_at: BTreeMap<MemberId, (Option<i64>, Option<Instant>)>,
    /// Since when each inactive slot of a member has held back vacuum.
    holds_xmin_since: BTreeMap<String, Instant>,
}

impl State {
    /// Returns those of the slots `names` that have been inactive and have held back vacuum for too long.
    fn overdue<'n>(
        &mut self,
        names: impl Iterator<Item = &'n String>,
        local: &ServerSlots,
        now: Instant,
    ) -> Vec<String> {
        // An invalidated slot holds nothing back.
        let holds = |name: &&String| {
            local.slots.get(*name).is_some_and(|it| it.has_xmin && !it.in_use && it.retains.is_some())
        };
        let since = |name: &String| (name.clone(), self.holds_xmin_since.get(name).copied().unwrap_or(now));
        self.holds_xmin_since = names.filter(holds).map(since).collect();
        let overdue = self.holds_xmin_since.iter().filter(|(_, since)| now - **since >= XMIN_HELD_MAX);
        overdue.map(|(name, _)| name.clone()).collect()
    }
}

/// What a member needs of the local slot that has its name.
#[derive(Clone, Copy)]
enum Need {
    From(Lsn),
    /// The slot stays as it is.
    Unknown,
    Nothing,
}

impl Task for MemberSlots {
    const NAME: &'static str = "member slots";
    const REPORTED_AFTER: Duration = Duration::from_secs(18);
    const RETRY_MAX: Duration = INTERVAL;

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn failed(why: &str) -> Finding {
        let what = format!("this member may not retain the WAL that the others need after a failover: {why}");
        let remedy = "if all replication slots are in use, raise max_replication_slots and restart PostgreSQL, or \
             drop unused slots; otherwise see PostgreSQL's log";
        Finding::new(Check::MemberSlots, what, remedy)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let Some(winner) = settled_winner(&context.view.borrow()) else { return Ok(Vec::new()) };
        let state = &mut self.state;
        state.read_names(context).await;
        self.names.send_replace(state.saved.names.values().cloned().collect());
        if state.saved == Saved::default() && context.config.borrow().failover.permanent_slots.is_empty() {
            return self.file.save(&state.saved).await.map(|()| Vec::new());
        }
        let config = context.config.borrow().clone();
        let me = config.me();
        let mut former: Vec<String> = state.saved.names.keys().cloned().collect();
        former.retain(|name| config.membership.data_members().all(|(_, m)| m.name != *name));
        for member in former {
            state.saved.forget(&member);
        }
        let local = slots_of(context, me).await.context("could not read the local replication slots")?;
        if local.in_recovery == (winner.primary == me) {
            return Ok(Vec::new());
        }
        let needs = state.needs(context, &config, &winner, &local).await?;
        let found =
            release_vacuum(context, &config, state.overdue(needs.keys(), &local, Instant::now())).await;
        let mut changes = Vec::new();
        // On the primary, such a slot belongs to its consumer, and stays when it is removed from the list.
        for name in config.failover.permanent_slots.iter().filter(|_| !local.in_recovery) {
            state.saved.kept.remove(name);
            changes
                .extend((!local.slots.contains_key(name)).then(|| (name.clone(), vec![SlotChange::Create])));
        }
        let removed = config.membership.members().iter().filter(|m| m.removed).map(|m| default_name(&m.name));
        for name in state.saved.kept.iter().cloned().chain(removed).collect::<BTreeSet<_>>() {
            if matches!(needs.get(&name), None | Some(Need::Nothing)) {
                match local.slots.get(&name) {
                    None => _ = state.saved.kept.remove(&name),
                    Some(slot) if slot.in_use => {}
                    Some(_) => changes.push((name, vec![SlotChange::Drop])),
                }
            }
        }
        for (name, need) in needs {
            match need {
                Need::From(needed) if local.slots.get(&name).is_none_or(|slot| !slot.in_use) => {
                    state.saved.kept.insert(name.clone());
                    changes.push((name.clone(), local.changes(&name, needed)));
                }
                // A former primary still has the slot from which the member streamed.
                Need::Nothing
                    if local.slots.get(&name).is_some_and(|slot| !slot.in_use)
                        && !state.saved.kept.contains(&name) =>
                {
                    changes.push((name, vec![SlotChange::Drop]));
                }
                _ => {}
            }
        }
        // A full disk must not keep the slots from advancing.
        let saved = self.file.save(&state.saved).await;
        apply(context, &*context.link(me).await?, changes).await.and(saved).map(|()| found)
    }
}

impl MemberSlots {
    pub(crate) fn new(context: &Context, names: watch::Sender<BTreeSet<String>>) -> Self {
        let (file, saved) = Stored::<Saved>::load(context, FILE_NAME);
        names.send_replace(saved.names.values().cloned().collect());
        Self { names, file, state: State { saved, ..State::default() } }
    }
}

/// Clears the `xmin` of these slots, and returns a finding for each one that keeps it.
async fn release_vacuum(context: &Context, config: &Config, slots: Vec<String>) -> Vec<Finding> {
    let mut found = Vec::new();
    for slot in slots {
        match release_locally(config, &slot).await {
            Ok(()) => info!(context.logger, "the replication slot of an absent member no longer holds back vacuum"; "slot" => &slot),
            Err(why) => found.push(Finding::new(
                Check::SlotKeepsWal,
                format!("the inactive replication slot {slot} holds back vacuum, and pgfo could not clear its xmin: {why:#}"),
                "allow pgfo's role a replication connection from this host in pg_hba.conf, or bring the slot's member back",
            )),
        }
    }
    found
}

/// Applies the changes of every slot, also if those of another slot fail.
async fn apply(
    context: &Context,
    link: &Link,
    changes: Vec<(String, Vec<SlotChange>)>,
) -> anyhow::Result<()> {
    let mut outcome = Ok(());
    for (name, changes) in changes {
        for change in changes {
            if let Err(why) = change.apply(link, &name, deadline()).await {
                let verb = match change {
                    SlotChange::Create => "create",
                    SlotChange::Drop => "drop",
                    SlotChange::Advance(_) => "advance",
                };
                outcome =
                    outcome.and(Err(anyhow::anyhow!("could not {verb} the replication slot {name}: {why}")));
                break;
            }
            match change {
                SlotChange::Create => {
                    info!(context.logger, "created a replication slot that retains WAL for another member or a consumer"; "slot" => &name)
                }
                SlotChange::Drop => {
                    info!(context.logger, "dropped the unused replication slot of another member"; "slot" => &name)
                }
                SlotChange::Advance(_) => {}
            }
        }
    }
    outcome
}

impl State {
    /// Returns the need of each other member, by slot name.
    async fn needs(
        &self,
        context: &Context,
        config: &Config,
        winner: &Announcement,
        local: &ServerSlots,
    ) -> anyhow::Result<BTreeMap<String, Need>> {
        let mut needs = BTreeMap::new();
        let permanent = &config.failover.permanent_slots;
        if self.saved.names.is_empty() && permanent.is_empty() || config.this_member().removed {
            return Ok(needs);
        }
        let primary = match local.in_recovery {
            true => Some(
                slots_of(context, winner.primary)
                    .await
                    .context("could not read the primary's replication slots")?,
            ),
            false => None,
        };
        if let Some(primary) = &primary {
            let need = |name: &String| match primary.slots.get(name).and_then(|slot| slot.retains) {
                _ if primary.in_recovery => Need::Unknown,
                position => position.map_or(Need::Nothing, Need::From),
            };
            needs.extend(permanent.iter().map(|name| (name.clone(), need(name))));
        }
        let mut others: Vec<_> = config
            .membership
            .data_members()
            .filter(|(id, _)| *id != config.me() && !self.saved.names.is_empty())
            .collect();
        // The primary does not use its `primary_slot_name`, so a standby with the same name takes precedence.
        others.sort_by_key(|(id, _)| *id != winner.primary);
        for (id, member) in others {
            let own = self.saved.names.get(&member.name);
            let name = own.cloned().unwrap_or_else(|| default_name(&member.name));
            // The operator has not chosen to retain an unlimited amount of WAL for a member without a slot.
            let may_create = own.is_some() || local.is_limited;
            let need = match &primary {
                Some(primary) if primary.in_recovery => Need::Unknown,
                // After a failover, pg_rewind takes the former primary back to the last checkpoint that both have.
                Some(_) if id == winner.primary => {
                    if may_create {
                        Need::From(local.redo)
                    } else {
                        continue;
                    }
                }
                Some(primary) => match primary.slots.get(&name).and_then(|slot| slot.retains) {
                    Some(position) => Need::From(position),
                    // The slot here is the original, not a copy.
                    None if member.upstream.as_ref() == Some(&config.node.name) => Need::Unknown,
                    None => Need::Nothing,
                },
                None => match local.slots.get(&name) {
                    Some(slot) if slot.in_use => Need::Unknown,
                    None if !may_create => continue,
                    _ => streamed(context, id, winner).await.map_or(Need::Unknown, Need::From),
                },
            };
            needs.insert(name, need);
        }
        Ok(needs)
    }

    /// Reads the slot name of each member whose PostgreSQL has loaded its configuration since the last time.
    async fn read_names(&mut self, context: &Context) {
        let due: Vec<_> = {
            let (config, view) = (context.config.borrow(), context.view.borrow());
            // A member that is added again is asked again.
            self.read_at.retain(|id, _| config.membership.data_members().any(|(member, _)| member == *id));
            let due = |(id, member): (MemberId, &Member)| {
                let loaded = view.readiness_of(id).map(|readiness| readiness.loaded);
                let is_due = self.read_at.get(&id).is_none_or(|(read, retry_at)| {
                    *read != loaded || retry_at.is_some_and(|at| Instant::now() >= at)
                });
                is_due.then(|| (id, member.name.clone(), loaded))
            };
            config.membership.data_members().filter_map(due).collect()
        };
        for (id, member, loaded) in due {
            // The readiness checks report a member that cannot be queried.
            let name =
                async { primary_slot_name(&context.connect(id).await.ok()?, deadline()).await.ok()? }.await;
            self.read_at.insert(id, (loaded, name.is_none().then(|| Instant::now() + RETRY_INTERVAL)));
            match name.as_deref().map(valid_slot_name) {
                Some(Some(name)) => _ = self.saved.names.insert(member, name.to_owned()),
                Some(None) => self.saved.forget(&member),
                None => {}
            }
        }
    }
}

/// Returns up to which position a member has the primary's WAL, if it is streaming.
async fn streamed(context: &Context, member: MemberId, winner: &Announcement) -> Option<Lsn> {
    let timeline = winner.lineage.timeline;
    let reported = postgres_of(&context.view.borrow(), member);
    if let Some(postgres) = reported {
        let is_of_cluster =
            postgres.timeline == Some(timeline) && postgres.system_id == Some(winner.system_id);
        return postgres.received.filter(|_| postgres.streaming && is_of_cluster);
    }
    // PostgreSQL may be streaming although its daemon is down. If it does not respond, the slot stays where it is.
    streamed_up_to(&context.connect(member).await.ok()?, timeline, deadline()).await.ok()?
}

async fn slots_of(context: &Context, member: MemberId) -> anyhow::Result<ServerSlots> {
    Ok(ServerSlots::of(&*context.link(member).await?, deadline()).await?)
}

/// `pg_hba.conf` may admit a replication connection only at the address that the other members use.
async fn release_locally(config: &Config, slot: &str) -> anyhow::Result<()> {
    let local = settings::local(config)?.context("this member has no PostgreSQL")?;
    let Err(first) = release_xmin(&local, slot, deadline()).await else { return Ok(()) };
    let listed = config.this_member().conninfo.as_ref().context("this member has no conninfo")?;
    let released = release_xmin(&settings::connector(listed.expose())?, slot, deadline()).await;
    released.map_err(|second| anyhow::anyhow!("{first}; {second}"))
}

/// Returns the primary, unless a failover is in progress or the local PostgreSQL is not a running part of the cluster. A standby on
/// another timeline may have diverged, and its slots then retain the WAL that its own rewind needs.
fn settled_winner(view: &MemberView) -> Option<Announcement> {
    let winner = view.announced()?;
    let is_frozen = view.voting.freeze.as_ref().is_some_and(|freeze| freeze.term > winner.term);
    let runs = view.answer().is_some_and(|answer| {
        let has_followed =
            !answer.in_recovery || answer.timeline.is_none_or(|it| it == winner.lineage.timeline);
        answer.system_id == winner.system_id && has_followed
    });
    let has_primary = pgfo_core::instances::is_primary(view, winner.primary);
    (runs && has_primary && !is_frozen && !view.is_unidentified()).then_some(*winner)
}

/// Returns the name that `pgfo join` gives to a member's slot.
pub(super) fn default_name(member: &str) -> String {
    valid_slot_name(&slot_name("pgfo", member)).unwrap_or_default().to_owned()
}

/// Advancing a slot takes longer than a query.
fn deadline() -> Instant {
    Instant::now() + STATEMENT_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_slot_of_a_member_that_stays_away_loses_its_xmin() {
        let (mut state, start, members) = (State::default(), Instant::now(), ["member".to_owned()]);
        let mut overdue = |minutes: u64, in_use| {
            let slot = pgfo_postgres::SlotState { retains: Some(Lsn(1)), in_use, has_xmin: true };
            let slots = ["member", "tool"].map(|name| (name.to_owned(), slot)).into();
            let local =
                ServerSlots { in_recovery: false, redo: Lsn(1), end: Lsn(1), is_limited: false, slots };
            state.overdue(members.iter(), &local, start + Duration::from_secs(minutes * 60))
        };
        for (minutes, in_use) in [(0, false), (59, false), (60, true), (61, false), (120, false)] {
            assert!(overdue(minutes, in_use).is_empty(), "{minutes}");
        }
        assert_eq!(overdue(121, false), ["member"]);
    }

    #[test]
    fn the_file_of_release_0_3_is_read() {
        let recorded = r#"{"names":{"node2":"pgfo_node2"},"kept":["pgfo_node1"]}"#;
        let saved: Saved = serde_json::from_str(recorded).unwrap();
        assert_eq!((saved.names["node2"].as_str(), saved.kept.len()), ("pgfo_node2", 1));
        assert_eq!(serde_json::to_string(&saved).unwrap(), recorded);
    }
}
