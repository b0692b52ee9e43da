//! The text output of `pgfo replay --what-if`: the recorded part, the modelled part and the table.

use super::happened::Happened;
use super::modelled::Outcomes;
use super::outcome::{Asked, Worse, length};
use super::recorded::{Measured, Recorded};
use super::{Case, LeftOut};
use comfy_table::{ContentArrangement, Table, presets};
use pgfo_cli::replay::text::{BAD, BOLD, DIM, GOOD, printable};
use pgfo_log::analysis::{span, time};
use pgfo_replay::WallNanos;
use pgfo_story::grouped;
use std::io::{self, Write};

pub(super) fn write(
    cases: &[Case],
    left_out: &[LeftOut],
    asked: &[String],
    out: &mut impl Write,
) -> io::Result<()> {
    writeln!(out, "{BOLD}What if {}{BOLD:#}", printable(&asked.join(", ")))?;
    for LeftOut { set, why, .. } in left_out {
        writeln!(out, "{DIM}{set}: {}{DIM:#}", printable(why))?;
    }
    if let [case] = cases {
        one(case, out)?;
    }
    if cases.is_empty() {
        return Ok(());
    }
    table(cases, out)
}

fn one(case: &Case, out: &mut impl Write) -> io::Result<()> {
    let asked = &case.asked;
    writeln!(out, "{}, {}: {}", case.set, time(WallNanos(asked.began_ns)), printable(&asked.headline))?;
    writeln!(
        out,
        "\n{BOLD}Recorded{BOLD:#}: the same observations, up to the first decision that differs; times since the first symptom"
    )?;
    if let Some(why) = asked.not_replayed {
        writeln!(out, "  not replayed: {why}")?;
    }
    for part in &asked.recorded {
        recorded(part, out)?;
    }
    writeln!(out, "\n{BOLD}Modelled{BOLD:#}: simulated to the end, with the measured times and delays")?;
    match (&asked.fault, &asked.not_modelled) {
        (Some(fault), _) => writeln!(out, "  fault: {}", printable(fault)),
        (None, Some(why)) => writeln!(out, "  not modelled: {}", printable(why)),
        (None, None) => Ok(()),
    }?;
    if let Some(why) = &asked.not_reproduced {
        writeln!(out, "  {BAD}{}{BAD:#}", printable(why))?;
    }
    writeln!(out)
}

fn recorded(part: &Recorded, out: &mut impl Write) -> io::Result<()> {
    let member = printable(&part.member);
    if part.not_derived {
        return writeln!(out, "  {member}: not replayed: this needs the release that recorded the incident");
    }
    let Some(at) = part.differs_at else {
        return writeln!(out, "  {member}: every decision would have been the same");
    };
    writeln!(out, "  {member}: decisions are the same until record #{at}, which differs")?;
    for (name, side) in [("recorded", &part.recorded), ("what if", &part.what_if)] {
        match side {
            Some(side) => {
                let sign = if side.after_ns < 0 { "" } else { "+" };
                let at = format!("{sign}{}", span(side.after_ns));
                writeln!(out, "    {name:<8} {at:>10}  {}", printable(&side.text))?;
            }
            None if part.earlier_by_ns.is_some() => {
                writeln!(out, "    {name:<8} {:>10}  {DIM}no decision at that time{DIM:#}", "")?;
            }
            None => writeln!(out, "    {name:<8} {:>10}  {DIM}no decision{DIM:#}", "")?,
        }
    }
    let assumed =
        if part.assumed && part.earlier_by_ns.is_some() { ", assuming the same observations" } else { "" };
    if let (Some(was), Some(would)) = (&part.recorded, &part.what_if)
        && part.measured != Measured::Same
    {
        let instead = earlier(was.after_ns - would.after_ns);
        let margin = match (part.measured, part.earlier_by_ns) {
            (Measured::WhatIf, Some(by)) => {
                format!("the second decision would have been made {}", earlier(by))
            }
            (_, Some(by)) => {
                format!(
                    "the first decision would have been made {}{assumed}; the second would have preceded it",
                    earlier(by)
                )
            }
            (_, None) => {
                format!(
                    "the first decision would not have been made; the second would have been made instead, {instead}"
                )
            }
        };
        return writeln!(out, "    {margin}");
    }
    let margin = match part.earlier_by_ns {
        Some(by) => format!("this decision would have been made {}", earlier(by)),
        None if part.what_if.is_none() => {
            "the log does not show whether this decision would have been made later".to_owned()
        }
        // The two lines above need no further explanation.
        None => return Ok(()),
    };
    writeln!(out, "    {margin}{assumed}")
}

/// Formats a difference such as `2.040 s earlier`. A negative value means later.
fn earlier(by_ns: i64) -> String {
    match by_ns {
        0 => "at the same time".to_owned(),
        1.. => format!("{} earlier", span(by_ns)),
        _ => format!("{} later", span(-by_ns)),
    }
}

fn table(cases: &[Case], out: &mut impl Write) -> io::Result<()> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header([
        "incident",
        "",
        "took over",
        "by",
        "after the fault",
        "bytes at risk",
        "primary fenced",
        "outcome",
    ]);
    for case in cases {
        let asked = &case.asked;
        let name = match cases.len() {
            1 => format!("{}", asked.number),
            _ => format!("{} {}", case.set, asked.number),
        };
        let happened = &asked.happened;
        table.add_row([
            name,
            "recorded".to_owned(),
            if happened.promoted.is_some() { "yes" } else { "no" }.to_owned(),
            happened.promoted.clone().unwrap_or_else(|| "-".to_owned()),
            took(happened),
            match (happened.lost_bytes_max, happened.lost_bytes_min) {
                (Some(bytes), _) => grouped(bytes),
                (None, Some(bytes)) => format!("at least {}", grouped(bytes)),
                (None, None) => "-".to_owned(),
            },
            happened.fenced.map_or("-", |fenced| if fenced { "yes" } else { "no" }).to_owned(),
            String::new(),
        ]);
        let rows = [
            ("modelled, unchanged", &asked.modelled_as_recorded),
            ("modelled, what if", &asked.modelled_what_if),
        ];
        for (what, outcomes) in rows {
            let outcome = if what.ends_with("what if") { verdict(asked) } else { String::new() };
            table.add_row(row(what, outcomes.as_ref(), outcome));
        }
    }
    writeln!(out, "{}", table.trim_fmt())?;
    // For a single case, the reason was already printed above.
    for Case { set, asked } in cases.iter().filter(|_| cases.len() > 1) {
        if let Some(why) = asked.not_modelled.as_ref().or(asked.not_reproduced.as_ref()) {
            writeln!(out, "{DIM}{set} {}: unknown: {}{DIM:#}", asked.number, printable(why))?;
        }
    }
    let worse = cases.iter().filter(|c| !c.asked.worse.is_empty()).count();
    let unknown = cases.iter().filter(|c| c.asked.is_unknown()).count();
    match (worse, unknown) {
        (0, 0) => writeln!(out, "{GOOD}no outcome is worse{GOOD:#}"),
        (worse, 0) => writeln!(out, "{BAD}{worse} of {} outcomes worse{BAD:#}", cases.len()),
        (worse, unknown) => {
            writeln!(out, "{BAD}{worse} of {} outcomes worse, {unknown} unknown{BAD:#}", cases.len())
        }
    }
}

/// Formats the time from the fault to the takeover. It is a range, unless the primary's daemon observed the fault directly.
fn took(happened: &Happened) -> String {
    let least = happened.after_min_ns.map(length);
    match (least, happened.after_max_ns.map(length)) {
        (None, _) => "-".to_owned(),
        (Some(least), None) => format!("at least {least}"),
        (Some(least), Some(most)) if least == most => least,
        (Some(least), Some(most)) => format!("{least} to {most}"),
    }
}

fn row(what: &str, outcomes: Option<&Outcomes>, outcome: String) -> [String; 8] {
    let dash = || "-".to_owned();
    let Some(o) = outcomes else {
        return [String::new(), what.to_owned(), dash(), dash(), dash(), dash(), dash(), outcome];
    };
    let after = o.median_ns.zip(o.longest_ns);
    let lost = o.lost_median_bytes.zip(o.lost_most_bytes);
    [
        String::new(),
        what.to_owned(),
        format!("{} of {}", o.promoted, o.runs),
        o.who.clone().unwrap_or_else(dash),
        after.map_or_else(dash, |(median, longest)| {
            format!("{}, at most {}", length(median), length(longest))
        }),
        lost.map_or_else(dash, |(median, most)| format!("{}, at most {}", grouped(median), grouped(most))),
        format!("{} of {}", o.fenced, o.runs),
        outcome,
    ]
}

fn verdict(asked: &Asked) -> String {
    if asked.is_unknown() {
        return "unknown".to_owned();
    }
    let unled = asked.modelled_what_if.as_ref().map_or((0, 0), |o| (o.without_primary, o.runs));
    let word = |worse: &Worse| match worse {
        Worse::NoTakeOver => "worse: a takeover happens less often or never".to_owned(),
        Worse::NoPrimary => format!("worse: {} of {} runs end without a writable primary", unled.0, unled.1),
        Worse::FalseFailover => "worse: the primary is replaced unnecessarily".to_owned(),
        Worse::Fenced => "worse: the primary is fenced unnecessarily".to_owned(),
        Worse::Later => "worse: later takeover".to_owned(),
        Worse::MoreLost => "worse: more data lost".to_owned(),
    };
    let words: Vec<String> = asked.worse.iter().map(word).collect();
    if words.is_empty() { "not worse".to_owned() } else { words.join("; ") }
}
