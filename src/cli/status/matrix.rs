//! `pgfo status --matrix`: prints who reaches whom.

use crate::call::call;
use crate::replay::text::{BAD, BOLD, DIM};
use crate::width::{width, wrapped};
use anstyle::Style;
use pgfo_api::matrix::{Link, Matrix, MeasureMatrix, Measurement, Row};
use pgfo_config::Config;
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use std::io::{self, Write};
use std::time::Duration;

/// The daemon replies within three seconds, even during a partition.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The width of the longest cell, such as `1999.9 ms`.
const CELL_WIDTH: usize = 9;

type Target = fn(&Link) -> Option<&Measurement>;

/// The title of each table, the name of its targets, and their measurements.
const TABLES: [(&str, &str, Target); 2] = [
    ("Daemons: round-trip time", "the daemon of", |link| link.daemon.as_ref()),
    ("PostgreSQL: time to connect and query", "PostgreSQL on", |link| link.postgres.as_ref()),
];

pub(super) fn show(config: &Config, json: bool, out: &mut impl Write) -> anyhow::Result<Exit> {
    let name = &config.node.name;
    let measured = call(config, name, &MeasureMatrix {}, REPLY_TIMEOUT).map_err(|refusal| refusal.why);
    let matrix = match measured.and_then(|measured| measured.map_err(|why| why.to_string())) {
        Ok(matrix) => matrix,
        Err(why) => {
            return Ok(
                Refusal { exit: Exit::Unreachable, why: format!("could not query {name}: {why}") }.report()
            );
        }
    };
    match json {
        true => writeln!(out, "{}", serde_json::to_string_pretty(&matrix)?)?,
        false => print(&matrix, width(), out)?,
    }
    Ok(if is_sound(&matrix) { Exit::Ok } else { Exit::Degraded })
}

/// Returns whether no measurement failed. The member's own row must be known, because it shows the members that sent no row.
fn is_sound(matrix: &Matrix) -> bool {
    let has_own_row =
        matrix.rows.iter().any(|row| row.from == matrix.member && row.unknown_because.is_none());
    has_own_row && failures(matrix).next().is_none()
}

/// Returns a sentence for each measurement that failed.
fn failures(matrix: &Matrix) -> impl Iterator<Item = String> {
    let links = matrix.rows.iter().flat_map(|row| row.links.iter().map(move |link| (&row.from, link)));
    links.flat_map(|(from, link)| {
        TABLES.into_iter().filter_map(move |(_, what, target)| {
            Some(format!("{from} cannot reach {what} {}: {}", link.to, target(link)?.error.as_ref()?))
        })
    })
}

fn cell(row: &Row, to: &str, target: Target) -> (Style, String) {
    let Some(link) = row.links.iter().find(|link| link.to == to) else { return (DIM, "unknown".to_owned()) };
    match target(link) {
        None => (DIM, "-".to_owned()),
        Some(Measurement { time_us: None, .. }) => (BAD, "FAILED".to_owned()),
        Some(Measurement { time_us: Some(us), .. }) => {
            (Style::new(), format!("{}.{} ms", us / 1000, us % 1000 / 100))
        }
    }
}

fn print(matrix: &Matrix, width: usize, out: &mut impl Write) -> io::Result<()> {
    const CORNER: &str = "from \\ to";
    let names: Vec<&str> = matrix.rows.iter().map(|row| row.from.as_str()).collect();
    let column = names.iter().map(|name| name.len()).fold(CELL_WIDTH, usize::max);
    for (title, _, target) in TABLES {
        writeln!(out, "{BOLD}{title}{BOLD:#}")?;
        // Columns that do not fit continue in a further block.
        for block in names.chunks((width.saturating_sub(column) / (column + 2)).max(1)) {
            write!(out, "{CORNER:column$}")?;
            block.iter().try_for_each(|to| write!(out, "  {to:>column$}"))?;
            for row in &matrix.rows {
                write!(out, "\n{:column$}", row.from)?;
                for (style, text) in block.iter().map(|to| cell(row, to, target)) {
                    write!(out, "  {style}{text:>column$}{style:#}")?;
                }
            }
            writeln!(out, "\n")?;
        }
    }
    for failure in failures(matrix) {
        writeln!(out, "{}", wrapped("! ", &printable(failure), width))?;
    }
    for row in &matrix.rows {
        if let Some(why) = &row.unknown_because {
            let note = format!("{} could not ask {} what it reaches: {why}", matrix.member, row.from);
            writeln!(out, "{}", wrapped("- ", &printable(note), width))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_row_must_be_known() {
        let reached = |time_us| Some(Measurement { reachable: true, time_us, error: None });
        let links = vec![
            Link { to: "new".to_owned(), daemon: None, postgres: reached(Some(1250)) },
            Link { to: "old".to_owned(), daemon: reached(Some(300)), postgres: reached(Some(2000)) },
        ];
        let unknown = |from: &str| Row {
            from: from.to_owned(),
            unknown_because: Some("why".to_owned()),
            links: Vec::new(),
        };
        let rows = vec![Row { from: "new".to_owned(), unknown_because: None, links }, unknown("old")];
        let mut matrix = Matrix { cluster: "c".to_owned(), member: "new".to_owned(), rows };
        let mut out = Vec::new();
        print(&matrix, 80, &mut out).unwrap();
        let text = anstream::adapter::strip_str(&String::from_utf8(out).unwrap()).to_string();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in ["new - 0.3 ms old unknown unknown", "new 1.2 ms 2.0 ms", "could not ask old"] {
            assert!(text.contains(part), "{text}");
        }
        assert!(is_sound(&matrix));
        matrix.rows[0] = unknown("new");
        assert!(!is_sound(&matrix), "nothing was measured");
    }
}
