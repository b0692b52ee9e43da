//! Writes the records of the event log to the text log. It does not wait for their flush, because an operator must see a fence
//! even while the disk hangs.

use crate::assessment::notices::Notices;
use crate::health::rejoin::Rejoins;
use crate::requests::feed::RequestFeed;
use crate::tasks::stall_history::{StallHistory, StallMeter};
use crate::tasks::start_checks::StartChecks;
use pgfo_actors::RecordLogger;
use pgfo_story::{Level, StoryMemory, describe_record};
use slog::Logger;

/// Returns the callback that writes records to the text log, in the same words as `pgfo replay`. The callback also passes the
/// records to commands that wait for an outcome or a configuration check, and measures stalls.
pub(crate) fn new_record_logger(
    logger: Logger,
    rejoins: Rejoins,
    notices: Notices,
    start_checks: StartChecks,
    requests: RequestFeed,
    stalls: StallHistory,
    findings: pgfo_system::finding::Findings,
) -> RecordLogger {
    let mut memory = StoryMemory::new();
    let mut meter = StallMeter::default();
    Box::new(move |record, view| {
        let settings = &view.settings;
        if let Some(stall) = meter.see(record, view) {
            stalls.add(vec![stall]);
        }
        rejoins.see(record, settings.me);
        crate::health::last_attempt::see(&record.event, view, &findings);
        notices.see(record, settings);
        start_checks.see(record, settings.me);
        requests.see(record, settings.me);
        let Some(line) = describe_record(record, settings, &mut memory) else { return };
        let term = line.term.map(|t| t.0);
        let values = slog::o!(
            "kind" => line.subject, "record" => record.seq.0, "cause" => record.cause.map(|c| c.0), "term" => term
        );
        let logger = logger.new(values);
        match line.level {
            Level::Debug => slog::debug!(logger, "{}", line.text),
            Level::Info => slog::info!(logger, "{}", line.text),
            Level::Warning => slog::warn!(logger, "{}", line.text),
            Level::Critical => slog::crit!(logger, "{}", line.text),
        }
    })
}
