//! The members as a rotation sees them, and the result of a rotation.

use crate::claim::Held;
use crate::client::call::{call, call_all};
use crate::client::members;
use crate::client::wait::{Progress, poll};
use pgfo_api::call::{Call, CallError};
use pgfo_api::credentials::{CredentialState, InspectCredentials};
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_peer::Fingerprint;
use serde::Serialize;
use std::time::{Duration, Instant};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Cluster<'a> {
    pub(super) config: &'a Config,
    claim: &'a Held,
    timeout: Duration,
    pub(super) is_dry_run: bool,
    pub(super) primary: Option<String>,
    /// The members that have joined or are connected, each with its state or the reason why it has none.
    pub(super) members: Vec<(String, Result<CredentialState, CallError>)>,
    /// The members that were invited and have not joined yet.
    pub(super) invited: Vec<String>,
}

impl<'a> Cluster<'a> {
    pub(super) fn inspect(
        config: &'a Config,
        claim: &'a Held,
        timeout: Duration,
        is_dry_run: bool,
    ) -> Result<Self, Refusal> {
        let list = members(config).map_err(|why| Refusal::from(&why))?;
        if list.find(&config.node.name).is_none() {
            let me = &config.node.name;
            return Err(Refusal::refused(format!(
                "{me} was removed from the cluster: run the command on a member"
            )));
        }
        let (mut joined, mut invited) = (Vec::new(), Vec::new());
        for listed in list.members.iter().filter(|listed| !listed.member.removed) {
            match listed.heard || listed.registered || listed.member.votes {
                true => joined.push(listed.member.name.as_str()),
                false => invited.push(listed.member.name.clone()),
            }
        }
        let states = call_all(config, &joined, &InspectCredentials {}, timeout.min(ATTEMPT_TIMEOUT))?;
        let members = states.into_iter().map(|(name, state)| (name.to_owned(), state)).collect();
        Ok(Self { config, claim, timeout, is_dry_run, primary: list.primary, members, invited })
    }

    /// Returns the members that responded.
    pub(super) fn reachable(&self) -> impl Iterator<Item = (&str, &CredentialState)> {
        self.members.iter().filter_map(|(name, state)| Some((name.as_str(), state.as_ref().ok()?)))
    }

    /// Returns a data member that did not respond. It could take over without a change, because no witness passes credentials on (K7).
    pub(super) fn absent_data_member(&self) -> Option<(&str, &CallError)> {
        let all = self.config.membership.members();
        let has_data =
            |name: &str| all.iter().any(|it| it.name == name && !it.removed && it.conninfo.is_some());
        let mut absent =
            self.members.iter().filter_map(|(name, state)| Some((name.as_str(), state.as_ref().err()?)));
        absent.find(|(name, _)| has_data(name))
    }

    /// Performs a step on a member, once. Earlier steps may have changed something, so a failure leaves the rotation unfinished.
    pub(super) fn step_once<C: Call>(&self, member: &str, step: &C) -> Result<C::Reply, Refusal> {
        self.announce::<C>(member)?;
        outcome(member, call(self.config, member, step, self.timeout))
    }

    /// Performs a step that may be repeated. A renewal replaces connections, and a request or its reply can be lost with them.
    pub(super) fn step<C: Call>(&self, member: &str, step: &C) -> Result<C::Reply, Refusal> {
        self.announce::<C>(member)?;
        poll(self.timeout, || match call(self.config, member, step, ATTEMPT_TIMEOUT) {
            Ok(Err(why @ (CallError::TimedOut | CallError::Unreachable))) => {
                Ok(pending(member, &why.to_string()))
            }
            reply => outcome(member, reply).map(Progress::Done),
        })
    }

    fn announce<C: Call>(&self, member: &str) -> Result<(), Refusal> {
        self.claim.show(&format!("{} on {member}", C::NAME.replace('-', " ")));
        self.claim.require()
    }

    /// Waits until `is_done` accepts the state of every member that was reachable.
    pub(super) fn await_all(
        &self,
        is_done: impl Fn(&CredentialState) -> Result<(), String>,
    ) -> Result<(), Refusal> {
        let until = Instant::now() + self.timeout;
        for (name, _) in self.reachable() {
            poll(until.saturating_duration_since(Instant::now()), || {
                let state = call(self.config, name, &InspectCredentials {}, ATTEMPT_TIMEOUT)
                    .map_err(|refusal| refusal.why);
                let done = state.and_then(|state| is_done(&state.map_err(|why| why.to_string())?));
                Ok(done.map_or_else(|why| pending(name, &why), Progress::Done))
            })?;
        }
        Ok(())
    }

    /// Returns the note about the invitations that a rotation makes useless.
    pub(super) fn void_invitations(&self) -> Option<String> {
        let names = Some(self.invited.join(", ")).filter(|names| !names.is_empty())?;
        Some(format!("earlier invitations no longer work: run `pgfo invite` again for {names}"))
    }
}

fn outcome<T>(member: &str, reply: Result<Result<T, CallError>, Refusal>) -> Result<T, Refusal> {
    reply.map_err(|refusal| unfinished(&refusal.why))?.map_err(|why| match why {
        CallError::Refused(why) => unfinished(&format!("{member}: {}", why.message)),
        why => unfinished(&format!("{member}: {why}")),
    })
}

fn pending<T>(member: &str, why: &str) -> Progress<T> {
    Progress::Pending(unfinished(&format!("{member}: {why}")).why)
}

pub(super) fn unfinished(why: &str) -> Refusal {
    Refusal { exit: Exit::Unknown, why: format!("the rotation is unfinished: {why}; run the command again") }
}

/// Returns the refusal for a member that cannot take part. `if_down` is the remedy for an unreachable one.
pub(super) fn cannot_take_part(name: &str, why: &CallError, if_down: &str) -> Refusal {
    let remedy = match why {
        CallError::Unreachable | CallError::TimedOut => if_down,
        CallError::Refused(_) | CallError::Unsupported => "see its log",
    };
    Refusal::refused(format!("{name} cannot take part, because {why}: {remedy}"))
}

/// The result of a rotation.
#[derive(Debug)]
pub struct Rotation {
    pub summary: String,
    pub members: Vec<Changed>,
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Changed {
    pub name: String,
    /// The files on the member's host; empty if it is unreachable.
    pub files: Vec<String>,
    /// The member's new key.
    pub key: Option<Fingerprint>,
}

impl Rotation {
    pub(super) const fn new(summary: String) -> Self {
        Self { summary, members: Vec::new(), notes: Vec::new() }
    }
}
