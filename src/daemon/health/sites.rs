//! Determines which locations the cluster can lose entirely: a quorum and a possible primary must remain elsewhere.

use pgfo_api::status::{Member, Role, Site};
use pgfo_config::Config;
use std::collections::BTreeSet;

/// Evaluates each location. Returns an empty list if all members are in one location.
pub(crate) fn sites(config: &Config, members: &[Member], quorum: usize) -> Vec<Site> {
    let listed = config.membership.members();
    let place = |member: &Member| listed.iter().find(|m| m.name == member.name).map(|m| m.location.as_str());
    let places: BTreeSet<&str> = members.iter().filter_map(place).collect();
    if places.len() < 2 {
        return Vec::new();
    }
    let judge = |lost: &str| {
        let left = || members.iter().filter(|m| place(m) != Some(lost));
        let votes = left().filter(|m| m.votes && m.able == Some(true)).count();
        let leads = left().any(|m| m.role == Role::Primary || m.electable == Some(true));
        Site { name: lost.to_owned(), can_be_lost: votes >= quorum && leads }
    };
    places.into_iter().map(judge).collect()
}

/// Summarizes the result in one sentence. Returns `None` if there is only one location.
pub(crate) fn words(sites: &[Site]) -> Option<String> {
    let names = |can: bool| {
        let names = sites.iter().filter(|site| site.can_be_lost == can).map(|site| site.name.as_str());
        names.collect::<Vec<_>>().join(", ")
    };
    match (names(true), names(false)) {
        (can, cannot) if can.is_empty() && cannot.is_empty() => None,
        (can, cannot) if can.is_empty() => {
            Some(format!("the cluster does not survive the loss of any of its locations ({cannot})"))
        }
        (can, cannot) if cannot.is_empty() => {
            Some(format!("the cluster survives the loss of any one location: {can}"))
        }
        (can, cannot) => {
            Some(format!("the cluster survives the loss of location {can}, but not of {cannot}"))
        }
    }
}
