//! The report about one incident, as data: which records it shows, and in which section. The `story` module words each record.
//! This module adds only the facts that follow from several records, such as durations and missing members.

use super::candidates::{Candidate, candidates};
use super::cause::{Cause, cause};
use super::clocks::clock_words;
use super::counted::of_fenced;
use super::gathered::{Gathered, Kept};
use super::guarantee::{Guarantee, guarantee};
use super::headline::{Headline, Kind, missing_logs};
use super::incident::{Incident, Mark, kept};
use super::late_log::back_too_late;
use super::loss::{Loss, loss, loss_words, short_fork_words};
use super::old_primary::became;
use super::outage::{Outage, outage};
use super::phases::{Phase, phases};
use super::planned::{Pause, pause};
use super::readiness::foretold;
use super::shadow::supposed;
use super::why_not::why_not;
use crate::analysis::time;
use crate::detection::What;
use pgfo_events::loss::Count;
use pgfo_events::{MemberId, Settings};
use pgfo_replay::WallNanos;
use pgfo_story::lost_transactions;
use serde::Serialize;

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
    /// Whether these logs learned of the takeover only afterwards, so that they show neither its time nor its outage.
    #[serde(skip)]
    pub is_noticed_late: bool,
    /// The failed primary, if it is known.
    pub primary: Option<String>,
    pub term: Option<u64>,
    pub winner: Option<String>,
    pub won_term: Option<u64>,
    /// The outcome in one short sentence.
    pub headline: String,
    /// The facts behind the headline, one in each sentence.
    pub details: Vec<String>,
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
        let why = cause(logs, incident, &settings);
        let write_outage = outage(logs, incident, &settings, why.as_ref().map(|why| why.kind));
        let stopped = write_outage.as_ref().and_then(|o| Some(o.stopped_ns? + incident.began));
        let view = View { logs, incident, settings: &settings };
        let undated: Vec<usize> = incident.undated.iter().map(|m| m.log).collect();
        let mut loss = loss(logs, incident, &settings, stopped);
        let quorum_commit = guarantee(logs, incident, &settings, loss.as_mut());
        let count = loss.as_ref().map_or_else(|| of_fenced(logs, incident), |loss| loss.count);
        let lost = match (&quorum_commit, count) {
            (Some(Guarantee { lossless: true, .. }), _) | (None, None) | (_, Some(Count::Exactly(0))) => None,
            (Some(guarantee), None) => {
                let is_short = loss.as_ref().is_some_and(|loss| loss.elected_at.is_some());
                (guarantee.overridden || is_short).then(|| "acknowledged commits may be lost".to_owned())
            }
            (Some(Guarantee { proven: true, .. }), Some(count)) => {
                Some(format!("{} lost, which no standby had confirmed", lost_transactions(count)))
            }
            (_, Some(count)) => Some(format!("{} lost", lost_transactions(count))),
        };
        let Headline { kind, sentence, details } =
            Headline::of(logs, incident, &settings, write_outage.as_ref());
        Self {
            primary: Some(settings.name(incident.about.0).to_owned()),
            term: Some(incident.about.1.0),
            headline: lost.map_or(sentence.clone(), |lost| format!("{sentence}; {lost}")),
            details,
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
                            | What::WalDamaged
                    )
            }),
            why_not: if incident.winner.is_none() && pause(logs, incident).is_some_and(|it| it.is_hold) {
                vec!["no member is promoted before `pgfo release`".to_owned()]
            } else {
                why_not(logs, incident, &settings, write_outage.as_ref())
            },
            candidates: candidates(logs, incident, &settings),
            votes: view.lines(|_, k| {
                matches!(k.action.what, What::Voted { .. } | What::Refused { .. } | What::FreezeRefused)
            }),
            is_noticed_late: back_too_late(logs, incident).is_some(),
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

    /// Returns whether quorum commit has kept every commit that the synchronous standbys had confirmed.
    pub fn is_proven(&self) -> bool {
        self.quorum_commit.as_ref().is_some_and(|it| it.proven)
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
            words.extend(self.winner.as_ref().and_then(|winner| short_fork_words(loss, winner)));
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
            What::Won { .. }
            | What::ReplayOrdered
            | What::PromotionOrdered
            | What::Promoted { .. }
            | What::Announced => is_later,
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
