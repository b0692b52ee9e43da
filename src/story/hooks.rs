//! Describes the runs of hooks.

use super::{Description, Level, description};
use pgfo_events::{HookEnd, HookRun, printable};

pub(super) fn completed(me: &str, run: &HookRun) -> Description {
    let HookRun { hook, event, end, took, output } = run;
    let ended = match end {
        HookEnd::Exited(code) => format!("exited with code {code} after {took}"),
        HookEnd::Signalled(signal) => format!("was terminated by signal {signal} after {took}"),
        HookEnd::TimedOut => format!("was killed at its deadline after {took}, so its effect is unknown"),
        HookEnd::NotStarted(why) => format!("was not started: {why}"),
    };
    let last_line = output.lines().rfind(|line| !line.trim().is_empty());
    let output = last_line.map_or_else(String::new, |line| format!("; its last output was: {line}"));
    let level = if *end == HookEnd::Exited(0) { Level::Info } else { Level::Warning };
    let text = format!("the hook \"{hook}\" of {me} for the event \"{event}\" {ended}{output}");
    description(level, "hook", printable(text))
}
