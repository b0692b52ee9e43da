//! The output of `pgfo rejoin`: text and a progress bar on a terminal, or one JSON object per line.

use super::reporter::Reporter;
use crate::pipe::say;
use indicatif::{ProgressBar, ProgressStyle};
use pgfo_events::printable;
use pgfo_events::rejoin::{Loss, Method, News, Outcome, Plan, Progress, Step};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_story::{rejoin_plan, rejoin_step};
use serde_json::json;
use std::io::{self, IsTerminal as _};
use std::time::Instant;

/// The maximum number of tables listed. The report contains all of them.
const TABLES_MAX: usize = 10;

pub(crate) struct ProgressPrinter {
    json: bool,
    /// Whether a step has changed PostgreSQL or its data.
    has_begun: bool,
    member: String,
    begun: Instant,
    bar: Option<ProgressBar>,
    /// The loss that was already printed.
    loss: Option<Loss>,
    reporter: Option<Reporter>,
    /// The timeline forks after which the former primary had acknowledged no commit.
    pub(super) lossless_forks: Vec<String>,
    pub(super) before_step: fn(&Step),
}

impl ProgressPrinter {
    /// Creates the printer for the rejoin of `member`.
    pub(crate) fn new(json: bool, member: &str) -> Self {
        Self {
            json,
            has_begun: false,
            member: member.to_owned(),
            begun: Instant::now(),
            bar: None,
            loss: None,
            reporter: None,
            lossless_forks: Vec::new(),
            before_step: |_| {},
        }
    }

    /// Also sends every report to the daemon.
    pub(super) fn reporting(self, reporter: Option<Reporter>) -> Self {
        Self { reporter, ..self }
    }

    pub(crate) fn report(&mut self, news: &News) {
        if let Some(reporter) = &self.reporter {
            reporter.report(news);
        }
        if let News::Step(step) = news {
            (self.before_step)(step);
        }
        if let Some(bar) = self.bar.take_if(|_| !matches!(news, News::Progress(_) | News::Busy(_))) {
            bar.finish_and_clear();
        }
        match news {
            News::Busy(_) => {}
            _ if self.json => {
                self.has_begun |= matches!(news, News::Step(_));
                say(&json_line(news, &self.lossless_forks, self.has_begun));
            }
            News::Plan(plan) => {
                self.loss.clone_from(&plan.loss);
                say(&sentences(&self.member, plan, &self.lossless_forks));
            }
            News::Step(step) => say(&format!("{} …", rejoin_step(*step))),
            News::Progress(progress) => self.draw(progress),
            News::Note(note) => say(&format!("- {note}")),
            News::Result(outcome) => self.result(outcome),
        }
    }

    /// Reports the result and returns the exit code.
    pub(crate) fn end(mut self, outcome: Outcome, ended: Result<(), Refusal>) -> Exit {
        let (exit, why) =
            ended.map_or_else(|refusal| (refusal.exit, Some(refusal.why)), |()| (Exit::Ok, None));
        let member = self.member.clone();
        self.report(&News::Result(Outcome { member, why, exit: exit.code(), ..outcome }));
        if let Some(reporter) = self.reporter {
            reporter.finish();
        }
        exit
    }

    fn draw(&mut self, progress: &Progress) {
        if !io::stderr().is_terminal() {
            return;
        }
        let bar = self.bar.get_or_insert_with(|| {
            let bar = ProgressBar::new(progress.total_bytes);
            if let Ok(style) = ProgressStyle::with_template("{wide_bar} {percent} %  {msg}") {
                bar.set_style(style);
            }
            bar
        });
        let left = progress.left_s.map_or_else(String::new, |s| format!(", {} left", length(s)));
        bar.set_length(progress.total_bytes);
        bar.set_message(format!("{} MB/s{left}", progress.bytes_per_s / 1_000_000));
        bar.set_position(progress.done_bytes);
    }

    fn result(&self, outcome: &Outcome) {
        // Print the loss again if it changed: by now, all table names are resolved.
        if let Some(loss) = outcome.loss.as_ref().filter(|loss| self.loss.as_ref() != Some(loss)) {
            say(&lost(loss, &self.lossless_forks));
        }
        if let Some(kept) = &outcome.kept {
            say(&format!("the old data was saved in: {kept}"));
        }
        if let Some(open_by) = &outcome.open_by {
            say(&format!("to inspect the old data, run:\n  {open_by}"));
        }
        match &outcome.why {
            Some(why) => pgfo_system::eprint_line!("pgfo: {why}"),
            None if outcome.streams => {
                let (member, primary) = (&outcome.member, outcome.primary.as_deref().unwrap_or_default());
                let timeline = outcome.timeline.unwrap_or_default();
                let took = length(self.begun.elapsed().as_secs());
                say(&format!("{member} streams from {primary} on timeline {timeline}; it took {took}"));
            }
            None => {}
        }
    }
}

fn length(seconds: u64) -> String {
    humantime::format_duration(std::time::Duration::from_secs(seconds)).to_string()
}

/// Returns a report as JSON. Its loss has the key `unacknowledged` if no commit after the fork was acknowledged.
fn json_line(news: &News, lossless_forks: &[String], changed: bool) -> String {
    let mut line = json!(news);
    if matches!(news, News::Result(_)) {
        line["result"]["changed"] = changed.into();
    }
    let (key, loss) = match news {
        News::Plan(plan) => ("plan", plan.loss.as_ref()),
        News::Result(outcome) => ("result", outcome.loss.as_ref()),
        News::Busy(_) | News::Step(_) | News::Progress(_) | News::Note(_) => return line.to_string(),
    };
    if loss.is_some_and(|it| lossless_forks.contains(&it.from)) {
        line[key]["loss"]["unacknowledged"] = true.into();
    }
    line.to_string()
}

fn sentences(member: &str, plan: &Plan, lossless_forks: &[String]) -> String {
    let mut text = rejoin_plan(member, plan);
    if plan.method == Method::Nothing {
        return text;
    }
    if let Some(loss) = &plan.loss {
        text += &format!("\n{}", lost(loss, lossless_forks));
    }
    if plan.copy_bytes > 0 {
        let takes = plan.copy_s.map_or_else(String::new, |s| format!(", in about {}", length(s)));
        text += &format!("\nto copy: at most about {} MB{takes}", plan.copy_bytes.div_ceil(1_000_000));
    }
    if plan.method == Method::BaseBackup {
        text += &format!(
            "\nthe copy begins after a spread checkpoint on {}, which can take minutes; CHECKPOINT there ends that wait",
            plan.primary
        );
    }
    text
}

fn lost(loss: &Loss, lossless_forks: &[String]) -> String {
    let Loss { from, to, .. } = loss;
    let is_unacknowledged = lossless_forks.contains(from);
    let kind = if is_unacknowledged { "unconfirmed" } else { "committed" };
    let transactions = match loss.transactions {
        1 => format!("1 {kind} transaction"),
        number => format!("{number} {kind} transactions"),
    };
    let mut text = format!("missing on the primary: {transactions}, from {from} to {to}");
    match (&loss.first_commit, &loss.last_commit) {
        (Some(first), Some(last)) if first != last => {
            text += &format!(", committed between {first} and {last}")
        }
        (Some(only), _) => text += &format!(", committed at {only}"),
        _ => {}
    }
    for table in loss.tables.iter().take(TABLES_MAX) {
        let counts = [(table.inserted, "inserted"), (table.updated, "updated"), (table.deleted, "deleted")];
        let counts: Vec<_> =
            counts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")).collect();
        text += &format!(
            "\n  {} in {}: {}",
            printable(table.name.clone()),
            printable(table.database.clone()),
            counts.join(", ")
        );
    }
    let more = loss.tables.len().saturating_sub(TABLES_MAX) as u64 + loss.tables_left_out;
    if more > 0 {
        text += &format!("\n  and {more} more tables");
    }
    if let Some(missing) = &loss.missing {
        text += &format!(
            "\n  and any transactions in the WAL from {missing} on: that file is missing, so they cannot be counted"
        );
    }
    if is_unacknowledged && loss.transactions > 0 {
        text += "\n  no commit that the standbys had confirmed is lost; `pgfo explain` says whether any other can have been acknowledged";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_marks_only_the_loss_after_a_lossless_fork() {
        let loss = Loss { from: "0/3000060".to_owned(), ..Loss::default() };
        let news = News::Result(Outcome { loss: Some(loss), ..Outcome::default() });
        assert!(json_line(&news, &["0/3000060".to_owned()], false).contains(r#""unacknowledged":true"#));
        let mut unmarked = json!(news);
        unmarked["result"]["changed"] = false.into();
        assert_eq!(json_line(&news, &["0/5000000".to_owned()], false), unmarked.to_string());
    }
}
