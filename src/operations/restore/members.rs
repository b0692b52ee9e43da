//! Gives the data members their orders, and follows their work.

use super::Caller;
use crate::claim::Held;
use crate::client::call::{call, call_all};
use crate::client::data_members;
use crate::client::wait::{Progress, poll};
use crate::dialog::{Consent, Dialog};
use pgfo_api::call::CallError;
use pgfo_api::restore::{GiveOrder, Goal, InspectRestore, Order, Purpose, Reached, Source, Standing, Work};
use pgfo_config::Config;
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::unit::Units;
use pgfo_set_up::systemd;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

const REPLY_WITHIN: Duration = Duration::from_secs(5);
/// A daemon may restart meanwhile. One that is silent for longer counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const STREAMS_WITHIN: Duration = Duration::from_secs(60);
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(250);

pub(super) struct Members<'a, 'c> {
    pub(super) config: &'a Config,
    pub(super) consent: Consent,
    pub(super) dialog: &'a mut dyn Dialog,
    pub(super) claim: &'c Held,
    file: &'a Path,
    /// The members that have answered.
    known: BTreeMap<String, Standing>,
}

impl<'a, 'c> Members<'a, 'c> {
    pub(super) fn inspect(
        Caller { config, file, consent, dialog }: Caller<'a>,
        claim: &'c Held,
    ) -> Result<Self, Refusal> {
        let mut this = Self { config, consent, dialog, claim, file, known: BTreeMap::new() };
        this.refresh().map(|()| this)
    }

    pub(super) fn refresh(&mut self) -> Result<(), Refusal> {
        self.known.clear();
        for (name, reply) in
            call_all(self.config, &data_members(self.config), &InspectRestore {}, REPLY_WITHIN)?
        {
            match reply {
                Ok(standing) => drop(self.known.insert(name.to_owned(), standing)),
                Err(CallError::Unreachable | CallError::TimedOut) if name != self.config.node.name => {}
                Err(why) => {
                    return Err(Refusal::refused(printable(format!(
                        "{name} cannot take part, because {why}"
                    ))));
                }
            }
        }
        Ok(())
    }

    pub(super) const fn answers(&self) -> (bool, bool) {
        (self.consent.dry_run, self.consent.yes)
    }

    pub(super) fn standings(&self) -> BTreeMap<String, Standing> {
        self.known.clone()
    }

    pub(super) fn reachable(&self) -> Vec<String> {
        self.known.keys().cloned().collect()
    }

    pub(super) fn others_than(&self, member: &str) -> Vec<String> {
        self.known.keys().filter(|name| *name != member).cloned().collect()
    }

    pub(super) fn with_order(&self) -> Vec<String> {
        self.known
            .iter()
            .filter(|(_, standing)| standing.order.is_some())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the members that may still serve the data of this term.
    pub(super) fn without_order(&self, term: u64) -> Vec<String> {
        let is_held = |standing: &Standing| {
            standing.order.as_ref().is_some_and(|it| it.term == term && it.goal != Goal::Hold)
        };
        self.known.iter().filter(|(_, standing)| !is_held(standing)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn absent(&self) -> Vec<&'a str> {
        data_members(self.config).into_iter().filter(|name| !self.known.contains_key(*name)).collect()
    }

    pub(super) fn warn_of_absent(&mut self) {
        for name in self.absent() {
            self.dialog.warn(format!(
                "{name} is unreachable, and is left out; `pgfo status` shows what it needs when it returns"
            ));
        }
    }

    /// Returns the order of the operation in progress. A member that was away may have an earlier one.
    pub(super) fn current(&self) -> Option<&Order> {
        let orders = self.known.iter().filter_map(|(name, standing)| Some((name, standing.order.as_ref()?)));
        orders.max_by_key(|(name, order)| (order.attempt, order.member == **name)).map(|(_, newest)| {
            let own = self.known.get(&newest.member).and_then(|standing| standing.order.as_ref());
            // Only the members that take the data know the source.
            own.filter(|own| own.id == newest.id).unwrap_or(newest)
        })
    }

    /// Returns whether the cluster has adopted the source's data.
    pub(super) fn is_released(&self) -> bool {
        let Some(current) = self.current() else { return false };
        let has_seen = |standing: &Standing| {
            standing.is_adopted && standing.order.as_ref().is_some_and(|order| order.term == current.term)
        };
        current.goal == Goal::Settle || self.known.values().any(has_seen)
    }

    /// Disregards the orders that members have kept from an earlier operation, because the former data is in service again.
    pub(super) fn forget_orders(&mut self) {
        self.known.values_mut().for_each(|standing| *standing = Standing::default());
    }

    pub(super) fn reached(&self, member: &str) -> Option<Reached> {
        match &self.known.get(member)?.work {
            Some(Work::Done(reached)) => Some(Reached::clone(reached)),
            _ => None,
        }
    }

    pub(super) fn tell_kept(&mut self, members: &[String], what: &str) {
        for name in members {
            let Reached { kept, notes, .. } = self.reached(name).unwrap_or_default();
            notes.into_iter().for_each(|note| self.dialog.warn(printable(format!("{name}: {note}"))));
            kept.into_iter().for_each(|kept| self.note_kept(name, what, &kept.display().to_string()));
        }
    }

    pub(super) fn note_kept(&mut self, member: &str, what: &str, place: &str) {
        self.dialog.conclude(printable(format!(
            "{what} is kept in {place} on {member}. Delete it when you no longer need it."
        )));
    }

    /// Gives the members an order, and waits until they have reached its goal.
    pub(super) fn pursue(&mut self, order: &Order, members: &[String]) -> Result<(), Refusal> {
        self.give(order, members)?;
        self.await_work(members)
    }

    /// Gives the members an order, unless they are already working on it.
    pub(super) fn give(&mut self, order: &Order, members: &[String]) -> Result<(), Refusal> {
        self.claim.require()?;
        // The attempts are numbered, so that the newest order can be told from that of a member that was away.
        let attempt = self
            .known
            .values()
            .filter_map(|it| Some(it.order.as_ref()?.attempt))
            .fold(order.attempt, u64::max);
        let attempt = (attempt + 1).max(u64::try_from(pgfo_system::os::wall_now().0).unwrap_or(0));
        for name in members {
            let standing = self.known.entry(name.clone()).or_default();
            let source = if order.is_taken_by(name) { order.source.clone() } else { Source::default() };
            let order = Order { attempt, source, ..order.clone() };
            let is_same = |before: &Order| Order { attempt, ..before.clone() } == order;
            if matches!(standing.work, Some(Work::Running(_))) && standing.order.as_ref().is_some_and(is_same)
            {
                continue;
            }
            let starts =
                order.goal != Goal::Hold && (order.goal != Goal::Take || order.purpose == Purpose::Follow);
            *standing = Standing { order: Some(order.clone()), ..Standing::default() };
            self.send(name, Some(order))?;
            if starts && *name == self.config.node.name {
                self.wake_unit()?;
            }
        }
        Ok(())
    }

    fn send(&self, member: &str, order: Option<Order>) -> Result<(), Refusal> {
        let given = call(self.config, member, &GiveOrder { order }, REPLY_WITHIN)?;
        given.map_err(|why| unfinished(&format!("{member} has not taken its order, because {why}")))
    }

    /// Starts PostgreSQL's unit if the operator has stopped it, which the daemon cannot. Its start waits until the data is ready.
    fn wake_unit(&self) -> anyhow::Result<()> {
        let postgres = self.config.postgres.as_ref().filter(|it| it.start_command.is_none());
        if let Some(postgres) = postgres
            && pgfo_postgres::Postmaster::open(&postgres.data_directory).is_err()
            && rustix::process::geteuid().is_root()
            && systemd::is_there()
            && let Some(unit) = Units::of(postgres, &std::path::absolute(self.file)?).guarded()?
        {
            systemd::run(&["start", "--no-block", &unit])?;
        }
        Ok(())
    }

    pub(super) fn await_work(&mut self, members: &[String]) -> Result<(), Refusal> {
        for name in members {
            let (begun, mut heard, mut shown) = (Instant::now(), Instant::now(), (String::new(), None));
            let failure = loop {
                match call(self.config, name, &InspectRestore {}, REPLY_WITHIN) {
                    Ok(Ok(standing)) => {
                        heard = Instant::now();
                        let work = standing.work.clone();
                        self.known.insert(name.clone(), standing);
                        match work {
                            Some(Work::Done(_)) => break None,
                            Some(Work::Failed(why)) => break Some(why),
                            Some(Work::Running(step)) => {
                                self.show(&mut shown, printable(format!("{name}: {step}")))
                            }
                            None => {}
                        }
                    }
                    _ if heard.elapsed() < SILENCE_MAX => {}
                    _ => {
                        break Some(
                            "its daemon no longer answers, and continues the work when it runs".to_owned(),
                        );
                    }
                }
                std::thread::sleep((begun.elapsed() / 40).clamp(POLL_MIN, POLL_MAX));
            };
            if let Some(why) = failure {
                let mut refusal = unfinished(&format!("{name}: {why}"));
                if let Some(order) =
                    self.current().filter(|it| matches!(it.goal, Goal::Hold | Goal::Take | Goal::Offer))
                {
                    refusal.why +=
                        &format!(" `{} --abort` returns to the former data.", order.purpose.command());
                }
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Shows a step. The part after its first comma is progress, which gets no line of its own.
    fn show(&mut self, (before, work): &mut (String, Option<Box<dyn std::any::Any>>), step: String) {
        if *before == step || step.ends_with(": starting") {
            return;
        }
        *work = None;
        if before.split(',').next() != step.split(',').next() {
            self.dialog.tell(step.split(',').next().unwrap_or_default());
        }
        self.claim.show(&step);
        *work = Some(self.dialog.show_work(&step));
        *before = step;
    }

    /// Waits until a member that follows by streaming does so.
    pub(super) fn await_stream(&self, order: &Order, member: &str) -> Result<(), Refusal> {
        poll(STREAMS_WITHIN, || {
            let following =
                call(self.config, member, &InspectRestore {}, REPLY_WITHIN)?.ok().and_then(|it| it.following);
            Ok(if following.is_some_and(|it| it.streams || order.source.conninfo.is_none()) {
                Progress::Done(())
            } else {
                Progress::Pending(format!(
                    "{member} has the source's data, but does not follow it yet: see `pgfo status`"
                ))
            })
        })
    }

    /// Ends the members' part in the operation.
    pub(super) fn dismiss(&self, members: &[String]) -> Result<(), Refusal> {
        members.iter().try_for_each(|name| self.send(name, None))
    }
}

pub(super) fn unfinished(why: &str) -> Refusal {
    let why = format!(
        "{}\nThe operation is unfinished: repeat the command to continue it.",
        printable(why.to_owned())
    );
    Refusal { exit: Exit::Unknown, why }
}
