//! Runs the commands from the configuration and records how they ended. This module makes no decisions based on the result.

use super::operations::Tools;
use pgfo_core::Nanos;
use pgfo_events::{CommandRun, MemberId};
use pgfo_postgres::{CommandEnd, expand, run_command};
use tokio::time::Instant;

/// The maximum number of characters of a command's output that a record stores.
const OUTPUT_CHARS_MAX: usize = 1000;

impl Tools {
    /// Runs a configured command, with the placeholders known from repmgr:
    ///
    /// - `%n`: the number, from 1, of the member concerned (the primary to follow, otherwise this member)
    /// - `%a`: the name of that member
    /// - `%v`: the number of members that are reachable now, including this one
    /// - `%u`: the number of data members other than the failed primary
    /// - `%t`: the total number of members
    ///
    /// In addition, `%c` is that member's conninfo without the password, and `%d` is the data directory.
    pub(super) async fn command(
        &self,
        name: &str,
        template: &str,
        upstream: Option<MemberId>,
        more: &[(&str, &str)],
        deadline: Instant,
    ) -> (CommandRun, CommandEnd) {
        let about = upstream.and_then(|m| self.config.upstreams.get(&m));
        let member = about.map_or(self.config.name.as_str(), |(n, _)| n.as_str());
        let number = self.number_of(member).to_string();
        let conninfo = about.map_or_else(String::new, |(_, c)| c.redacted());
        let data = self.config.data_dir.display().to_string();
        let heard = |m: &MemberId| self.peers.status(*m).is_some_and(|status| status.hello.is_some());
        let visible = (1 + self.config.others.iter().filter(|m| heard(m)).count()).to_string();
        let standbys = self.config.upstreams.len().saturating_sub(1).to_string();
        let total = (1 + self.config.others.len()).to_string();
        let values = [
            ('n', number.as_str()),
            ('a', member),
            ('c', conninfo.as_str()),
            ('d', data.as_str()),
            ('v', visible.as_str()),
            ('u', standbys.as_str()),
            ('t', total.as_str()),
        ];
        let line = match expand(template, &values) {
            Ok(line) => line,
            Err(why) => {
                let run = CommandRun {
                    name: name.to_owned(),
                    exit_code: None,
                    signal: None,
                    timed_out: false,
                    took: Nanos(0),
                    output: why.to_string(),
                };
                return (run, CommandEnd::NotStarted(0));
            }
        };
        let mut environment = vec![("PGFO_MEMBER", self.config.name.as_str()), ("PGDATA", data.as_str())];
        environment.extend_from_slice(more);
        let report = run_command(&line, &environment, deadline).await;
        let (exit_code, signal, timed_out) = match report.end {
            CommandEnd::Exited(code) => (Some(code), None, false),
            CommandEnd::Signalled(signal) => (None, Some(signal), false),
            CommandEnd::TimedOut => (None, None, true),
            CommandEnd::NotStarted(code) => (Some(code), None, false),
        };
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        let output = report.output_tail.chars().map(printable).take(OUTPUT_CHARS_MAX).collect();
        let run =
            CommandRun { name: name.to_owned(), exit_code, signal, timed_out, took: report.took, output };
        (run, report.end)
    }

    fn number_of(&self, name: &str) -> usize {
        let mut names: Vec<&str> = self.config.upstreams.values().map(|(n, _)| n.as_str()).collect();
        names.push(self.config.name.as_str());
        names.sort_unstable();
        names.dedup();
        names.iter().position(|n| *n == name).map_or(0, |at| at + 1)
    }
}

pub(super) fn ended(run: &CommandRun) -> String {
    let how = match (run.timed_out, run.exit_code, run.signal) {
        (true, ..) => "timed out and was killed".to_owned(),
        (_, Some(code), _) => format!("exited with {code}"),
        (_, _, Some(signal)) => format!("was killed by signal {signal}"),
        _ => "could not be started".to_owned(),
    };
    format!("{} {how} after {}", run.name, run.took)
}
