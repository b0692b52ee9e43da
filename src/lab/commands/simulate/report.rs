//! Prints the report of one run: the members, the events and the result. This module runs nothing.

use anstyle::Style;
use pgfo_cli::replay::text::{BAD, BOLD, DIM, WARNING};
use pgfo_events::MemberId;
use pgfo_simulator::{Excuse, NarratedLine, Outcome, Scenario, World, named};
use pgfo_story::{Level, grouped};
use std::io::{self, Write};
use std::time::Duration;

/// The number of lines shown before an invariant violation.
const LAST_LINES: usize = 40;

/// Returns the display name of a scenario.
pub(super) fn title(scenario: &Scenario) -> &str {
    if scenario.name.is_empty() { "the scenario" } else { &scenario.name }
}

/// Prints a run: all events if `all` is set, or else the last events if an invariant was violated.
pub(super) fn run(
    scenario: &Scenario,
    (outcome, world): &(Outcome, World),
    wall: Duration,
    all: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    let story_line = &outcome.narrated;
    if all || outcome.broken.is_some() {
        let from = if all { 0 } else { story_line.len().saturating_sub(LAST_LINES) };
        members(scenario, out)?;
        if from > 0 {
            writeln!(
                out,
                "{DIM}the last {LAST_LINES} of {} lines; --story prints all lines{DIM:#}",
                story_line.len()
            )?;
        }
        for line in story_line.iter().skip(from) {
            print_line(scenario, line, out)?;
        }
    }
    let end_s = outcome.end.0 as f64 / 1e9;
    match &outcome.broken {
        None => writeln!(
            out,
            "{}: all invariants held; {}; {} in {end_s:.0} simulated s, {} simulated s per second, trace {:016x}",
            title(scenario),
            end(world, outcome.excuse),
            promotions(outcome.promotions),
            grouped((end_s / wall.as_secs_f64()) as u64),
            outcome.trace
        ),
        Some(b) => {
            let how = named(&b.how, &scenario.settings(MemberId(0)));
            let at_s = b.at.0 as f64 / 1e9;
            writeln!(out, "{} at this point", leads(world))?;
            writeln!(out, "{}: {BAD}{} was violated at {at_s:.3} s{BAD:#}: {how}", title(scenario), b.id)?;
            writeln!(out, "invariant {}: {}", b.id, b.says)
        }
    }
}

/// Describes the end of a run in which all invariants held. If the cluster has not healed, it explains why that is no violation.
fn end(world: &World, excuse: Option<Excuse>) -> String {
    let leads = leads(world);
    match excuse.map(Excuse::words) {
        None => format!("{leads} at the end"),
        Some((_, why)) if world.writers().is_empty() => {
            format!("{leads} at the end, and none was required ({why})")
        }
        Some(_) if !world.scenario.live => format!("{leads} at the end"),
        Some((_, why)) => format!("{leads} at the end, but the cluster needed an operator ({why})"),
    }
}

/// Formats a count such as `1 promotion`.
pub(super) fn promotions(number: u64) -> String {
    if number == 1 { "1 promotion".to_owned() } else { format!("{} promotions", grouped(number)) }
}

/// Describes which members' PostgreSQL accepts writes.
fn leads(world: &World) -> String {
    let settings = world.scenario.settings(MemberId(0));
    let writers: Vec<&str> = world.writers().into_iter().map(|id| settings.name(id)).collect();
    match writers[..] {
        [] => "there is no primary".to_owned(),
        [one] => format!("{one} is the primary"),
        _ => format!("{} accept writes", writers.join(" and ")),
    }
}

/// Prints a line such as `members: 0 is node1, the primary; 1 is node2; 2 is witness3`.
fn members(scenario: &Scenario, out: &mut impl Write) -> io::Result<()> {
    let settings = scenario.settings(MemberId(0));
    let of = |id: MemberId| {
        let primary = if id == scenario.primary { ", the primary" } else { "" };
        format!("{} is {}{primary}", id.0, settings.name(id))
    };
    let members: Vec<String> = scenario.ids().map(of).collect();
    writeln!(out, "{DIM}members: {}; times in seconds{DIM:#}", members.join("; "))
}

/// Returns one line of the story as JSON.
pub(super) fn json(scenario: &Scenario, line: &NarratedLine) -> serde_json::Value {
    let settings = scenario.settings(MemberId(0));
    serde_json::json!({
        "at_s": line.at.0 as f64 / 1e9,
        "member": line.member.map(|member| settings.name(member)),
        "term": line.term,
        "level": line.level.to_string(),
        "text": line.text,
    })
}

fn print_line(scenario: &Scenario, line: &NarratedLine, out: &mut impl Write) -> io::Result<()> {
    let settings = scenario.settings(MemberId(0));
    let (mark, style) = match (line.member, line.level) {
        (None, _) => ("--", BOLD),
        (_, Level::Critical) => ("!!", BAD),
        (_, Level::Warning) => ("! ", WARNING),
        (_, Level::Info) => ("  ", Style::new()),
        (_, Level::Debug) => (". ", DIM),
    };
    let at_s = line.at.0 as f64 / 1e9;
    let who = line.member.map_or("", |member| settings.name(member));
    let none = if line.member.is_some() { "-" } else { "" };
    let term = line.term.map_or(none.to_owned(), |term| format!("t{term}"));
    writeln!(out, "{at_s:>10.3} {mark} {who:<8} {term:<3} {style}{}{style:#}", line.text)
}
