//! Tries a member's new address or connection string from the other members, before `pgfo member` changes the member list.

use super::call::{Replies, call, call_all, concurrently};
use pgfo_api::call::CallError;
use pgfo_api::membership::Members;
use pgfo_api::trial::{OfferAddress, OwnInstance, Tried, TryAddress, TryConninfo};
use pgfo_config::{Config, Conninfo, PeerAddress};
use pgfo_events::ListedMember;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::Instance;
use std::time::Duration;

/// The timeout for a member's reply. Its own attempt ends earlier.
const REPLY_MAX: Duration = Duration::from_secs(8);

/// One change of the member list.
pub(super) struct Trial<'a> {
    pub(super) config: &'a Config,
    pub(super) members: &'a Members,
    pub(super) wanted: &'a ListedMember,
    /// Whether the operator expects that nothing answers yet.
    pub(super) allow_unreachable: bool,
}

impl<'a> Trial<'a> {
    /// Refuses a new address or connection string that does not lead to the member.
    pub(super) fn run(&self) -> Result<(), Refusal> {
        let ListedMember { name, address, conninfo, .. } = self.wanted;
        let is_usable = |text: &String| Conninfo::new(text).is_ok_and(|conninfo| !conninfo.has_secret());
        if !pgfo_config::is_name(name)
            || PeerAddress::parse(address).is_err()
            || !conninfo.iter().all(is_usable)
        {
            // The daemon refuses the entry, and explains why.
            return Ok(());
        }
        let before = self.members.find(name).map(|listed| &listed.member);
        let is_untried =
            before.is_none_or(|before| before.conninfo != *conninfo || self.wanted.votes && !before.votes);
        if let Some(conninfo) = conninfo.as_ref().filter(|_| is_untried) {
            self.judge("conninfo", "PostgreSQL", &self.try_conninfo(conninfo)?)?;
        }
        if before.is_none_or(|before| before.address != *address) {
            let offer = OfferAddress { address: address.clone() };
            let token = match before {
                Some(_) => call(self.config, name, &offer, REPLY_MAX)?.ok().flatten(),
                None => None,
            };
            let trial =
                TryAddress { member: name.clone(), address: address.clone(), token, accepts_clone: false };
            self.judge("address", "daemon", &call_all(self.config, &self.testers(), &trial, REPLY_MAX)?)?;
        }
        Ok(())
    }

    /// Returns the members that have joined.
    fn joined(&self) -> Vec<&'a str> {
        let joined = self.members.members.iter().filter(|m| !m.member.removed && (m.heard || m.registered));
        joined.map(|m| m.member.name.as_str()).collect()
    }

    /// Returns the members that will use the new value. The only member of a cluster tries it itself.
    fn testers(&self) -> Vec<&'a str> {
        let mut testers = self.joined();
        if testers.len() > 1 {
            testers.retain(|name| *name != self.wanted.name);
        }
        testers
    }

    fn try_conninfo(&self, conninfo: &str) -> Result<Replies<'a, Tried>, Refusal> {
        let trial = TryConninfo { conninfo: conninfo.to_owned() };
        let found = call_all(self.config, &self.testers(), &trial, REPLY_MAX)?;
        let known = call_all(self.config, &self.joined(), &OwnInstance {}, REPLY_MAX)?.into_iter();
        let known: Vec<_> = known.filter_map(|(name, own)| Some((name, own.ok()??))).collect();
        let first = found.iter().find_map(|(_, reply)| reply.clone().ok()?.ok());
        let tried = |reached: Result<Instance, String>| match reached {
            Ok(instance) => identify(instance, &self.wanted.name, &known, first),
            Err(why) => Tried::Unreachable(why),
        };
        Ok(found.into_iter().map(|(name, reply)| (name, reply.map(tried))).collect())
    }

    fn judge(&self, key: &str, target: &str, replies: &Replies<'_, Tried>) -> Result<(), Refusal> {
        let name = &self.wanted.name;
        let (mut wrong, mut unreached, mut reached) = (Vec::new(), Vec::new(), false);
        for (from, reply) in replies {
            match reply {
                Ok(Tried::Right) => reached = true,
                Ok(Tried::Wrong(what)) => wrong.push(format!("from {from}, it leads to {what}")),
                Ok(Tried::Unreachable(why)) => unreached.push(format!("from {from}: {why}")),
                Err(why @ CallError::Unreachable) => {
                    pgfo_system::eprint_line!("pgfo: the {key} was not tried from {from}, because {why}");
                }
                Err(why) => unreached.push(format!("from {from}: {why}")),
            }
        }
        let refuse = |found: &[String], remedy: &str| {
            let found = pgfo_events::printable(found.join("; "));
            let why = format!(
                "nothing was changed, because the {key} does not lead to the {target} of {name}: {found}; {remedy}"
            );
            Err(Refusal { exit: Exit::Refused, why })
        };
        if !wrong.is_empty() {
            return refuse(&wrong, &format!("use a value that leads to {name} from every host"));
        }
        if unreached.is_empty() {
            return Ok(());
        }
        // The members would replace a primary that they cannot reach.
        if !reached && self.members.primary.as_ref() == Some(name) {
            return refuse(&unreached, "correct it, or run `pgfo switchover` before you move the primary");
        }
        if !self.allow_unreachable {
            return refuse(
                &unreached,
                &format!("correct it, or add --allow-unreachable if the {target} is not running there yet"),
            );
        }
        pgfo_system::eprint_line!(
            "pgfo: the {key} does not lead to the {target} of {name} yet: {}",
            unreached.join("; ")
        );
        Ok(())
    }
}

/// Refuses new addresses for members that still answer at their present ones. Copied hosts would otherwise form a second cluster beside
/// their originals.
pub(super) fn require_departed(config: &Config, wanted: &[ListedMember]) -> Result<(), Refusal> {
    let me = &config.node.name;
    let trials = Vec::from_iter(config.membership.members().iter().filter_map(|it| {
        let (member, address) = (it.name.clone(), it.address.to_string());
        let moves = wanted.iter().any(|new| new.name == member && new.address != address);
        (moves && !it.removed && member != *me).then_some(TryAddress {
            member,
            address,
            token: None,
            accepts_clone: true,
        })
    }));
    let replies = concurrently(&Vec::from_iter(&trials), |trial| call(config, me, trial, REPLY_MAX));
    for (TryAddress { member, address, .. }, reply) in trials.iter().zip(replies) {
        let why = match reply? {
            Ok(Tried::Wrong(_) | Tried::Unreachable(_)) => continue,
            Ok(Tried::Right) => format!(
                "{member} still answers at {address}. If you have copied the hosts, shut down the originals first. Otherwise omit \
                 {member}, and move it from a data member when there is a primary"
            ),
            Err(why) => format!("the address {address} could not be tried ({why}): repeat the command"),
        };
        return Err(Refusal::refused(format!("nothing was changed, because {why}")));
    }
    Ok(())
}

/// Decides whether `found` is the instance of `member`. `known` has the instances that the members report as their own, and
/// `first` is the instance that the first tester reached.
fn identify(found: Instance, member: &str, known: &[(&str, Instance)], first: Option<Instance>) -> Tried {
    match known.iter().find(|(_, instance)| *instance == found) {
        Some((owner, _)) if *owner == member => Tried::Right,
        Some((owner, _)) => Tried::Wrong(format!("the PostgreSQL of {owner}")),
        None if known.iter().any(|(owner, _)| *owner == member) => {
            Tried::Wrong("a PostgreSQL instance that is not a member".to_owned())
        }
        None if first != Some(found) => {
            Tried::Wrong("another instance than from the other members".to_owned())
        }
        // The host may be waiting for `pgfo clone`.
        None if known.iter().any(|(_, instance)| instance.system_id != found.system_id) => {
            Tried::Unreachable("the instance there belongs to another cluster".to_owned())
        }
        None => Tried::Right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conninfo_must_lead_to_the_members_own_instance() {
        let run = |started| Instance { system_id: 7, started };
        let known = [("a", run(1)), ("b", run(2))];
        let of = |found, member| identify(found, member, &known, Some(found));
        assert_eq!((of(run(2), "b"), of(run(3), "new")), (Tried::Right, Tried::Right));
        assert_eq!(of(run(1), "new"), Tried::Wrong("the PostgreSQL of a".to_owned()));
        assert!(matches!(of(run(3), "b"), Tried::Wrong(_)));
        assert!(matches!(identify(run(3), "new", &known, Some(run(4))), Tried::Wrong(_)));
        assert!(matches!(of(Instance { system_id: 8, started: 3 }, "new"), Tried::Unreachable(_)));
    }
}
