//! Compares the local copies with the primary's failover slots, whether pgfo or the operator has set up their synchronization.
//! An election prefers a standby that lacks fewer of them (E5). A member that is promoted without a slot reports it as lost.

use super::history::in_thread;
use crate::settings;
use anyhow::Context as _;
use pgfo_actors::{Observer, sleep_about};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Observation, Term, Verdict};
use pgfo_postgres::{FailoverSlots, Link, LinkError};
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::{limited, os};
use serde::{Deserialize, Serialize};
use slog::{Logger, warn};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval after repeated failures, and while the primary cannot have failover slots.
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// A restart or a failover causes fewer failures in a row.
const FAILURES_LOGGED: u32 = 5;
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
}

pub(crate) struct FailoverSlotWatch {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) observer: Observer,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
}

/// A primary, and when its PostgreSQL loaded its configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Primary {
    member: MemberId,
    term: Term,
    loaded: Option<i64>,
}

#[derive(Default)]
struct State {
    saved: Saved,
    /// The content of the file.
    written: Saved,
    links: BTreeMap<MemberId, Link>,
    /// The primary that needs no further query, because it cannot have failover slots.
    without_slots: Option<Primary>,
}

impl FailoverSlotWatch {
    /// Runs for as long as the daemon does.
    pub(crate) async fn run(self) {
        let saved = self.load().unwrap_or_else(|why| {
            warn!(self.logger, "could not read the names of the failover slots"; "file" => FILE_NAME, "why" => %why);
            Saved::default()
        });
        let (mut state, mut failures) = (State { written: saved.clone(), saved, ..State::default() }, 0);
        loop {
            match self.round(&mut state).await {
                Ok(()) => failures = 0,
                Err(why) => {
                    state.links.clear();
                    failures += 1;
                    if failures == FAILURES_LOGGED {
                        warn!(self.logger, "could not compare the failover slots with the primary's"; "why" => %why);
                    }
                }
            }
            self.findings.set("lost slots", state.saved.lost.iter().map(|slot| lost(slot)).collect());
            let is_slow = failures >= FAILURES_LOGGED || state.without_slots.is_some();
            sleep_about(if is_slow { SLOW_INTERVAL } else { INTERVAL }).await;
        }
    }

    fn load(&self) -> anyhow::Result<Saved> {
        let bytes = os::if_there(limited::read(self.config.borrow().log.directory.join(FILE_NAME)))?;
        Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?.unwrap_or_default())
    }

    async fn round(&self, state: &mut State) -> anyhow::Result<()> {
        let primary = working_primary(&self.view.borrow()).filter(|it| state.without_slots != Some(*it));
        let Some(primary) = primary else {
            state.links.clear();
            return Ok(());
        };
        let missing = u32::try_from(self.compare(primary, state).await?)?;
        if missing != self.view.borrow().data.missing_slots {
            self.observer.report(Observation::SlotsCompared { missing }).await;
        }
        if state.saved != state.written {
            let (file, bytes) =
                (self.config.borrow().log.directory.join(FILE_NAME), serde_json::to_vec(&state.saved)?);
            in_thread(move || os::write_whole(&file, &bytes, 0o600)).await.map_err(anyhow::Error::msg)?;
            state.written = state.saved.clone();
        }
        Ok(())
    }

    /// Returns how many of the primary's slots the local instance lacks.
    async fn compare(&self, primary: Primary, state: &mut State) -> anyhow::Result<usize> {
        let State { saved, links, without_slots, .. } = state;
        let me = self.view.borrow().me();
        let slots = FailoverSlots::except(&self.config.borrow().failover.expendable_slots);
        let is_unused = *saved == Saved::default();
        if primary.member == me && is_unused {
            links.clear();
            return Ok(0);
        }
        links.retain(|member, link| [me, primary.member].contains(member) && !link.is_closed());
        let link = self.link(primary.member, links).await?;
        let is_possible =
            !is_unused || FailoverSlots::are_possible(link, deadline()).await.map_err(failure)?;
        *without_slots = (!is_possible).then_some(primary);
        if !is_possible {
            links.clear();
            return Ok(0);
        }
        let originals = slots.of_primary(link, deadline()).await.map_err(failure)?;
        let (needed, expected) = match primary.member == me {
            true => (&saved.lost | &saved.expected, BTreeSet::new()),
            false => (saved.lost.clone(), originals),
        };
        *saved = Saved { lost: slots.missing(&needed, link, deadline()).await.map_err(failure)?, expected };
        if saved.expected.is_empty() {
            return Ok(0);
        }
        let local = self.link(me, links).await?;
        Ok(slots.missing(&saved.expected, local, deadline()).await.map_err(failure)?.len())
    }

    async fn link<'a>(
        &self,
        member: MemberId,
        links: &'a mut BTreeMap<MemberId, Link>,
    ) -> anyhow::Result<&'a Link> {
        let link = match links.remove(&member) {
            Some(link) => link,
            None => {
                let connector = settings::targets(&self.config.borrow())?.connectors.remove(&member);
                connector
                    .context("the member has no conninfo")?
                    .open(None, deadline())
                    .await
                    .map_err(failure)?
            }
        };
        Ok(links.entry(member).or_insert(link))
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

fn failure(why: LinkError) -> anyhow::Error {
    anyhow::anyhow!("{why}")
}

fn deadline() -> Instant {
    Instant::now() + QUERY_TIMEOUT
}
