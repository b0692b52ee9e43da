//! Checks what this member needs from the other members' PostgreSQL instances: it must be able to log in to each and to stream
//! from each, whichever becomes the primary. An instance that refused is not tried again until a minute has passed or it has
//! reloaded its configuration, because each refusal is an error in its log.

use super::passing::Passing;
use super::{ROUND, ReadinessConfig, SOON, new_finding, postgres_of};
use crate::core::MemberView;
use crate::events::{MemberId, ReadinessFinding};
use crate::postgres::{
    self, ConnInfo, Connector, Instance, InstanceReadiness, ReadinessChecker, Refused, Stream, Streamed,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// The name of the check that finds a local setting lower than on another standby.
pub const LOWER_SETTING: &str = "lower-setting";

/// The name of the check that finds a member's connection string that leads to another instance.
pub const WRONG_INSTANCE: &str = "wrong-instance";

/// Asks a member's daemon which instance it operates. The result is `None` if that is unknown.
pub type InstanceOf = Rc<dyn Fn(MemberId) -> Pin<Box<dyn Future<Output = Option<Instance>>>>>;

/// The timeout for a query, and for a replication connection.
const ASK_TIMEOUT: Duration = Duration::from_secs(4);

/// Another member's PostgreSQL.
#[derive(Clone)]
struct Other {
    id: MemberId,
    name: String,
    connector: Connector,
    /// The source of `primary_conninfo` and the standby that would stream; `None` on a witness.
    stream: Option<(ConnInfo, Stream)>,
    /// Whether `follow_command`, rather than pgfo itself, points PostgreSQL at its upstream.
    follows_by_command: bool,
    instance_of: InstanceOf,
    /// The last instance that the member's daemon confirmed as its own.
    confirmed: Rc<Cell<Option<Instance>>>,
}

/// One check of another member.
struct Tried {
    at: Instant,
    /// When that member's PostgreSQL last loaded its configuration, as the member reported it.
    loaded: i64,
    /// Whether the check could be run. If not, it may be retried soon.
    seen: bool,
    found: Vec<ReadinessFinding>,
    passing: Passing,
}

/// The checks of all other members.
pub(super) struct Others {
    members: BTreeMap<MemberId, Other>,
    tried: BTreeMap<MemberId, Tried>,
    started: Instant,
}

/// The result of one check.
enum Answer {
    Checked(Vec<ReadinessFinding>),
    /// The finding to report if the condition persists.
    NotYet(ReadinessFinding),
}

impl Others {
    pub(super) fn new(config: &ReadinessConfig, instance_of: InstanceOf) -> Self {
        let name = |m: &MemberId| config.names.get(usize::from(m.0)).cloned().unwrap_or_default();
        let other = |(m, connector): (&MemberId, &Connector)| {
            let stream = config.operator.as_ref().and_then(|o| {
                let (_, conninfo) = o.upstreams.get(m)?;
                let (bin_dir, data_dir, name) = (o.bin_dir.clone(), o.data_dir.clone(), o.name.clone());
                Some((conninfo.clone(), Stream { bin_dir, data_dir, name }))
            });
            let follows_by_command = config.operator.as_ref().is_some_and(|o| o.follow_command.is_some());
            let (connector, instance_of, confirmed) = (connector.clone(), instance_of.clone(), Rc::default());
            (
                *m,
                Other {
                    id: *m,
                    name: name(m),
                    connector,
                    stream,
                    follows_by_command,
                    instance_of,
                    confirmed,
                },
            )
        };
        let members = config.targets.connectors.iter().filter(|(m, _)| **m != config.targets.me);
        Self { members: members.map(other).collect(), tried: BTreeMap::new(), started: Instant::now() }
    }

    /// Whether the checks started recently and some member has not been checked yet.
    pub(super) fn any_untried(&self) -> bool {
        self.tried.len() < self.members.len() && self.started.elapsed() < ROUND
    }

    /// Checks the members that are due, and returns the current findings for all members.
    pub(super) async fn round(
        &mut self,
        view: &MemberView,
        own: Option<&InstanceReadiness>,
    ) -> Vec<ReadinessFinding> {
        let runs = |m: &MemberId| postgres_of(view, *m).is_some_and(|p| p.alive);
        // Nothing is known about an instance that is not running, and the status already reports it.
        self.tried.retain(|m, _| runs(m));
        let loaded = |m: &MemberId| view.readiness_of(*m).map_or(0, |f| f.loaded);
        let due = self.members.iter().filter(|(m, _)| runs(m)).filter(|(m, _)| {
            self.tried.get(m).is_none_or(|t| {
                let again = !t.found.is_empty() && t.loaded != loaded(m);
                again || t.at.elapsed() >= if t.seen { ROUND } else { SOON }
            })
        });
        // The checks run concurrently, so that a hung instance does not use up the time of the others.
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
                Answer::Checked(found) => {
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
    async fn ask(&self, own: Option<&InstanceReadiness>, leads: bool) -> Answer {
        let name = &self.name;
        let deadline = Instant::now() + ASK_TIMEOUT;
        let mut checker = ReadinessChecker::new(self.connector.clone());
        let there = match checker.identify(deadline).await {
            Ok(there) => there,
            Err(error) => {
                let because = postgres::refused(&error, self.connector.conninfo());
                let what = |words: &str| format!("this member cannot query PostgreSQL on {name}: {words}");
                return self.answered(because, "login-elsewhere", what, false);
            }
        };
        checker.close();
        if let Some(wrong) = self.wrong_instance(own, there.instance).await {
            return wrong;
        }
        let mut found = Vec::new();
        // A setting that is lower than on the primary has already paused replay, and is reported as that.
        for low in own.filter(|_| !leads).map(|own| postgres::too_low(own, &there)).unwrap_or_default() {
            let what = format!("if {name} became the primary, this member could not follow it: {low}");
            found.push(new_finding(
                LOWER_SETTING,
                false,
                what,
                "raise the setting on this member and restart PostgreSQL",
            ));
        }
        let slot =
            own.filter(|own| leads && own.in_recovery).map_or("", |own| own.primary_slot_name.as_str());
        if !slot.is_empty() && !there.slots.iter().any(|has| has == slot) {
            let what = format!(
                "this member cannot stream from {name}: its primary_slot_name is \"{slot}\", and {name} has no such \
                 replication slot"
            );
            let remedy = format!(
                "run SELECT pg_create_physical_replication_slot('{slot}') on {name}, or run ALTER SYSTEM RESET \
                 primary_slot_name on this member and reload PostgreSQL"
            );
            found.push(new_finding("slot-missing", false, what, remedy));
        }
        // The primary's last free WAL sender is left for a standby that reconnects.
        let free = there.senders_left > i64::from(leads);
        let Some((conninfo, stream)) = self.stream.as_ref().filter(|_| free) else {
            return Answer::Checked(found);
        };
        let what = |words: &str| {
            format!("if {name} became the primary, this member could not stream from it: {words}")
        };
        let former = own.map(|own| own.primary_conninfo.clone()).unwrap_or_default();
        match stream.attempt(conninfo, &former, Instant::now() + ASK_TIMEOUT).await {
            Streamed::Would(system_id) => {
                let mine = own.map(|own| own.system_id.as_str()).filter(|id| !id.is_empty());
                if let Some(mine) = mine.filter(|mine| *mine != system_id) {
                    let what = format!(
                        "the conninfo of {name} points to a PostgreSQL instance of another cluster: its system \
                         identifier is {system_id}, but this member's is {mine}"
                    );
                    found.push(new_finding(
                        "other-cluster",
                        false,
                        what,
                        "correct conninfo in that member's [[member]] section",
                    ));
                }
            }
            Streamed::Refused(because) => {
                match self.answered(because, "replication", what, self.follows_by_command) {
                    Answer::Checked(more) => found.extend(more),
                    not_yet => return not_yet,
                }
            }
            Streamed::NotTried(why) => {
                let what = format!("could not test whether this member can stream from {name}: {why}");
                found.push(new_finding(
                    "untried",
                    true,
                    what,
                    "install PostgreSQL's client programs in bin_directory",
                ));
            }
        }
        Answer::Checked(found)
    }

    /// Checks that the connection string leads to the member's own instance. `localhost`, for example, does not.
    async fn wrong_instance(&self, own: Option<&InstanceReadiness>, found: Instance) -> Option<Answer> {
        let name = &self.name;
        let finding = |target: &str| {
            let what = format!(
                "the conninfo of {name} leads to {target}, so this member could neither monitor nor follow {name}"
            );
            let remedy = format!(
                "run `pgfo member set {name} conninfo=…` with a host and port that lead to {name} from every host"
            );
            new_finding(WRONG_INSTANCE, false, what, remedy)
        };
        if own.is_some_and(|own| own.instance == found) {
            return Some(Answer::Checked(vec![finding("this member's own PostgreSQL")]));
        }
        // Another check reports an instance of another cluster.
        if self.confirmed.get() == Some(found)
            || own.is_some_and(|own| own.instance.system_id != found.system_id)
        {
            return None;
        }
        if (self.instance_of)(self.id).await? == found {
            self.confirmed.set(Some(found));
            return None;
        }
        // The instance may have been restarted between the two answers.
        Some(Answer::NotYet(finding("another PostgreSQL instance")))
    }

    fn answered(&self, because: Refused, check: &str, what: impl Fn(&str) -> String, hint: bool) -> Answer {
        match because {
            Refused::ForGood { words, remedy } => {
                Answer::Checked(vec![new_finding(check, hint, what(&words), remedy)])
            }
            Refused::NotReached(words) => {
                let remedy = format!(
                    "the daemon on {} reports that PostgreSQL is running: check the network, firewalls, name \
                     resolution, listen_addresses on that host, and conninfo in its [[member]] section",
                    self.name
                );
                Answer::NotYet(new_finding(check, hint, what(&words), remedy))
            }
            Refused::NotReady(words) => {
                let remedy =
                    "failover readiness is unknown until that instance accepts connections from pgfo";
                Answer::NotYet(new_finding("unseen", true, what(&words), remedy))
            }
        }
    }
}
