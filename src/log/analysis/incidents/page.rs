//! The report about one incident, as data: which records it shows, and in which section. The `story` module words each record.
//! This module adds only the facts that follow from several records, such as durations and missing members.

use super::candidates::{Candidate, candidates};
use super::cause::{Cause, cause};
use super::clocks::clock_words;
use super::counted::of_fenced;
use super::gathered::{Gathered, Kept};
use super::guarantee::{Guarantee, guarantee};
use super::incident::{Incident, Mark, kept, silent_terms};
use super::late_log::back_too_late;
use super::loss::{Loss, loss, loss_words};
use super::old_primary::became;
use super::outage::{Outage, outage, outage_words};
use super::phases::{Phase, phases};
use super::planned::{Pause, pause};
use super::readiness::foretold;
use super::shadow::supposed;
use super::why_not::why_not;
use crate::analysis::{span, time};
use crate::detection::What;
use pgfo_events::loss::Count;
use pgfo_events::{FenceReason, MemberId, Settings, Term};
use pgfo_replay::WallNanos;
use pgfo_story::{fence_reason, listed, lost_transactions};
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

/// A record that the report shows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Line {
    /// Nanoseconds since the first sign of failure; `None` if the member's clock cannot be compared with the other clocks.
    pub after_ns: Option<i64>,
    pub member: String,
    pub record: u64,
    pub text: String,
    /// How many more times the same text was recorded.
    pub again: u64,
}

/// The report about one incident.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Page {
    /// The number of the incident within these logs, from 1.
    pub number: usize,
    pub cluster: String,
    pub kind: Kind,
    /// The common time of the first sign of failure, in nanoseconds since 1970.
    pub began_ns: i64,
    /// The same time in RFC 3339 and UTC, with milliseconds.
    pub began: String,
    /// The failed primary, if it is known.
    pub primary: Option<String>,
    pub term: Option<u64>,
    pub winner: Option<String>,
    pub won_term: Option<u64>,
    pub headline: String,
    /// What pgfo would have done, and how much sooner. Only for logs that were written in shadow mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shadow: Option<String>,
    /// The findings of the readiness checks before the incident.
    pub known_before: Vec<String>,
    /// Why the primary failed, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The operator's pause during which the primary failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// What each member observed, in order.
    pub seen: Vec<Line>,
    /// Which members ran for election, which did not, and why.
    #[serde(rename = "stood")]
    pub candidacies: Vec<Line>,
    /// Why no member was elected, if none was.
    pub why_not: Vec<String>,
    pub candidates: Vec<Candidate>,
    pub votes: Vec<Line>,
    /// The members that voted for the winner.
    pub voters: Vec<String>,
    pub taken_over: Vec<Line>,
    /// How long each phase took.
    pub phases: Vec<Phase>,
    /// The write outage. Only if a member took over, or if writes were unavailable until the end of the logs.
    pub write_outage: Option<Outage>,
    /// The data that may be lost. Only if another member took over.
    pub loss: Option<Loss>,
    /// The committed transactions that were lost, once a member has counted them in its WAL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_transactions: Option<u64>,
    /// Why no acknowledged commit was lost, or why one may have been. Only with quorum commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum_commit: Option<Guarantee>,
    /// The records about standbys that follow the new primary, and about the former primary.
    pub afterwards: Vec<Line>,
    /// The state of the former primary. Only if another member took over.
    pub old_primary: Option<String>,
    /// The members whose logs are not available. Only their messages to other members are known.
    pub missing_logs: Vec<String>,
    /// The clocks that were set or wrong during the incident, and by how much. All times in the report are corrected.
    pub clocks: Vec<String>,
}

impl Page {
    /// Creates the report about an incident, which has the given number.
    pub fn of(logs: &[Gathered], incident: &Incident, number: usize) -> Self {
        // An incident has at least one mark, and the log of every mark has settings.
        let settings = incident.marks.iter().find_map(|m| logs[m.log].settings()).cloned();
        let settings =
            settings.unwrap_or_else(|| unreachable!("a record is kept only after settings were read"));
        let write_outage = outage(logs, incident, &settings);
        let why = cause(logs, incident, &settings);
        let stopped = write_outage.as_ref().and_then(|o| Some(o.stopped_ns? + incident.began));
        // A partitioned primary kept writing on its own.
        let stopped = stopped.filter(|_| !why.as_ref().is_some_and(|why| why.kind.is_cut_off()));
        let view = View { logs, incident, settings: &settings };
        let kind = view.kind(write_outage.as_ref());
        let undated: Vec<usize> = incident.undated.iter().map(|m| m.log).collect();
        let mut loss = loss(logs, incident, stopped);
        let quorum_commit = guarantee(logs, incident, &settings, loss.as_mut());
        let count = loss.as_ref().map_or_else(|| of_fenced(logs, incident), |loss| loss.count);
        let lost = match count {
            _ if quorum_commit.as_ref().is_some_and(|it| it.lossless) => {
                "; no acknowledged commit was lost".to_owned()
            }
            None if quorum_commit.as_ref().is_some_and(|it| it.overridden) => {
                "; acknowledged commits may be lost".to_owned()
            }
            None | Some(Count::Exactly(0)) => String::new(),
            Some(count) => format!("; {} lost", lost_transactions(count)),
        };
        Self {
            primary: Some(settings.name(incident.about.0).to_owned()),
            term: Some(incident.about.1.0),
            headline: view.headline(kind, write_outage.as_ref()) + &lost,
            shadow: supposed(logs, incident, &settings),
            cause: why.filter(|_| kind != Kind::FormerPrimaryRefused),
            pause: pause(logs, incident),
            winner: incident.winner.map(|(member, _)| settings.name(member).to_owned()),
            won_term: incident.winner.map(|(_, term)| term.0),
            known_before: foretold(logs, incident, &settings),
            seen: view.lines(|mark, k| view.is_seen(mark, k)),
            candidacies: view.lines(|mark, k| {
                !view.is_over(mark)
                    && matches!(
                        k.action.what,
                        What::Planned
                            | What::Abandoned
                            | What::Withheld(_)
                            | What::RanForElection(_)
                            | What::Yielded
                            | What::CaughtUp
                    )
            }),
            why_not: why_not(logs, incident, &settings, write_outage.as_ref()),
            candidates: candidates(logs, incident, &settings),
            votes: view.lines(|_, k| {
                matches!(k.action.what, What::Voted { .. } | What::Refused { .. } | What::FreezeRefused)
            }),
            voters: view.voters(),
            taken_over: view.lines(|_, k| view.is_of_take_over(k)),
            phases: phases(logs, incident, &settings),
            loss,
            lost_transactions: count.and_then(Count::transactions),
            quorum_commit,
            write_outage,
            old_primary: became(logs, incident, &settings),
            afterwards: view.lines(|mark, k| view.is_afterwards(mark, k)),
            clocks: clock_words(logs, incident.began, incident.ended, &undated),
            ..Self::blank(logs, &settings, kind, incident.began, number)
        }
    }

    /// Returns whether quorum commit has kept every acknowledged commit.
    pub fn is_lossless(&self) -> bool {
        self.quorum_commit.as_ref().is_some_and(|it| it.lossless)
    }

    /// Returns why no standby could be elected for a time, if quorum commit was the reason.
    pub fn wait_words(&self) -> Option<&String> {
        Some(&self.quorum_commit.as_ref()?.wait.as_ref()?.words)
    }

    /// Describes the lost data, or why none was lost.
    pub fn loss_words(&self) -> Vec<String> {
        let mut words = self.quorum_commit.as_ref().map(|it| it.words.clone()).unwrap_or_default();
        if let Some((loss, old)) =
            self.loss.as_ref().zip(self.primary.as_ref()).filter(|_| !self.is_lossless())
        {
            words.extend(loss_words(loss, old));
        }
        words
    }

    /// Creates an empty report.
    pub(super) fn blank(
        logs: &[Gathered],
        settings: &Settings,
        kind: Kind,
        began: i64,
        number: usize,
    ) -> Self {
        Self {
            number,
            cluster: settings.cluster_title(),
            kind,
            began_ns: began,
            began: time(WallNanos(began)),
            missing_logs: missing_logs(logs, settings).map(str::to_owned).collect(),
            ..Self::default()
        }
    }
}

struct View<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
}

impl View<'_> {
    fn kind(&self, outage: Option<&Outage>) -> Kind {
        let is_without_primary = outage.is_some() || !self.incident.down.is_empty();
        if self.incident.winner.is_some() {
            Kind::FailedOver
        } else if self.is_of_former_primary() {
            Kind::FormerPrimaryRefused
        } else if is_without_primary {
            Kind::NoNewPrimary
        } else if !self.incident.suspects(self.logs).is_empty() {
            Kind::LogsEnd
        } else {
            Kind::PrimaryStayed
        }
    }

    /// Returns whether the incident only concerns a former primary that was prevented from writing.
    fn is_of_former_primary(&self) -> bool {
        let fails = |k: &Kept| matches!(k.action.what, What::HeldDown(_) | What::Sign | What::Expired);
        !self.marks().any(fails) && self.marks().any(|k| kept_from_writing(&k.action.what).is_some())
    }

    fn headline(&self, kind: Kind, outage: Option<&Outage>) -> String {
        let (primary, term) = self.incident.about;
        let old = self.settings.name(primary);
        let silent = if self.is_silent(term) { " (never announced)" } else { "" };
        let of_term = format!("primary of term {term}{silent}");
        let outage = outage.and_then(|outage| outage_words(outage, self.incident.began));
        let outage = outage.map_or(String::new(), |words| format!("; {words}"));
        match (kind, self.incident.winner) {
            (Kind::FailedOver, Some((winner, won))) => {
                let by = self.settings.name(winner);
                let silent = if self.is_silent(won) { " (never announced)" } else { "" };
                let after = match back_too_late(self.logs, self.incident) {
                    Some(log) => format!(
                        ", while {} was out of contact, so the time is not recorded in {}",
                        log.audit().member().unwrap_or("this member"),
                        if self.logs.len() == 1 { "this log" } else { "these logs" }
                    ),
                    None => self.incident.announced_at(self.logs).map_or(String::new(), |at| {
                        format!(", {} after the first sign of failure", span(at - self.incident.began))
                    }),
                };
                if winner == primary {
                    return format!(
                        "{by} remained the primary and was re-elected in term {won}{after}{outage}"
                    );
                }
                format!(
                    "{by} took over from {old}, {of_term}, by winning the election in term {won}{silent}{after}{outage}"
                )
            }
            (Kind::NoNewPrimary, _) => {
                let known = if missing_logs(self.logs, self.settings).next().is_some() {
                    ", as far as these logs show"
                } else {
                    ""
                };
                let down = names(self.settings, self.incident.down.iter().copied());
                let down = match (self.incident.down.is_empty(), known) {
                    (true, _) => String::new(),
                    (_, "") => format!(": at the end of these logs, {down} reported it as down"),
                    _ => format!(": at their end, {down} reported it as down"),
                };
                let promoting = self.incident.promoting(self.logs).map_or(String::new(), |(winner, won)| {
                    let by = self.settings.name(winner);
                    format!(
                        "; these logs end during the promotion of {by}, which won the election in term {won}"
                    )
                });
                format!("no member took over from {old}, {of_term}{known}{down}{outage}{promoting}")
            }
            (Kind::LogsEnd, _) => format!(
                "outcome not known: at the end of these logs, {old}, {of_term}, was suspected to be down by {}",
                names(self.settings, self.incident.suspects(self.logs).into_iter())
            ),
            (Kind::FormerPrimaryRefused, _) => {
                let kept = self.marks().find(|k| kept_from_writing(&k.action.what).is_some());
                let who = kept.map_or(primary, |k| k.action.who);
                let why = kept.and_then(|k| kept_from_writing(&k.action.what));
                let why = why.map_or(String::new(), |why| format!(": {why}"));
                let name = self.settings.name(who);
                if who == primary {
                    return format!(
                        "{name}, {of_term}, was prevented from writing{why}; no member had taken over{outage}"
                    );
                }
                format!("{name}, a former primary, was prevented from writing{why}")
            }
            _ => {
                let is_suspected = self.marks().any(|k| k.action.what == What::Sign);
                let why = match (self.incident.grave, is_suspected) {
                    (true, _) => "it was reported as down, and then became reachable again",
                    (false, true) => "a failure was suspected but not confirmed",
                    (false, false) => "other members only asked whether it was down",
                };
                format!("no failover: {old} remained the {of_term}; {why}")
            }
        }
    }

    fn voters(&self) -> Vec<String> {
        let mut voters: Vec<MemberId> = Vec::new();
        for action in self.marks().map(|k| k.action) {
            let What::Voted { candidate, .. } = action.what else { continue };
            let is_for_winner =
                self.incident.winner.is_some_and(|won| (candidate, action.term) == (won.0, Some(won.1)));
            if is_for_winner && !voters.contains(&action.who) {
                voters.push(action.who);
            }
        }
        voters.into_iter().map(|voter| self.settings.name(voter).to_owned()).collect()
    }

    /// Returns whether the winner of a term was never announced.
    fn is_silent(&self, term: Term) -> bool {
        silent_terms(self.logs).contains(&term)
    }

    fn marks(&self) -> impl Iterator<Item = &Kept> {
        self.incident.records(self.logs).map(|(_, k)| k)
    }

    /// Returns whether another member had already taken over at the mark. Later observations had no effect on the failover.
    fn is_over(&self, mark: Mark) -> bool {
        let is_dated = self.logs[mark.log].tied == self.incident.tied;
        is_dated && self.incident.announced_at(self.logs).is_some_and(|taken| mark.at > taken)
    }

    /// Returns whether the record belongs to the fence of a member that had run for election to replace the failed primary.
    fn is_of_try(&self, k: &Kept) -> bool {
        k.action.what.is_of_fence() && self.incident.has_tried(k.action.who)
    }

    fn is_of_take_over(&self, k: &Kept) -> bool {
        // An announcement of the failed primary itself may still be forwarded.
        let is_later = k.action.term > Some(self.incident.about.1);
        match k.action.what {
            What::Won { .. } | What::PromotionOrdered | What::Promoted { .. } | What::Announced => is_later,
            _ => self.is_of_try(k),
        }
    }

    fn is_seen(&self, mark: Mark, k: &Kept) -> bool {
        let old = k.action.who == self.incident.about.0;
        match k.action.what {
            What::Sign
            | What::HeldDown(_)
            | What::SeenAgain
            | What::Expired
            | What::LeaseRefused
            | What::Confirmed => !self.is_over(mark),
            What::Fence(_) | What::FenceEnded { .. } | What::Released => {
                !self.is_over(mark) && !self.is_of_try(k)
            }
            // For a member whose log is not available, its pre-vote request is the only evidence of what it observed.
            What::Asked => k.action.heard && !self.is_over(mark),
            What::Ended { .. } | What::Serves(_) => old && !self.is_over(mark),
            What::Lost(peer) => (peer == self.incident.about.0 || old) && !self.is_over(mark),
            _ => false,
        }
    }

    fn is_afterwards(&self, mark: Mark, k: &Kept) -> bool {
        let old = k.action.who == self.incident.about.0;
        let after_win = self.is_over(mark);
        match k.action.what {
            What::FollowOrdered | What::Followed { .. } | What::FollowRefused { .. } => true,
            What::Fence(_) | What::FenceEnded { .. } | What::Released => old && after_win,
            What::PostmasterSeen { .. } | What::Started => old,
            What::Rejoined => true,
            What::LedPooler => true,
            _ => false,
        }
    }

    /// Returns the lines of the selected records. A repeated text is only counted.
    fn lines(&self, is: impl Fn(Mark, &Kept) -> bool) -> Vec<Line> {
        let mut lines: Vec<Line> = Vec::new();
        let mut last: Option<(Mark, What)> = None;
        for mark in self.incident.marks.iter().chain(&self.incident.undated) {
            let k = kept(self.logs, *mark);
            if !is(*mark, k) {
                continue;
            }
            // Two logs received the same message from a third member, whose log is not available.
            let heard_twice = last.is_some_and(|(m, what)| {
                let before = kept(self.logs, m);
                k.action.heard && what == k.action.what && before.action == k.action && m.log != mark.log
            });
            last = Some((*mark, k.action.what));
            let member = self.logs[mark.log].audit().member().unwrap_or("?").to_owned();
            let is_dated = self.logs[mark.log].tied == self.incident.tied;
            let after_ns = is_dated.then_some(mark.at - self.incident.began);
            // The first sign of failure gets its own line, even if the same text was recorded and retracted earlier.
            let is_same = |l: &Line| (l.after_ns < Some(0)) == (after_ns < Some(0)) && l.text == k.text;
            if let Some(line) = lines.iter_mut().find(|l| l.member == member && is_same(l)) {
                line.again += 1;
            } else if !heard_twice {
                lines.push(Line { after_ns, member, record: k.record.seq.0, text: k.text.clone(), again: 0 });
            }
        }
        lines
    }
}

/// Returns the members whose logs are not available.
fn missing_logs<'a>(logs: &'a [Gathered], settings: &'a Settings) -> impl Iterator<Item = &'a str> {
    let names = settings.ids().map(|m| settings.name(m));
    names.filter(|name| !logs.iter().any(|log| log.audit().member() == Some(name)))
}

/// Returns what prevented a former primary from writing, and why.
fn kept_from_writing(what: &What) -> Option<String> {
    match what {
        What::Fence(Some(why)) => Some(format!("it was fenced because {}", because(why))),
        What::Fence(None) => Some("its guard fenced it".to_owned()),
        What::FollowRefused { .. } => {
            Some("it has WAL after the fork point and needs a rewind or a new base backup".to_owned())
        }
        What::PostmasterSeen { sealed: true } => {
            Some("it runs read-only because its fence created standby.signal".to_owned())
        }
        _ => None,
    }
}

/// Returns the reason for a fence, without the clause about its consequence.
fn because(why: &FenceReason) -> String {
    let words = fence_reason(why);
    words.split_once("; ").map_or(words.clone(), |(reason, _)| reason.to_owned())
}

fn names(settings: &Settings, members: impl Iterator<Item = MemberId>) -> String {
    listed(&members.map(|m| settings.name(m)).collect::<Vec<_>>())
}
