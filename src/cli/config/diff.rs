//! `pgfo config diff`: prints a table of the differences between the members.

use super::Common;
use crate::call::call;
use crate::width::{plain_table, width, wrapped};
use crate::{load, pipe};
use comfy_table::ContentArrangement;
use pgfo_api::comparison::{Compare, Comparison, Difference, Kind, Severity};
use pgfo_config::{Config, Conninfo};
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_set_up::network::ports_hint;
use std::io::{self, Write};
use std::time::Duration;

pub(super) const EXIT_CODES: &str = "Exit codes: 0 no difference matters; 1 a difference matters; 2 the configuration is invalid; 7 a member could not be compared.";
/// The daemon ends a comparison well within this time.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `pgfo config diff`.
pub(super) fn run(common: &Common) -> anyhow::Result<Exit> {
    let (config, comparison) = match ask(common) {
        Ok(answer) => answer,
        Err(refusal) => return Ok(refusal.report()),
    };
    let mut out = pipe::stdout();
    if common.json {
        writeln!(out, "{}", serde_json::to_string_pretty(&comparison)?)?;
    } else {
        print(&comparison, width(), &mut out)?;
        let current = config.membership.members().iter().filter(|m| !m.removed);
        if let Some(hint) = ports_hint(current.filter_map(|m| m.conninfo.as_ref()).map(Conninfo::expose)) {
            writeln!(out, "{}", wrapped("note: ", &printable(hint), width()))?;
        }
    }
    Ok(exit(&comparison))
}

fn ask(common: &Common) -> Result<(Config, Comparison), Refusal> {
    let config = load(&common.config).map_err(|why| format!("{why:#}"))?;
    let comparison: Comparison =
        call(&config, &config.node.name, &Compare {}, TIMEOUT)?.map_err(|why| Refusal {
            exit: Exit::Unreachable,
            why: format!("{} could not compare the members: {why}", config.node.name),
        })?;
    Ok((config, comparison))
}

fn exit(comparison: &Comparison) -> Exit {
    let differences = comparison.differences.iter().map(|it| it.severity);
    // A fault about a member that did answer is a finding, such as a file that was not reloaded.
    let findings = comparison.not_compared.iter().filter(|it| comparison.members.contains(&it.member));
    match differences.chain(findings.map(|it| it.severity)).min() {
        Some(Severity::Fault) => Exit::Degraded,
        _ if !comparison.not_compared.is_empty() => Exit::Unreachable,
        _ => Exit::Ok,
    }
}

fn print(comparison: &Comparison, width: usize, out: &mut impl Write) -> io::Result<()> {
    let Comparison { primary, members, differences, not_compared } = comparison;
    if differences.is_empty() {
        let text = match &members[..] {
            [] => "No member could be compared.".to_owned(),
            [member] => format!("There is no member to compare {member} with."),
            _ => format!("No difference was found between {}.", members.join(", ")),
        };
        writeln!(out, "{}", wrapped("", &text, width))?;
    } else {
        // A witness has a column only if one of pgfo's own keys differs.
        let is_concerned =
            |member: &&String| differences.iter().flat_map(|it| &it.values).any(|it| it.member == **member);
        let members: Vec<&String> = members.iter().filter(is_concerned).collect();
        let title = |member: &&String| {
            if primary.as_ref() == Some(*member) { format!("{member} (primary)") } else { (*member).clone() }
        };
        let mut table =
            plain_table([String::new(), "key".to_owned()].into_iter().chain(members.iter().map(title)));
        table
            .set_content_arrangement(ContentArrangement::Dynamic)
            .set_width(u16::try_from(width).unwrap_or(u16::MAX));
        table.add_rows(differences.iter().map(|difference| row(difference, &members)));
        // The mark in the first column belongs to the key.
        table.column_iter_mut().take(1).for_each(|column| _ = column.set_padding((0, 1)));
        writeln!(out, "{}\n", table.trim_fmt())?;
        for severity in [Severity::Fault, Severity::Hint, Severity::Ignored] {
            if differences.iter().any(|it| it.severity == severity) {
                let (mark, meaning) = legend(severity);
                writeln!(out, "{}", wrapped(&format!("{mark} "), meaning, width))?;
            }
        }
    }
    for gap in not_compared {
        let text = printable(format!("{} could not be compared: {}", gap.member, gap.why));
        writeln!(out, "{}", wrapped("? ", &text, width))?;
    }
    Ok(())
}

const fn legend(severity: Severity) -> (&'static str, &'static str) {
    match severity {
        Severity::Fault => {
            ("!", "A failover can change what a client or a backup observes. `pgfo status` names the remedy.")
        }
        Severity::Hint => ("-", "A failover changes nothing that a client or a backup can observe."),
        Severity::Ignored => ("~", "config.may_differ allows the difference."),
    }
}

fn row(difference: &Difference, members: &[&String]) -> Vec<String> {
    let (key, absent) = match difference.kind {
        Kind::Hba | Kind::Ident | Kind::Hosts => {
            (format!("{}: {}", difference.key, difference.name), "missing")
        }
        Kind::File => (difference.key.clone(), "-"),
        Kind::Setting | Kind::Pgfo => (difference.key.clone(), "not set"),
        _ => (difference.key.clone(), "missing"),
    };
    let value = |member: &&String| {
        difference.values.iter().find(|it| it.member == **member).map(|it| it.text(absent))
    };
    let values = members.iter().map(value).map(Option::unwrap_or_default);
    [legend(difference.severity).0.to_owned(), key].into_iter().chain(values).map(printable).collect()
}
