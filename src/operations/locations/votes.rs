//! The steps that the operations on locations share: moving the votes, and checking the result.

use crate::claim::Held;
use crate::client::call::call;
use crate::client::commit_check::await_commit;
use crate::client::request::{Submission, submit};
use crate::client::wait::{Progress, poll};
use crate::client::{members, status};
use crate::dialog::{Change, Consent, Dialog};
use pgfo_api::adoption::Answer;
use pgfo_api::adoption::{RankSuccessors, Succession};
use pgfo_api::membership::Members;
use pgfo_api::requests::Primary;
use pgfo_api::status::{Member, Role, State, StatusReport};
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::Command;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Within this time after a promotion, the standbys have followed and confirm commits.
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(30);
const RANKING_TIMEOUT: Duration = Duration::from_secs(5);

/// How a change of the passive locations takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The voters agree to it (M6).
    Agreed,
    /// The voters stay, and outrank a takeover that is unknown to them (O5).
    Outrank,
    /// The new voters take over from lost ones (O4).
    Takeover,
    /// The new voters take the votes back, and keep their own timeline (O5).
    TakeBack,
}

pub struct Job<'a> {
    pub config: &'a Config,
    /// The locations that the operator has named.
    pub locations: &'a [String],
    pub consent: Consent,
    /// The operator confirms that an unreachable primary of these locations is stopped.
    pub is_primary_gone: bool,
    /// The limit for each step.
    pub timeout: Duration,
}

impl Job<'_> {
    pub(super) fn named(&self) -> String {
        self.locations.join(",")
    }

    pub(super) fn members(&self) -> Result<Members, Refusal> {
        members(self.config).map_err(|why| Refusal::from(&why))
    }

    /// Returns the members of the named locations.
    pub(super) fn inside<'s>(&self, status: &'s StatusReport) -> impl Iterator<Item = &'s Member> {
        status.members.iter().filter(|it| self.locations.contains(&it.location))
    }

    /// Returns the members of the named locations that could become the primary, the best one first.
    pub(super) fn successors<'s>(
        &self,
        status: &'s StatusReport,
        purpose: Succession,
        archive_readers: Vec<String>,
    ) -> Result<Vec<&'s Member>, Refusal> {
        let asked = RankSuccessors { purpose, locations: self.locations.to_vec(), archive_readers };
        let ranked = call(self.config, &status.member, &asked, RANKING_TIMEOUT)?.map_err(|why| {
            Refusal::refused(format!("{} cannot rank the standbys: {why}; restart pgfo there", status.member))
        })?;
        Ok(ranked
            .iter()
            .filter_map(|name| status.members.iter().find(|member| member.name == *name))
            .collect())
    }

    /// Returns the primary if it is in a named location.
    pub(super) fn primary(&self, status: &StatusReport) -> Option<Primary> {
        let primary = self.inside(status).find(|it| status.primary.as_ref() == Some(&it.name))?;
        Some(Primary { primary: primary.name.clone(), term: status.term })
    }

    /// Returns all locations but the named ones, which have to exist.
    pub(super) fn others(&self, members: &Members) -> Result<Vec<String>, Refusal> {
        let current = members.members.iter().filter(|it| !it.member.removed);
        let all: BTreeSet<&String> = current.map(|it| &it.member.location).chain(&members.passive).collect();
        if let Some(unknown) = self.locations.iter().find(|it| !all.contains(it)) {
            let all: Vec<&str> = all.iter().map(|it| it.as_str()).collect();
            return Err(
                format!("no member is in location {unknown}; the locations are {}", all.join(", ")).into()
            );
        }
        Ok(all.into_iter().filter(|it| !self.locations.contains(it)).cloned().collect())
    }

    pub(super) fn command(seen: &Members, passive: &[String], mode: Mode, dry_run: bool) -> Command {
        let (takes_over, abandons) =
            (matches!(mode, Mode::Takeover | Mode::TakeBack), matches!(mode, Mode::Outrank | Mode::TakeBack));
        Command::SetPassive {
            locations: passive.to_vec(),
            edition: seen.edition,
            takes_over,
            abandons,
            dry_run,
        }
    }

    fn submit(&self, command: Command) -> Result<(Answer, Submission<'_>), Refusal> {
        submit(self.config, command, self.timeout)
    }

    /// Checks that the voters can make exactly these locations passive, and returns the consequences.
    pub(super) fn preview(&self, seen: &Members, passive: &[String]) -> Result<Vec<String>, Refusal> {
        Ok(self.submit(Self::command(seen, passive, Mode::Agreed, true))?.0.plan.unwrap_or_default().warnings)
    }

    /// A planned change asks only if it leaves too few voters for a failover.
    pub(super) fn consent_for(&self, status: &StatusReport, passive: &[String]) -> Consent {
        let running = || status.members.iter().filter(|it| it.state != State::NoHeartbeat);
        let is_weakened = running().filter(|it| it.votes).count() >= 3
            && running().filter(|it| !passive.contains(&it.location)).count() < 3;
        Consent { yes: self.consent.yes || !is_weakened, ..self.consent }
    }

    pub(super) fn move_votes(
        &self,
        seen: &Members,
        passive: &[String],
        mode: Mode,
    ) -> Result<Members, Refusal> {
        self.submit(Self::command(seen, passive, mode, false))?.1.outcome()
    }

    /// Makes the named locations passive or active.
    pub(super) fn set(
        &self,
        is_passive: bool,
        held: &Held,
        dialog: &mut dyn Dialog,
    ) -> Result<Exit, Refusal> {
        let (seen, named, word) =
            (self.members()?, self.named(), if is_passive { "passive" } else { "active" });
        match self.others(&seen) {
            // The members of a new site must not vote even for a moment.
            Err(unknown) if is_passive => dialog.warn(unknown.why),
            known => drop(known?),
        }
        let mut passive: BTreeSet<&String> = seen.passive.iter().chain(self.locations).collect();
        passive.retain(|it| is_passive || !self.locations.contains(it));
        let passive: Vec<String> = passive.into_iter().cloned().collect();
        if passive != seen.passive {
            if let Some(Primary { primary, .. }) = self.primary(&status(self.config)?).filter(|_| is_passive)
            {
                return Err(Refusal::refused(format!(
                    "the primary {primary} is in that location: move it with `pgfo location swap`"
                )));
            }
            let change = Change {
                what: format!("Make location {named} {word}."),
                lines: self.preview(&seen, &passive)?,
            };
            if !dialog.review(vec![change], self.consent_for(&status(self.config)?, &passive))? {
                return Ok(Exit::Ok);
            }
            held.show(&format!("making {named} {word}"));
            self.move_votes(&seen, &passive, Mode::Agreed)?;
        } else if !seen.settled && !self.consent.dry_run {
            self.move_votes(&seen, &passive, Mode::Agreed)?;
        }
        dialog.conclude(format!("Location {named} is {word}."));
        Ok(Exit::Ok)
    }

    /// Returns what keeps the named locations from failing over by themselves.
    fn readiness(&self, status: &StatusReport) -> Result<(), String> {
        let replication = &status.replication;
        let is_listed = |it: &Member| it.passive && replication.synchronous_standbys.contains(&it.name);
        if let Some(passive) = status.members.iter().find(|it| is_listed(it)) {
            return Err(format!("commits still depend on {}", passive.name));
        }
        let timeline = status.members.iter().find(|it| it.role == Role::Primary).and_then(|it| it.timeline);
        let runs = |it: &&Member| it.votes && it.state != State::NoHeartbeat && it.role != Role::Down;
        for member in self.inside(status).filter(runs) {
            status.participation(&member.name)?;
            // A WAL receiver counts as streaming from a lost primary until its timeout expires.
            if member.role == Role::Standby && member.timeline.is_some_and(|own| Some(own) < timeline) {
                return Err(format!("{} is not on the primary's timeline yet", member.name));
            }
        }
        let standbys: Vec<&Member> = self.inside(status).filter(|it| it.role == Role::Standby).collect();
        match standbys.first().filter(|_| standbys.iter().all(|it| it.electable != Some(true))) {
            Some(Member { name, priority: Some(0), .. }) => {
                Err(format!("no standby can take over: run `pgfo member set {name} priority=100`"))
            }
            Some(_) if status.mode == "automatic" => {
                Err("no standby can take over; see `pgfo status`".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Checks that a commit succeeds in the named locations, and that their members take part without the passive ones.
    pub(super) fn verify(&self, dialog: &mut dyn Dialog) -> Result<Exit, Refusal> {
        let settled = poll(SETTLES_WITHIN.min(self.timeout), || {
            Ok(self.readiness(&status(self.config)?).map_or_else(Progress::Pending, Progress::Done))
        });
        let status = status(self.config)?;
        let elsewhere = || Refusal {
            exit: Exit::Unknown,
            why: format!("location {} has no primary; see `pgfo status`", self.named()),
        };
        let seen = await_commit(
            self.config,
            self.primary(&status).ok_or_else(elsewhere)?,
            Instant::now() + self.timeout,
        )?;
        let Primary { primary, term } = seen.on;
        dialog.conclude(format!(
            "{primary} is the primary of term {term}, and location {} is active.",
            self.named()
        ));
        let absent =
            self.inside(&status).filter(|it| it.votes).filter_map(|it| status.participation(&it.name).err());
        let problems: Vec<String> = seen
            .blocked
            .into_iter()
            .chain(settled.map_or_else(|it| vec![it.why], |()| absent.collect()))
            .chain(super::clients::check(self.config, &primary, dialog)?)
            .collect();
        let exit = if problems.is_empty() { Exit::Ok } else { Exit::Degraded };
        problems.into_iter().for_each(|problem| dialog.warn(problem));
        Ok(exit)
    }
}
