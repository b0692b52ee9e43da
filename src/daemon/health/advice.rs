//! Words the problems and remedies that `pgfo_operator::diagnose` finds, and adds each command to its fault as data.

use super::names;
use super::no_quorum::last_known;
use super::readiness;
use super::replication::election::unusable;
use crate::refusals::{primary_differs, refusal};
use pgfo_api::status::{HealthFault, Member, RemedyCommand, Role, bytes};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_core::instances::{Diverged, divergence_of};
use pgfo_events::{MemberId, Unelectable};
use pgfo_operator::members::{active_locations, obstacle};
use pgfo_operator::{Action, Advice, Diagnosis, Problem, Remedy};
use pgfo_story::{grouped, listed};
use pgfo_system::finding::Check;
use pgfo_system::runbook::Heading;

/// Returns the fault for a diagnosis. `members` has the status of every member.
pub(super) fn fault(
    view: &MemberView,
    config: &Config,
    members: &[Member],
    diagnosis: &Diagnosis,
) -> HealthFault {
    let words = Words { view, config, members, advice: diagnosis.remedy.advice.as_ref() };
    let (heading, what) = words.problem(&diagnosis.problem);
    HealthFault { remedy: as_data(view, &diagnosis.remedy), ..HealthFault::new(heading, what) }
}

/// Returns a fault that the daemon has found itself. `what` puts the advised command into its sentence.
pub(super) fn advising(
    view: &MemberView,
    config: &Config,
    remedy: &Remedy,
    heading: Heading,
    what: impl Fn(&str) -> String,
) -> HealthFault {
    HealthFault {
        remedy: as_data(view, remedy),
        ..HealthFault::new(heading, what(&command(view, config, remedy)))
    }
}

/// Returns the advised command, with its host, its conditions and what prevents it now.
pub(super) fn command(view: &MemberView, config: &Config, remedy: &Remedy) -> String {
    Words { view, config, members: &[], advice: remedy.advice.as_ref() }.command()
}

fn as_data(view: &MemberView, remedy: &Remedy) -> Option<RemedyCommand> {
    remedy.command().map(|advice| RemedyCommand {
        host: view.settings.name(advice.on).to_owned(),
        arguments: advice.action.arguments(&view.settings),
        can_discard_commits: advice.can_discard_commits,
        precondition: match &advice.action {
            Action::TakeOver(_) => {
                Some("the hosts of the other locations stay off, or no client can reach them".to_owned())
            }
            Action::Adopt(adoption) if adoption.are_others_gone => {
                Some("the unreachable members are lost permanently, their hosts stay off, and all other members may be removed".to_owned())
            }
            Action::RejoinLocation(own) => {
                Some(format!("the commits that only location {own} has are not needed"))
            }
            _ => precondition(view, advice),
        },
    })
}

/// Returns what only the operator can verify before a command.
fn precondition(view: &MemberView, advice: &Advice) -> Option<String> {
    let (is_primary_gone, adopted) = match advice.action {
        Action::Adopt(adoption) => (adoption.is_primary_gone, Some(adoption.member)),
        Action::Resume { is_primary_gone } => (is_primary_gone, None),
        _ => (false, None),
    };
    let gone = is_primary_gone.then(|| "no process of the former primary remains".to_owned());
    let compared = adopted.filter(|_| advice.is_unverified).map(|member| {
        let name = view.settings.name(member);
        format!("you have checked that {name} has the latest commits, because the event logs do not explain every timeline")
    });
    let differs = adopted.filter(|member| view.data_differs(*member)).map(|member| {
        format!(
            "you accept the difference that a comparison has found in the data of {}",
            view.settings.name(member)
        )
    });
    gone.into_iter().chain(compared).chain(differs).reduce(|first, second| format!("{first}, and {second}"))
}

struct Words<'a> {
    view: &'a MemberView,
    config: &'a Config,
    members: &'a [Member],
    advice: Option<&'a Advice>,
}

impl Words<'_> {
    fn name(&self, member: MemberId) -> &str {
        self.view.settings.name(member)
    }

    /// Returns the advised command, with its host and conditions.
    fn command(&self) -> String {
        let view = self.view;
        let Some(advice) = self.advice else {
            return format!(
                "`pgfo adopt NAME{}`",
                if view.is_quorum_mode() { " --accept-data-loss" } else { "" }
            );
        };
        let mut text = format!("`pgfo {}`", advice.action.arguments(&view.settings).join(" "));
        if advice.on != view.me() || matches!(advice.action, Action::Adopt(adoption) if adoption.is_forced())
        {
            text += &format!(" on {}", self.name(advice.on));
        }
        if let Some(condition) = precondition(view, advice) {
            text += &format!(" (once {condition})");
        }
        if let Some(why) = advice.obstacle {
            text += &format!(" (not possible yet: {})", refusal(view, self.config, why));
        }
        text
    }

    fn problem(&self, problem: &Problem) -> (Heading, String) {
        let (view, command) = (self.view, self.command());
        let no_failover = |what: String| (Heading::NoFailover, what);
        match *problem {
            Problem::OutOfTouch => {
                let if_lost = match self.advice.map(|advice| &advice.action) {
                    Some(Action::TakeOver(_)) => format!("; if their location is lost, run {command}"),
                    Some(_) => format!("; if they are lost permanently, run {command}"),
                    None => String::new(),
                };
                (Heading::OutOfTouch, last_known(view) + &if_lost)
            }
            Problem::NeverAdopted => (Heading::NeverAdopted, self.never_adopted()),
            Problem::TakeoverUnfinished => (Heading::VotesElsewhere, self.unfinished_takeover()),
            Problem::MemberNeeded(ref needed) => (Heading::MemberNeeded, self.member_needed(needed)),
            Problem::ElectionsRepeat(count) => (Heading::ElectionsRepeat, self.repeated_elections(count)),
            Problem::LogsLost => no_failover(format!(
                "no standby can take over: most event logs were lost or restored from snapshots, and their members cannot \
                 vote; start PostgreSQL on all members, and run {command} for the one with the most WAL"
            )),
            Problem::UnidentifiedPrimary(primary) => no_failover(format!(
                "no standby takes over, because {0} was last heard as unidentified, and may still accept writes; repair {0}, or run \
                 {command}",
                self.name(primary)
            )),
            Problem::TooFewVoters(able) => no_failover(format!(
                "no standby can take over: only {able} of {} voters can vote, and {} are needed; start the daemons of the other members",
                view.quorum().voters,
                view.quorum().needed()
            )),
            Problem::FormerPrimaryAwaited { primary, standby, bytes: missing, is_restarting } => {
                let (primary, standby) = (self.name(primary), self.name(standby));
                let next = if is_restarting {
                    "once its PostgreSQL runs; start it if it is stopped".to_owned()
                } else {
                    format!("if it is eligible; otherwise {standby} has to stream that WAL first")
                };
                no_failover(format!(
                    "no standby takes over, because {standby} lacks {} of the WAL of {primary}: {primary} will be elected again {next}; \
                     {command} promotes {standby} and discards that WAL",
                    bytes(missing)
                ))
            }
            Problem::NewestTimelineAwaited { primary, timeline } => no_failover(format!(
                "no standby takes over, because none that can be promoted has followed {0} to timeline {timeline}; bring {0} back, or run \
                 {command}, which gives up the commits that the adopted member lacks",
                self.name(primary)
            )),
            Problem::NoCandidate => no_failover(self.no_candidate()),
            Problem::PlannedPause => (Heading::Paused, self.planned_pause()),
            Problem::PausedByStop(primary) => {
                let lost = self
                    .advice
                    .map_or_else(String::new, |_| format!("; if that is not possible, run {command}"));
                let whose = self.name(primary);
                (
                    Heading::Paused,
                    format!(
                        "paused: automatic failover is off until the daemon of {whose} runs again: start that daemon{lost}"
                    ),
                )
            }
            Problem::OtherData(member) => (Heading::OtherHistory, self.other_data(member)),
            Problem::Diverged(member) => (Heading::CannotFollow, self.diverged(member)),
        }
    }

    fn never_adopted(&self) -> String {
        match self.advice.map(|advice| &advice.action) {
            Some(Action::Adopt(adoption)) if adoption.replaces_history => format!(
                "no event log knows a primary, and some have lost records: start PostgreSQL on all members, and run {}",
                self.command()
            ),
            Some(_) => format!("no primary was ever adopted, and every PostgreSQL instance is a standby: run {}", self.command()),
            None if self.view.settings.is_shadow() => {
                "no primary is known yet: all shadow daemons must run, and one PostgreSQL instance must accept writes".to_owned()
            }
            None => "no primary was ever adopted: all members must be reachable, or use `pgfo adopt`".to_owned(),
        }
    }

    fn unfinished_takeover(&self) -> String {
        let command = self.command();
        let next = match self.advice.map(|advice| &advice.action) {
            Some(Action::Adopt(returned)) => format!(
                "{} is reachable and has the most WAL, which {command} keeps; without that WAL, `pgfo location takeover {}`",
                self.name(returned.member),
                active_locations(self.view).join(",")
            ),
            _ => command,
        };
        format!("a takeover has moved the votes, but no primary is elected yet; {next} continues it")
    }

    fn member_needed(&self, needed: &[MemberId]) -> String {
        let (view, command) = (self.view, self.command());
        let mut parts = vec![if needed.is_empty() {
            "no standby takes over, because the reachable ones lack WAL that the last primary had at its promotion".to_owned()
        } else {
            format!(
                "no standby takes over, because an acknowledged commit may be only on {}",
                names(view, needed)
            )
        }];
        parts.extend(needed.iter().map(|member| {
            let why =
                unusable(view, *member).unwrap_or("its WAL is damaged, or could not be read or fetched");
            format!("the election cannot use the position of {}, because {why}", self.name(*member))
        }));
        let bring = match needed {
            [] => "bring back a member that has that WAL".to_owned(),
            all if all.iter().all(|member| unusable(view, *member).is_none()) => {
                format!(
                    "check pg_wal on {}, and restore damaged segments from a WAL archive",
                    names(view, all)
                )
            }
            [one] => format!("bring {} back with its data", self.name(*one)),
            _ => "bring one of them back with its data".to_owned(),
        };
        parts.push(match self.advice.map(|advice| &advice.action) {
            // Q2: the winner of an unfinished promotion has every acknowledged commit, although it cannot run for election.
            Some(Action::Adopt(winner)) if !winner.accepts_data_loss => {
                format!(
                    "{} won the last election and has every commit: start its PostgreSQL, and run {command}",
                    self.name(winner.member)
                )
            }
            _ => {
                format!("{bring}; if that is not possible, {command} promotes a standby without that commit")
            }
        });
        parts.join("; ")
    }

    fn repeated_elections(&self, count: u32) -> String {
        let view = self.view;
        let failed: Vec<&str> =
            view.settings.ids().filter(|m| view.failed_to_serve(*m)).map(|m| self.name(m)).collect();
        let winners = if failed.is_empty() {
            String::new()
        } else {
            format!(", and {} failed to serve clients", listed(&failed))
        };
        let is_explained =
            readiness::faults(view).iter().any(|fault| fault.check == Some(Check::LastAttempt));
        let remedy =
            if is_explained { "" } else { "; check that the members reach each other's PostgreSQL port" };
        format!(
            "elections repeat without success: {count} in a row have produced no lasting primary{winners}; `pgfo explain` shows why{remedy}"
        )
    }

    fn no_candidate(&self) -> String {
        let standbys = self.members.iter().filter(|member| member.role == Role::Standby);
        let reason =
            |member: &Member| Some(format!("{}: {}", member.name, member.unelectable_because.as_ref()?));
        let mut parts: Vec<String> = standbys.filter_map(reason).collect();
        if parts.is_empty() || self.advice.is_some() {
            parts.push("choose a primary with `pgfo adopt NAME`".to_owned());
        }
        parts.extend(self.advice.map(|_| format!("{} keeps the most WAL", self.command())));
        format!("no standby takes over automatically: {}", parts.join("; "))
    }

    fn planned_pause(&self) -> String {
        let view = self.view;
        let who = view.pauses.planned_pause.as_deref().map(pgfo_story::planned).unwrap_or_default();
        let end = match self.advice.map(|advice| &advice.action) {
            Some(Action::Adopt(_)) => format!("; if the primary cannot return, run {}", self.command()),
            Some(_) => format!("; {} ends the pause", self.command()),
            None => String::new(),
        };
        let unreachable = view
            .pauses
            .paused
            .filter(|pause| pause.primary != view.me() && view.heartbeat(pause.primary).is_none());
        let more = unreachable.map_or_else(String::new, |pause| {
            format!(
                "; {} is unreachable, and the pause cannot expire until it is reachable again",
                self.name(pause.primary)
            )
        });
        format!("paused {who}: automatic failover is off{end}{more}")
    }

    fn other_data(&self, member: MemberId) -> String {
        let (name, command) = (self.name(member), self.command());
        if obstacle(self.view, member) == Some(Unelectable::FormerData) {
            return format!(
                "{name} has data from before the cluster's history was replaced, and cannot take over; pgfo keeps that data until you run {command}"
            );
        }
        format!(
            "the data of {name} was restored or upgraded, and has a different system identifier or history than the cluster: to make it the \
             cluster's data, run `pgfo adopt {name} --replace-history`; to replace it with the data of another primary, run {command}"
        )
    }

    fn diverged(&self, member: MemberId) -> String {
        let (view, name, command) = (self.view, self.name(member), self.command());
        let primary = view.primary().map_or("the primary", |primary| self.name(primary));
        let other_history = "the primary: its data has diverged from the cluster's history";
        let why = match (
            view.origin().departure().difference.filter(|_| member == view.me()),
            divergence_of(view, member),
        ) {
            (Some(why), _) => format!("{other_history} ({why})"),
            (None, Some(how))
                if self.members[usize::from(member.0)].state != pgfo_api::status::State::Streaming =>
            {
                match how {
                    Diverged::PastFork(bytes) => {
                        format!("{primary}: it has {} bytes of WAL past the timeline fork", grouped(bytes))
                    }
                    Diverged::OtherTimeline => {
                        format!("{primary}: its timeline is not part of the primary's timeline history")
                    }
                }
            }
            (None, _) => other_history.to_owned(),
        };
        let remedy = match self.advice.map(|advice| &advice.action) {
            // O5: after a takeover, only the operator knows which location had the clients.
            Some(Action::RejoinLocation(own)) => format!(
                "to keep the commits of location {0} and discard those that only {own} has, run {command}; to keep those of {own} and give up \
                 those of {0}, run `pgfo location abandon {0}` on {name}",
                active_locations(view).join(",")
            ),
            _ if view.primary_differs() => format!(
                "it waits for the operator, because {}; run {command}, which keeps the old data",
                primary_differs(primary, name)
            ),
            _ => format!("it needs a rewind or a new base backup: run {command}"),
        };
        format!("{name} cannot follow {why}; {remedy}")
    }
}
