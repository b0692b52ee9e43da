//! The text log: human-readable lines or JSON lines, written by a dedicated thread.
//!
//! It must never block or stop the daemon. Lines are counted and dropped when the queue is full, and a closed standard error is
//! ignored. The event log is the authoritative record, not the text log.

mod text;

use pgfo_config::{LogFormat, LogLevel};
use pgfo_system::journal::{self, Priority};
use slog::{Drain, FnValue, Level, Logger, Never, OwnedKVList, Record, SendSyncRefUnwindSafeKV, o};
use slog_async::{Async, AsyncGuard, OverflowStrategy};
use slog_term::{Decorator, PlainDecorator, PlainSyncDecorator, TermDecorator};
use std::cell::RefCell;
use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;
use text::Text;

/// Capacity of the writer thread's queue. It holds several seconds of a busy failover, in less than a few MB.
const QUEUE_LINES_MAX: usize = 4096;

/// Keeps the writer thread alive and changes the log level. When it is dropped, it flushes the queue, so drop it last.
pub(crate) struct LogFlusher {
    level: Arc<AtomicUsize>,
    _flush: AsyncGuard,
}

impl LogFlusher {
    /// Sets the minimum log level for all loggers that belong to this flusher.
    pub(crate) fn set_level(&self, level: LogLevel) {
        self.level.store(slog_level(level).as_usize(), Ordering::Relaxed);
    }
}

/// Returns a logger that writes to standard error, and its flusher. `values` appear on every line, for example `o!("node" =>
/// name)`.
///
/// The terminal format is coloured only on a terminal, and only if `NO_COLOR` is not set.
pub(crate) fn to_stderr<T>(
    level: LogLevel,
    format: LogFormat,
    values: slog::OwnedKV<T>,
) -> (Logger, LogFlusher)
where
    T: SendSyncRefUnwindSafeKV + 'static,
{
    if journal::is_stderr() {
        return start(level, to_journal(format, io::stderr()), values);
    }
    match format {
        // Use one write per line. The colour decorator needs about twenty, which would compete with a failover for the CPU.
        LogFormat::Terminal
            if anstream::AutoStream::choice(&io::stderr()) == anstream::ColorChoice::Never =>
        {
            start(level, terminal(PlainSyncDecorator::new(io::stderr())), values)
        }
        LogFormat::Terminal => start(level, terminal(TermDecorator::new().stderr().build()), values),
        LogFormat::Json => start(level, json(io::stderr()), values),
    }
}

/// Returns the drain for the terminal format: `2026-01-31T12:00:00.000Z INFO message, key: value`.
fn terminal<D: Decorator + Send + 'static>(decorator: D) -> impl Drain<Ok = (), Err = Never> + Send {
    Text { decorator, timestamp: Some(now) }.ignore_res()
}

/// Returns the drain for the journal. The terminal format has no timestamp there, because the journal adds one.
fn to_journal<W: Write + Send>(format: LogFormat, out: W) -> impl Drain<Ok = (), Err = Never> + Send {
    let buffer = SharedBuffer::default();
    let format: Box<dyn Drain<Ok = (), Err = Never> + Send> = match format {
        LogFormat::Terminal => {
            Box::new(Text { decorator: PlainDecorator::new(buffer.clone()), timestamp: None }.ignore_res())
        }
        LogFormat::Json => Box::new(json(buffer.clone())),
    };
    Journal { format, buffer, out: RefCell::new(out) }.ignore_res()
}

/// Formats a record into a buffer, and writes each of its lines with the record's priority.
struct Journal<W> {
    format: Box<dyn Drain<Ok = (), Err = Never> + Send>,
    buffer: SharedBuffer,
    out: RefCell<W>,
}

impl<W: Write> Drain for Journal<W> {
    type Ok = ();
    type Err = io::Error;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> io::Result<()> {
        // The format drain has no errors.
        let _ = self.format.log(record, values);
        let text = std::mem::take(&mut *self.buffer.bytes());
        let entries = journal::entries(priority(record.level()), &String::from_utf8_lossy(&text));
        self.out.borrow_mut().write_all(entries.as_bytes())
    }
}

#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the drain that writes one JSON object per line, with `ts`, `level` and `msg`.
fn json<W: Write + Send + 'static>(out: W) -> impl Drain<Ok = (), Err = Never> + Send {
    // Use one write per line, as in the terminal format.
    let drain = slog_json::Json::new(io::BufWriter::new(out))
        .set_flush(true)
        .add_key_value(o!(
            "ts" => FnValue(|_: &Record<'_>| now()),
            "level" => FnValue(|record: &Record<'_>| level_word(record.level())),
            "msg" => FnValue(|record: &Record<'_>| record.msg().to_string()),
        ))
        .build();
    // slog-json keeps its writer in a cell. The single writer thread needs no lock, but `Drain` requires one.
    Mutex::new(drain).ignore_res()
}

fn start<D, T>(level: LogLevel, drain: D, values: slog::OwnedKV<T>) -> (Logger, LogFlusher)
where
    D: Drain<Ok = (), Err = Never> + Send + 'static,
    T: SendSyncRefUnwindSafeKV + 'static,
{
    let (queue, flush) = Async::new(drain)
        .chan_size(QUEUE_LINES_MAX)
        .overflow_strategy(OverflowStrategy::DropAndReport)
        .thread_name("pgfo-text-log".to_owned())
        .build_with_guard();
    let level = Arc::new(AtomicUsize::new(slog_level(level).as_usize()));
    let gate = Gate { level: Arc::clone(&level), inner: queue.ignore_res() };
    (Logger::root(gate, values), LogFlusher { level, _flush: flush })
}

/// Filters records by the current log level, which a reload can change.
struct Gate<D> {
    level: Arc<AtomicUsize>,
    inner: D,
}

impl<D: Drain<Ok = (), Err = Never>> Drain for Gate<D> {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        if self.is_enabled(record.level()) { self.inner.log(record, values) } else { Ok(()) }
    }

    fn is_enabled(&self, level: Level) -> bool {
        level.as_usize() <= self.level.load(Ordering::Relaxed)
    }
}

/// Returns the time in ISO 8601 format with milliseconds. It uses UTC, so that logs from different time zones are comparable.
fn now() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}

const fn slog_level(level: LogLevel) -> Level {
    match level {
        LogLevel::Error => Level::Error,
        LogLevel::Warning => Level::Warning,
        LogLevel::Info => Level::Info,
        LogLevel::Debug => Level::Debug,
    }
}

const fn priority(level: Level) -> Priority {
    match level {
        Level::Critical => Priority::Critical,
        Level::Error => Priority::Error,
        Level::Warning => Priority::Warning,
        Level::Info => Priority::Info,
        Level::Debug | Level::Trace => Priority::Debug,
    }
}

/// Returns the word that the configuration uses for a level.
const fn level_word(level: Level) -> &'static str {
    match level {
        Level::Critical => "critical",
        Level::Error => "error",
        Level::Warning => "warning",
        Level::Info => "info",
        Level::Debug => "debug",
        Level::Trace => "trace",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use slog::{debug, error, info, warn};

    impl SharedBuffer {
        fn lines(&self) -> Vec<String> {
            String::from_utf8(self.0.lock().unwrap().clone()).unwrap().lines().map(str::to_owned).collect()
        }
    }

    #[test]
    fn json_lines_are_whole_when_the_guard_is_gone() {
        let out = SharedBuffer::default();
        let (logger, guard) = start(LogLevel::Info, json(out.clone()), o!("node" => "n1"));
        for number in 0..100 {
            warn!(logger, "a \"line\"\nof two"; "number" => number);
        }
        drop(guard);
        info!(logger, "after the end: neither written nor a panic");
        let lines = out.lines();
        assert_eq!(lines.len(), 100);
        let last: serde_json::Value = serde_json::from_str(&lines[99]).unwrap();
        assert_eq!((&last["level"], &last["msg"]), (&"warning".into(), &"a \"line\"\nof two".into()));
        assert_eq!((&last["node"], &last["number"]), (&"n1".into(), &99.into()));
        assert!(humantime::parse_rfc3339(last["ts"].as_str().unwrap()).is_ok());
    }

    #[test]
    fn terminal_lines_begin_with_time_and_level() {
        let out = SharedBuffer::default();
        let (logger, guard) = start(LogLevel::Info, terminal(PlainDecorator::new(out.clone())), o!());
        info!(logger, "lease granted"; "term" => 3);
        drop(guard);
        let lines = out.lines();
        let (time, rest) = lines[0].split_once(' ').unwrap();
        assert_eq!((time.len(), rest), ("2026-01-31T12:00:00.000Z".len(), "INFO lease granted, term: 3"));
        assert!(humantime::parse_rfc3339(time).is_ok(), "{time}");
        assert!(!lines[0].contains('\u{1b}'), "no colour off a terminal");
    }

    fn journal_lines(format: LogFormat) -> Vec<String> {
        let out = SharedBuffer::default();
        let (logger, guard) = start(LogLevel::Info, to_journal(format, out.clone()), o!());
        warn!(logger, "first\nsecond"; "untold" => 2, "term" => 3);
        info!(logger, "stopped: no lease"; "kind" => "frozen", "why" => "no lease", "cause" => None::<u64>, "slot" => "");
        drop(guard);
        out.lines()
    }

    #[test]
    fn journal_lines_have_a_priority_and_no_timestamp_or_empty_field() {
        let expected = ["<4>WARN first", "<4>second, suppressed: 2, term: 3", "<6>INFO stopped: no lease"];
        assert_eq!(journal_lines(LogFormat::Terminal), expected);
    }

    #[test]
    fn json_in_the_journal_has_a_priority_and_keeps_its_keys() {
        let lines = journal_lines(LogFormat::Json);
        let parse = |at: usize, prefix: &str| -> serde_json::Value {
            serde_json::from_str(lines[at].strip_prefix(prefix).unwrap()).unwrap()
        };
        let (first, second) = (parse(0, "<4>"), parse(1, "<6>"));
        assert!(first["ts"].is_string() && first["untold"] == 2, "{first}");
        assert!(second["kind"] == "frozen" && second.get("cause").is_some(), "{second}");
    }

    #[test]
    fn the_level_changes_while_loggers_are_in_use() {
        let out = SharedBuffer::default();
        let (logger, guard) = start(LogLevel::Warning, json(out.clone()), o!());
        let child = logger.new(o!("actor" => "voter"));
        info!(child, "hidden");
        assert!(!child.is_enabled(Level::Info));
        guard.set_level(LogLevel::Debug);
        debug!(child, "shown");
        guard.set_level(LogLevel::Error);
        warn!(child, "hidden");
        error!(child, "shown");
        drop(guard);
        assert_eq!(out.lines().len(), 2, "{:?}", out.lines());
    }

    #[test]
    fn a_closed_output_does_not_end_the_daemon() {
        struct Closed;
        impl Write for Closed {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
        }
        for format in [LogFormat::Terminal, LogFormat::Json] {
            let (logger, guard) = match format {
                LogFormat::Terminal => start(LogLevel::Info, terminal(PlainDecorator::new(Closed)), o!()),
                LogFormat::Json => start(LogLevel::Info, json(Closed), o!()),
            };
            for _ in 0..10 {
                info!(logger, "into the void");
            }
            drop(guard);
        }
    }

    #[test]
    fn a_logger_to_standard_error_can_be_made() {
        for format in [LogFormat::Terminal, LogFormat::Json] {
            let (logger, guard) = to_stderr(LogLevel::Error, format, o!("node" => "n1"));
            info!(logger, "not shown at this level");
            drop(guard);
        }
    }
}
