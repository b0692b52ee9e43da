//! Runs PostgreSQL's programs and queries servers from blocking code.

use super::error::RejoinError;
use crate::postgres::{CommandEnd, CommandReport, Connector, Link, run_watched, shell_quote};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::Instant;

/// Timeout for one program. Copying a terabyte over a slow link takes days.
const LASTS_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Timeout for one connection attempt or query.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// The programs of one PostgreSQL installation.
#[derive(Debug)]
pub(super) struct Tools {
    runtime: Runtime,
    bin_dir: PathBuf,
}

impl Tools {
    pub(super) fn new(bin_dir: &Path) -> Result<Self, RejoinError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|e| RejoinError::Failed(format!("could not start the async runtime: {e}")))?;
        Ok(Self { runtime, bin_dir: bin_dir.to_path_buf() })
    }

    pub(super) fn bin_dir(&self) -> &Path {
        &self.bin_dir
    }

    pub(super) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Runs a program to completion, with untranslated messages.
    pub(super) fn run(
        &self,
        program: &str,
        arguments: &[&str],
        env: &[(&str, &str)],
        output: &mut dyn FnMut(&[u8]),
        said: &mut dyn FnMut(&[u8]),
    ) -> CommandReport {
        let mut line = format!("exec {}", shell_quote(&self.bin_dir.join(program).display().to_string()));
        for argument in arguments {
            line.push(' ');
            line.push_str(&shell_quote(argument));
        }
        let env: Vec<_> = env.iter().copied().chain([("LC_ALL", "C")]).collect();
        self.wait(async { run_watched(&line, &env, Instant::now() + LASTS_MAX, output, said).await })
    }

    /// Runs a shell command to completion.
    pub(super) fn shell(&self, line: &str) -> CommandReport {
        self.wait(async {
            run_watched(line, &[], Instant::now() + LASTS_MAX, &mut |_| {}, &mut |_| {}).await
        })
    }

    /// Runs a program that only prints information, and returns its output.
    pub(super) fn text(&self, program: &str, arguments: &[&str]) -> Result<String, RejoinError> {
        let mut text = Vec::new();
        let report =
            self.run(program, arguments, &[], &mut |bytes| text.extend_from_slice(bytes), &mut |_| {});
        succeeded(program, &report)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Connects to a server.
    pub(super) fn open(&self, connector: &Connector) -> Result<Link, String> {
        let opened = self.wait(async { connector.open(None, Instant::now() + ANSWER_MAX).await });
        opened.map_err(|e| e.to_string())
    }

    /// Runs statements, and returns their rows as text.
    pub(super) fn rows(&self, link: &Link, sql: &str) -> Result<Vec<Vec<Option<String>>>, String> {
        let asked = self.wait(async { link.rows(sql, Instant::now() + ANSWER_MAX).await });
        asked.map_err(|e| e.to_string())
    }
}

/// Returns an error with the program's own message if the program failed.
pub(super) fn succeeded(program: &str, report: &CommandReport) -> Result<(), RejoinError> {
    let how = report.end;
    if how == CommandEnd::Exited(0) {
        return Ok(());
    }
    let said = last_words(&report.output_tail);
    Err(RejoinError::Failed(format!("{program} {how}{}{said}", if said.is_empty() { "" } else { ": " })))
}

/// Returns the error lines in a program's output, or the last line if there are none.
pub(super) fn last_words(output: &str) -> String {
    let lines: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let is_error =
        |line: &&&str| ["error:", "fatal:", "FATAL:", "detail:"].iter().any(|word| line.contains(word));
    let errors: Vec<&str> = lines.iter().filter(is_error).copied().collect();
    if errors.is_empty() { lines.last().copied().unwrap_or_default().to_owned() } else { errors.join("; ") }
}
