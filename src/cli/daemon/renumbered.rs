//! Members are numbered in the order of their names, and a log knows them by number: a log whose numbers mean others now
//! must not be used. It looks, and says what to do; it changes nothing.

use crate::cli::status::report::Fault;
use crate::control::{Client, Request};
use crate::core::{MemberView, States};
use crate::events::{Event, Observation, Settings};
use crate::log::{LogReader, is_open};
use crate::retention::open_state;
use crate::runbook::Heading;
use std::path::Path;

/// Returns why the log can't go on under these settings, in words with the remedy; `None`: it can.
pub(super) fn renumbered(recovered: &States, new: &Settings) -> Option<String> {
    // What is in force counts, whatever the last process began with.
    let listed = recovered.view.listed.as_ref().map(|listed| listed.list.settings());
    let old = match listed {
        Some(members) => members.into_iter().map(|member| member.name).collect(),
        None => names_of(&recovered.start.as_ref()?.settings),
    };
    differing(&old, new)
}

/// As [`renumbered`], of the log in `dir`, which is read as it lies there; a daemon that has it open is asked at `control`.
pub(super) fn renumbered_since(dir: &Path, control: &Path, new: &Settings) -> Option<String> {
    let old = if is_open(dir) { names_told(control)? } else { names_of(&last_settings(dir)?) };
    differing(&old, new)
}

fn names_of(settings: &Settings) -> Vec<String> {
    settings.members.iter().map(|member| member.name.to_string()).collect()
}

fn names_told(control: &Path) -> Option<Vec<String>> {
    let told = |request| Client::connect(control).ok()?.call(request).ok();
    // Who left has a number still; a daemon of the release before knows of none that did.
    let told = told(&Request::Members).or_else(|| told(&Request::Status))?;
    told["members"].as_array()?.iter().map(|member| Some(member["name"].as_str()?.to_owned())).collect()
}

/// Returns the settings of the daemon that wrote the log last. Of a log that can't be read, the daemon will say so.
fn last_settings(dir: &Path) -> Option<Settings> {
    let log = LogReader::<Event>::open(dir).ok()?;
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
            "the members were changed so that their numbers, which follow the order of their names, mean others: \
             number {} was {}, and would be {}; take the change back, or begin with new logs on every member: see {}",
            at + 1,
            old[at],
            new.members[at].name,
            Heading::MembersChanged,
        )
    })
}

/// Returns what is to be done where the newest primary that is known was removed. A member that was down when another took over
/// does not know that one yet, and hears of it from the others: that is no reason not to start.
pub(super) fn removed_primary(view: &MemberView, new: &Settings) -> Option<Fault> {
    let newest = view.announced().filter(|a| usize::from(a.primary.0) >= new.members.len())?;
    let what = format!(
        "the primary of term {} is no member any more; if none of the others took over before it was removed, take that \
         change back on every member",
        newest.term
    );
    Some(Fault::new(Heading::MembersChanged, what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::{Announcement, Lineage, LogFound, ProcessIdentity, ProcessStart};
    use crate::events::{MemberId, SystemId, Term};
    use pgfo_simulator::simulator::Scenario;

    /// It may have been down when another took over, after which the old one was removed by the book.
    #[test]
    fn a_primary_that_was_removed_keeps_nobody_from_starting() {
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
        recovered.view.history.push(Announcement {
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
        assert!(said.what.contains("the primary of term 2 is no member any more"), "{said}");
        new.members.remove(0);
        assert!(renumbered(&recovered, &new).unwrap().contains("number 1 was node1, and would be node2"));
    }
}
