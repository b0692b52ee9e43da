//! States the outcome of an incident: one short sentence, and the details that belong to it. The details must never state
//! anything about lost data, because only the section on data loss knows whether quorum commit kept every commit.

use super::gathered::{Gathered, Kept};
use super::incident::{Incident, silent_terms};
use super::late_log::back_too_late;
use super::outage::Outage;
use crate::analysis::span;
use crate::detection::What;
use pgfo_events::{Event, FenceReason, GuardReport, MemberId, Observation, Settings, Term};
use pgfo_story::{fence_reason, listed};
use serde::Serialize;

/// The machine-readable kind of a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    FailedOver,
    /// The primary kept its role, or came back.
    PrimaryStayed,
    /// The cluster has no primary at the end of these logs.
    #[serde(rename = "nobody-took-over")]
    NoNewPrimary,
    /// These logs end before the outcome was decided.
    LogsEnd,
    /// A former primary was prevented from writing.
    FormerPrimaryRefused,
    /// The cluster has no primary at the end of these logs, and no member knows of a former one.
    #[default]
    NoPrimary,
}

/// The outcome of an incident.
pub(super) struct Headline {
    pub(super) kind: Kind,
    pub(super) sentence: String,
    pub(super) details: Vec<String>,
}

impl Headline {
    pub(super) fn of(
        logs: &[Gathered],
        incident: &Incident,
        settings: &Settings,
        outage: Option<&Outage>,
    ) -> Self {
        let view = View { logs, incident, settings };
        let mut headline = match incident.winner {
            Some(winner) => view.elected(winner, outage),
            None => view.refused().unwrap_or_else(|| view.not_elected(outage)),
        };
        headline.details.extend(outage.and_then(|outage| outage.details(incident.began)));
        headline.details.extend(view.waiting_sessions());
        headline
    }
}

struct View<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
}

impl View<'_> {
    fn old(&self) -> &str {
        self.settings.name(self.incident.about.0)
    }

    fn marks(&self) -> impl Iterator<Item = &Kept> {
        self.incident.records(self.logs).map(|(_, k)| k)
    }

    fn names(&self, members: impl IntoIterator<Item = MemberId>) -> String {
        listed(&members.into_iter().map(|m| self.settings.name(m)).collect::<Vec<_>>())
    }

    /// Returns a phrase such as `term 2 (never announced)`.
    fn term(&self, term: Term) -> String {
        let silent = if silent_terms(self.logs).contains(&term) { " (never announced)" } else { "" };
        format!("term {term}{silent}")
    }

    fn tenure(&self) -> String {
        format!("{} was the primary of {}", self.old(), self.term(self.incident.about.1))
    }

    fn elected(&self, (winner, won): (MemberId, Term), outage: Option<&Outage>) -> Headline {
        let by = self.settings.name(winner);
        let length = outage.and_then(Outage::length);
        let length = length.map_or(String::new(), |length| format!(" after a write outage of {length}"));
        let sentence = if super::loss::has_replaced_history(self.logs, won) {
            format!(
                "the operator replaced the cluster's data, and {by} became the primary in term {won}{length}"
            )
        } else if winner == self.incident.about.0 {
            format!("{by} was re-elected in term {won}{length}")
        } else {
            format!("{by} took over from {} in term {won}{length}", self.old())
        };
        let when = match back_too_late(self.logs, self.incident) {
            Some(log) => format!(
                " while {} was out of contact, so the time is not recorded in {}",
                log.audit().member().unwrap_or("this member"),
                if self.logs.len() == 1 { "this log" } else { "these logs" }
            ),
            None => self.incident.announced_at(self.logs).map_or(String::new(), |at| {
                format!(", {} after the first sign of failure", span(at - self.incident.began))
            }),
        };
        let election = format!("{by} won the election in {}{when}", self.term(won));
        let mut details = vec![self.tenure(), election];
        if outage.is_some_and(|outage| outage.ended_ns.is_none()) {
            details
                .push(format!("these logs do not show that enough standbys confirmed the commits of {by}"));
        }
        Headline { kind: Kind::FailedOver, sentence, details }
    }

    /// L14: the outage of a session that was connected to a suspended primary lasts until the kill.
    fn waiting_sessions(&self) -> Option<String> {
        let mut own = self.incident.records_since_resumption(self.logs);
        let (since, _) = own.find(|(_, k)| {
            matches!(
                k.record.event,
                Event::Observed(Observation::GuardReported(GuardReport::Suspended { .. }))
            )
        })?;
        let killed = own.find(|(_, k)| k.action.who == self.incident.about.0 && k.action.what.is_of_fence());
        let until = killed.map_or("the end of its log".to_owned(), |(at, _)| {
            format!("it was killed, {} later", span(at - since))
        });
        Some(format!(
            "{} was suspended, and the sessions that stayed connected to it waited until {until}",
            self.old()
        ))
    }

    /// Returns the headline if the incident only concerns a former primary that was prevented from writing.
    fn refused(&self) -> Option<Headline> {
        if self.marks().any(|k| matches!(k.action.what, What::HeldDown(_) | What::Sign | What::Expired)) {
            return None;
        }
        let (who, why) =
            self.marks().find_map(|k| Some((k.action.who, kept_from_writing(&k.action.what)?)))?;
        let name = self.settings.name(who);
        let (role, more) = match who == self.incident.about.0 {
            true => ("the primary", Some(format!("{}, and no member had taken over", self.tenure()))),
            false => ("a former primary", None),
        };
        Some(Headline {
            kind: Kind::FormerPrimaryRefused,
            sentence: format!("{name}, {role}, was prevented from writing"),
            details: std::iter::once(format!("{name} {why}")).chain(more).collect(),
        })
    }

    fn not_elected(&self, outage: Option<&Outage>) -> Headline {
        let (old, incident) = (self.old(), self.incident);
        let suspects = incident.suspects(self.logs);
        if outage.is_some() || !incident.down.is_empty() {
            let is_partial = missing_logs(self.logs, self.settings).next().is_some();
            let known = if is_partial { ", as far as these logs show" } else { "" };
            let down = (!incident.down.is_empty()).then(|| {
                let down = self.names(incident.down.iter().copied());
                format!("at the end of these logs, {down} reported {old} as down")
            });
            let promoting = incident.promoting(self.logs).map(|(winner, won)| {
                let by = self.settings.name(winner);
                format!("these logs end during the promotion of {by}, which won the election in term {won}")
            });
            let details = [self.tenure()].into_iter().chain(down).chain(promoting).collect();
            let sentence = format!("no member took over from {old}{known}");
            Headline { kind: Kind::NoNewPrimary, sentence, details }
        } else if suspects.is_empty() {
            let suspended = pgfo_replay::Nanos(self.marks().filter_map(|k| Some(k.suspended_for()?.0)).sum());
            let why = match (incident.grave, self.marks().any(|k| k.action.what == What::Sign)) {
                _ if suspended.0 > 0 => {
                    format!(
                        "{old} was suspended for {suspended} without a lease, and then resumed with its sessions"
                    )
                }
                (true, _) => format!("{old} was reported as down, and then became reachable again"),
                (false, true) => "a failure was suspected but not confirmed".to_owned(),
                (false, false) => format!("other members only asked whether {old} was down"),
            };
            let sentence =
                format!("no failover: {old} remained the primary of {}", self.term(incident.about.1));
            Headline { kind: Kind::PrimaryStayed, sentence, details: vec![why] }
        } else {
            let by =
                format!("at the end of these logs, {} suspected that {old} was down", self.names(suspects));
            let sentence = "these logs end before the outcome is known".to_owned();
            Headline { kind: Kind::LogsEnd, sentence, details: vec![self.tenure(), by] }
        }
    }
}

/// Returns the members whose logs are not available.
pub(super) fn missing_logs<'a>(
    logs: &'a [Gathered],
    settings: &'a Settings,
) -> impl Iterator<Item = &'a str> {
    let names = settings.ids().map(|m| settings.name(m));
    names.filter(|name| !logs.iter().any(|log| log.audit().member() == Some(name)))
}

/// Returns a predicate that says what prevented a former primary from writing, and why.
fn kept_from_writing(what: &What) -> Option<String> {
    match what {
        What::Fence(Some(why)) => Some(format!("was fenced because {}", because(why))),
        What::Fence(None) => Some("was fenced by its guard".to_owned()),
        What::FollowRefused { .. } => {
            Some("has WAL after the fork point and needs a rewind or a new base backup".to_owned())
        }
        What::PostmasterSeen { sealed: true } => {
            Some("runs read-only because its fence created standby.signal".to_owned())
        }
        _ => None,
    }
}

/// Returns the reason for a fence, without the clause about its consequence.
fn because(why: &FenceReason) -> String {
    let words = fence_reason(why);
    words.split_once("; ").map_or(words.clone(), |(reason, _)| reason.to_owned())
}
