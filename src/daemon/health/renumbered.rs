//! Members are numbered in the order of their names, and the event log refers to them by number. A log must not be used if its
//! numbers now refer to different members. This module detects that case and returns a remedy, but changes nothing.

use pgfo_api::status::HealthFault;
use pgfo_core::{MemberView, States};
use pgfo_events::{Event, Observation, Settings};
use pgfo_log::is_open;
use pgfo_log::retention::{open_after, open_state};
use pgfo_system::control::{Client, Request};
use pgfo_system::runbook::Heading;
use std::path::Path;

/// Returns why the log cannot be used with these settings, including the remedy. Returns `None` if it can be used.
pub(crate) fn renumbered(recovered: &States, new: &Settings) -> Option<String> {
    // The member list in effect takes precedence over the list that the last process started with.
    let listed = recovered.view.membership.listed.as_ref().map(|listed| listed.list.settings());
    let old = match listed {
        Some(members) => members.into_iter().map(|member| member.name).collect(),
        None => names_of(&recovered.start.as_ref()?.settings),
    };
    differing(&old, new)
}

/// Like `renumbered`, but reads the log in `dir`. If a daemon has that log open, queries the daemon at `control` instead.
pub fn renumbered_since(dir: &Path, control: &Path, new: &Settings) -> Option<String> {
    let old = if is_open(dir) { reported_names(control)? } else { names_of(&last_settings(dir)?) };
    differing(&old, new)
}

fn names_of(settings: &Settings) -> Vec<String> {
    settings.members.iter().map(|member| member.name.to_string()).collect()
}

fn reported_names(control: &Path) -> Option<Vec<String>> {
    // Removed members keep their numbers, and the status omits them.
    let reported = Client::connect(control).ok()?.call(&Request::Members).ok()?;
    reported["members"].as_array()?.iter().map(|member| Some(member["name"].as_str()?.to_owned())).collect()
}

/// Returns the settings of the last daemon that wrote the log. If the log is unreadable, the daemon reports that when it
/// starts.
fn last_settings(dir: &Path) -> Option<Settings> {
    let log = open_after(dir, |_| true).ok()?;
    let before = log.checkpoint().and_then(|checkpoint| open_state(checkpoint).ok()?.start);
    let started = log.filter_map(|record| match record.ok()?.event {
        Event::Observed(Observation::ProcessStarted(start)) => Some(start),
        _ => None,
    });
    started.last().or(before).map(|start| start.settings)
}

fn differing(old: &[String], new: &Settings) -> Option<String> {
    let changed = old.iter().zip(&new.members).position(|(old, new)| *old != *new.name);
    changed.map(|at| {
        format!(
            "the member list was changed, and the member numbers in the event log, which follow the order of the \
             names, now refer to different members: number {} was {}, and would be {}; revert the change, or start \
             with new event logs on every member: see {}",
            at + 1,
            old[at],
            new.members[at].name,
            Heading::MembersChanged,
        )
    })
}

/// Returns a fault if the most recent known primary was removed from the cluster. This does not prevent a start: a member that
/// was down during a failover does not know the new primary yet, and learns of it from the others.
pub(crate) fn removed_primary(view: &MemberView, new: &Settings) -> Option<HealthFault> {
    let newest = view.announced().filter(|a| usize::from(a.primary.0) >= new.members.len())?;
    let what = format!(
        "the primary of term {} is no longer a member; if no other member took over before it was removed, revert \
         that change on every member",
        newest.term
    );
    Some(HealthFault::new(Heading::MembersChanged, what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::{Announcement, Lineage, LogFound, ProcessIdentity, ProcessStart};
    use pgfo_events::{MemberId, SystemId, Term};
    use pgfo_simulator::Scenario;

    /// The member may have been down during a failover, after which the former primary was removed as documented.
    #[test]
    fn a_primary_that_was_removed_keeps_no_member_from_starting() {
        let old = Scenario::default().settings(MemberId(0));
        let mut recovered = States::new(&old);
        recovered.start = Some(Box::new(ProcessStart {
            version: String::new(),
            core_revision: 0,
            settings: old.clone(),
            configuration_digest: String::new(),
            process: ProcessIdentity::default(),
            log: LogFound::Intact,
        }));
        recovered.view.winners.history.push(Announcement {
            term: Term(2),
            primary: MemberId(2),
            lineage: Lineage::UNKNOWN,
            forked: None,
            system_id: SystemId(1),
        });
        assert_eq!(removed_primary(&recovered.view, &old), None);
        let mut new = old;
        new.members.pop();
        assert_eq!(renumbered(&recovered, &new), None);
        let said = removed_primary(&recovered.view, &new).unwrap();
        assert!(said.what.contains("the primary of term 2 is no longer a member"), "{said}");
        new.members.remove(0);
        assert!(renumbered(&recovered, &new).unwrap().contains("number 1 was node1, and would be node2"));
    }
}
