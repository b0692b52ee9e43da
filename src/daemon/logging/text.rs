//! The human-readable format of the text log: `INFO message, key: value`. It shows only the fields that add to the message. The
//! JSON format has all fields, under keys that never change.

use pgfo_system::advice::completed;
use slog::{Drain, KV as _, Key, OwnedKVList, Record, Serializer};
use slog_term::Decorator;
use std::{fmt, io};

/// Writes one line for each record.
pub(super) struct Text<D> {
    pub(super) decorator: D,
    /// Returns the timestamp that begins a line, if lines have one.
    pub(super) timestamp: Option<fn() -> String>,
}

impl<D: Decorator> Drain for Text<D> {
    type Ok = ();
    type Err = io::Error;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> io::Result<()> {
        let message = record.msg().to_string();
        let message = message.trim_end();
        let mut fields = Fields { message, shown: Vec::new() };
        record.kv().serialize(record, &mut fields)?;
        values.serialize(record, &mut fields)?;
        self.decorator.with_record(record, values, |out| {
            if let Some(timestamp) = self.timestamp {
                out.start_timestamp()?;
                write!(out, "{} ", timestamp())?;
            }
            out.start_level()?;
            write!(out, "{}", record.level().as_short_str())?;
            out.start_msg()?;
            write!(out, " {}", completed(message))?;
            // slog passes the fields in reverse order.
            for (label, value) in fields.shown.iter().rev() {
                out.start_value()?;
                write!(out, ", {label}: {}", completed(value))?;
            }
            out.start_whitespace()?;
            writeln!(out)?;
            out.flush()
        })
    }
}

/// Collects the labels and values of the fields to show.
struct Fields<'a> {
    message: &'a str,
    shown: Vec<(&'static str, String)>,
}

impl Serializer for Fields<'_> {
    fn emit_arguments(&mut self, key: Key, value: &fmt::Arguments<'_>) -> slog::Result {
        let value = value.to_string();
        let value = value.trim();
        let label = match key {
            // The kind identifies the message for programs.
            "kind" => return Ok(()),
            "why" | "what" if self.message.ends_with(value) => return Ok(()),
            "untold" => "suppressed",
            "folded" => "replayed",
            "not archived, since one of them has archived its own" => "partial segments not archived",
            key => key,
        };
        if !value.is_empty() {
            self.shown.push((label, value.to_owned()));
        }
        Ok(())
    }

    fn emit_none(&mut self, _: Key) -> slog::Result {
        Ok(())
    }
}
