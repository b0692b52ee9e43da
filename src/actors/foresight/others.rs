//! What this member would need of the others' PostgreSQLs: to be let in, and to stream from each, whoever leads. One that refused
//! is not asked again before a minute has passed, or it has read its configuration again: each refusal is an error in its log.

use super::passing::Passing;
use super::{ForesightConfig, ROUND, SOON, foreseen, postgres_of};
use crate::core::MemberView;
use crate::events::{Foreseen, MemberId};
use crate::postgres::{self, ConnInfo, Connector, Look, Looker, Refused, Stream, Streamed};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The word of the check that a setting here is lower than another standby's.
pub const LOWER_SETTING: &str = "lower-setting";

/// Deadline of a query, and of a replication connection.
const ASK_TIMEOUT: Duration = Duration::from_secs(4);

/// Another member's PostgreSQL.
#[derive(Clone)]
struct Other {
    name: String,
    connector: Connector,
    /// What `primary_conninfo` would be made of, and who would stream; `None` on a witness.
    stream: Option<(ConnInfo, Stream)>,
    /// Whether pgfo points PostgreSQL at its upstream itself.
    follows_by_command: bool,
}

/// One look at another member.
struct Tried {
    at: Instant,
    /// When its PostgreSQL had read its configuration, by its own account.
    loaded: i64,
    /// Whether it was looked at; else it may be asked again soon.
    seen: bool,
    found: Vec<Foreseen>,
    passing: Passing,
}

/// All others.
pub(super) struct Others {
    members: BTreeMap<MemberId, Other>,
    tried: BTreeMap<MemberId, Tried>,
    started: Instant,
}

/// What came of one look.
enum Answer {
    Looked(Vec<Foreseen>),
    /// What it would mean if it lasted.
    NotYet(Foreseen),
}

impl Others {
    pub(super) fn new(config: &ForesightConfig) -> Self {
        let name = |m: &MemberId| config.names.get(usize::from(m.0)).cloned().unwrap_or_default();
        let other = |(m, connector): (&MemberId, &Connector)| {
            let stream = config.operator.as_ref().and_then(|o| {
                let (_, conninfo) = o.upstreams.get(m)?;
                let (bin_dir, data_dir, name) = (o.bin_dir.clone(), o.data_dir.clone(), o.name.clone());
                Some((conninfo.clone(), Stream { bin_dir, data_dir, name }))
            });
            let follows_by_command = config.operator.as_ref().is_some_and(|o| o.follow_command.is_some());
            (*m, Other { name: name(m), connector: connector.clone(), stream, follows_by_command })
        };
        let members = config.targets.connectors.iter().filter(|(m, _)| **m != config.targets.me);
        Self { members: members.map(other).collect(), tried: BTreeMap::new(), started: Instant::now() }
    }

    /// Whether somebody was not looked at since a moment ago, when this began.
    pub(super) fn any_untried(&self) -> bool {
        self.tried.len() < self.members.len() && self.started.elapsed() < ROUND
    }

    /// Looks at those whose turn it is; returns what is known to be wrong with all of them.
    pub(super) async fn round(&mut self, view: &MemberView, own: Option<&Look>) -> Vec<Foreseen> {
        let runs = |m: &MemberId| postgres_of(view, *m).is_some_and(|p| p.alive);
        // Of one that does not run nothing is known, and the status says so.
        self.tried.retain(|m, _| runs(m));
        let loaded = |m: &MemberId| view.foreseen_by(*m).map_or(0, |f| f.loaded);
        let due = self.members.iter().filter(|(m, _)| runs(m)).filter(|(m, _)| {
            self.tried.get(m).is_none_or(|t| {
                let again = !t.found.is_empty() && t.loaded != loaded(m);
                again || t.at.elapsed() >= if t.seen { ROUND } else { SOON }
            })
        });
        // At once: one that hangs does not use up the time of the others.
        let asked = due.map(|(member, other)| {
            let (other, own) = (other.clone(), own.cloned());
            let leads = view.primary() == Some(*member);
            (*member, loaded(member), actix::spawn(async move { other.ask(own.as_ref(), leads).await }))
        });
        let asked: Vec<_> = asked.collect();
        for (member, loaded, answer) in asked {
            let Ok(answer) = answer.await else { continue };
            let passing = self.tried.remove(&member).map(|t| t.passing).unwrap_or_default();
            let mut tried = Tried { at: Instant::now(), loaded, seen: true, found: Vec::new(), passing };
            match answer {
                Answer::Looked(found) => {
                    tried.passing = Passing::default();
                    tried.found = found;
                }
                Answer::NotYet(what) => {
                    tried.seen = false;
                    tried.found = tried.passing.lasting(vec![what], tried.at);
                }
            }
            self.tried.insert(member, tried);
        }
        self.tried.values().flat_map(|t| t.found.iter().cloned()).collect()
    }
}

impl Other {
    async fn ask(&self, own: Option<&Look>, leads: bool) -> Answer {
        let name = &self.name;
        let deadline = Instant::now() + ASK_TIMEOUT;
        let mut looker = Looker::new(self.connector.clone());
        let there = match looker.identify(deadline).await {
            Ok(there) => there,
            Err(error) => {
                let because = postgres::refused(&error, self.connector.conninfo());
                let what = |words: &str| format!("this member can't ask {name}'s PostgreSQL: {words}");
                return self.answered(because, "login-elsewhere", what, false);
            }
        };
        looker.close();
        let mut found = Vec::new();
        // What is lower than the primary's own has paused replay by now, and is told as such.
        for low in own.filter(|_| !leads).map(|own| postgres::too_low(own, &there)).unwrap_or_default() {
            let what = format!("if {name} led, this member could not follow it: {low}");
            found.push(foreseen(LOWER_SETTING, false, what, "raise it here, and restart PostgreSQL"));
        }
        let slot =
            own.filter(|own| leads && own.in_recovery).map_or("", |own| own.primary_slot_name.as_str());
        if !slot.is_empty() && !there.slots.iter().any(|has| has == slot) {
            let what = format!(
                "this member can't stream from {name}: its primary_slot_name is \"{slot}\", and {name} has no such replication slot"
            );
            let remedy = format!(
                "on {name}: SELECT pg_create_physical_replication_slot('{slot}'), or here: ALTER SYSTEM RESET primary_slot_name, \
                 and reload PostgreSQL"
            );
            found.push(foreseen("slot-missing", false, what, remedy));
        }
        // The last one free is for a standby that comes back.
        let free = there.senders_left > i64::from(leads);
        let Some((conninfo, stream)) = self.stream.as_ref().filter(|_| free) else {
            return Answer::Looked(found);
        };
        let what = |words: &str| format!("if {name} led, this member could not stream from it: {words}");
        let former = own.map(|own| own.primary_conninfo.clone()).unwrap_or_default();
        match stream.attempt(conninfo, &former, Instant::now() + ASK_TIMEOUT).await {
            Streamed::Would(system_id) => {
                let mine = own.map(|own| own.system_id.as_str()).filter(|id| !id.is_empty());
                if let Some(mine) = mine.filter(|mine| *mine != system_id) {
                    let what = format!(
                        "conninfo of {name} leads to a PostgreSQL of another cluster: its system identifier is {system_id}, \
                         here it is {mine}"
                    );
                    found.push(foreseen("other-cluster", false, what, "correct conninfo in its [[member]]"));
                }
            }
            Streamed::Refused(because) => {
                match self.answered(because, "replication", what, self.follows_by_command) {
                    Answer::Looked(more) => found.extend(more),
                    not_yet => return not_yet,
                }
            }
            Streamed::NotTried(why) => {
                let what = format!("whether this member could stream from {name} was not tried: {why}");
                found.push(foreseen(
                    "untried",
                    true,
                    what,
                    "PostgreSQL's client programs belong into bin_directory",
                ));
            }
        }
        Answer::Looked(found)
    }

    fn answered(&self, because: Refused, check: &str, what: impl Fn(&str) -> String, hint: bool) -> Answer {
        match because {
            Refused::ForGood { words, remedy } => {
                Answer::Looked(vec![foreseen(check, hint, what(&words), remedy)])
            }
            Refused::NotReached(words) => {
                let remedy = format!(
                    "it runs, says {}'s daemon: look at the network, firewalls, name service, listen_addresses there, and \
                     conninfo in its [[member]]",
                    self.name
                );
                Answer::NotYet(foreseen(check, hint, what(&words), remedy))
            }
            Refused::NotReady(words) => {
                let remedy = "what a failover would need of it is not known until it lets pgfo in";
                Answer::NotYet(foreseen("unseen", true, what(&words), remedy))
            }
        }
    }
}
