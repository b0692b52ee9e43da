//! Prints the daemons' log messages live, one line per decision, with the time since the fault. The narrator adds nothing to
//! the logs and omits messages below the "info" level.

use super::audience::AudienceOutput;
use super::cluster::Cluster;
use super::daemon::LogFollower;
use super::styles::DIM;
use anstyle::AnsiColor;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

/// A delay of this length is not noticeable.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The length of one terminal line. The log has the full message.
const MESSAGE_CHARS_MAX: usize = 160;

const NODES: [AnsiColor; 4] = [AnsiColor::Cyan, AnsiColor::Magenta, AnsiColor::Yellow, AnsiColor::Blue];

/// Follows every daemon's log until dropped.
pub(super) struct Narrator {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Narrator {
    /// Starts printing the messages that are logged from `fault` on.
    pub(super) fn start(cluster: &Cluster, fault: SystemTime, output: AudienceOutput) -> Self {
        // Skip existing lines: they concern the startup and may have no timestamp.
        let nodes = cluster.nodes().iter();
        let logs: Vec<(String, LogFollower)> = nodes
            .map(|node| (node.name().to_owned(), LogFollower::since(node.daemon_log(), node.log_mark())))
            .collect();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || follow(logs, fault, &output, &stopped));
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Narrator {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            anstream::eprintln!(
                "pgfo: the thread that prints log messages panicked; the log files are not affected"
            );
        }
    }
}

fn follow(
    mut logs: Vec<(String, LogFollower)>,
    fault: SystemTime,
    output: &AudienceOutput,
    stopped: &AtomicBool,
) {
    loop {
        // Read the flag before the logs, so that everything logged before the stop is printed.
        let last_poll = stopped.load(Ordering::Relaxed);
        let mut fresh = Vec::new();
        for (index, (name, follower)) in logs.iter_mut().enumerate() {
            for line in follower.new_lines() {
                if let Some((at, text)) = shown_line(&line) {
                    fresh.push((at, index, name.clone(), text));
                }
            }
        }
        fresh.sort_by_key(|(at, index, ..)| (*at, *index));
        for (at, index, name, text) in fresh {
            if let Ok(since) = at.duration_since(fault) {
                output.detail(&line(since, &name, NODES[index % NODES.len()], &text));
            }
        }
        if last_poll {
            return;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn line(since: Duration, node: &str, colour: AnsiColor, text: &str) -> String {
    let style = colour.on_default();
    let seconds = since.as_secs_f64();
    format!("  {DIM}+{seconds:7.3} s{DIM:#}  {style}{node:<9}{style:#} {text}")
}

/// Returns the time and the text of a log line, or `None` if the line should not be shown.
fn shown_line(line: &str) -> Option<(SystemTime, String)> {
    let value: Value = serde_json::from_str(line).ok()?;
    let level = value.get("level").and_then(Value::as_str).unwrap_or("INFO").to_ascii_uppercase();
    if level.starts_with("DEB") || level.starts_with("TR") {
        return None;
    }
    let text = value.get("msg").or_else(|| value.get("message"))?.as_str()?;
    let stamp = value.get("ts").or_else(|| value.get("time")).and_then(Value::as_str);
    let at =
        stamp.and_then(|stamp| humantime::parse_rfc3339_weak(stamp).ok()).unwrap_or_else(SystemTime::now);
    Some((at, text.chars().take(MESSAGE_CHARS_MAX).collect()))
}

#[cfg(test)]
mod tests {
    use super::shown_line;

    #[test]
    fn debug_lines_and_other_texts_are_left_out() {
        let line =
            r#"{"level":"INFO","ts":"2026-01-02T03:04:05.678Z","msg":"vote granted to node2, term 2"}"#;
        let (at, text) = shown_line(line).unwrap();
        assert_eq!(humantime::format_rfc3339_millis(at).to_string(), "2026-01-02T03:04:05.678Z");
        assert_eq!(text, "vote granted to node2, term 2");
        assert!(shown_line(r#"{"level":"DEBG","msg":"probe answered"}"#).is_none());
        assert!(shown_line("no JSON").is_none());
    }
}
