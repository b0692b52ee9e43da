//! Sends a consistent copy of the event log over the control socket.

use pgfo_events::Event;
use pgfo_log::EventLog;
use pgfo_replay::Seq;
use pgfo_system::control::{ControlError, Replier};
use serde_json::{Value, json};
use std::io::{self, Write};

/// Sends the records as chunks, and returns the numbers of the first and the last one. This function blocks.
pub(super) fn export(
    log: &EventLog<Event>,
    from: Seq,
    to: Option<Seq>,
    reply: &Replier,
) -> Result<Value, ControlError> {
    match log.export_to(from, to, None, &mut Chunks(reply)) {
        Ok(exported) => Ok(json!({ "first": exported.first.0, "last": exported.last.0 })),
        Err(why) => Err(ControlError::new("export-failed", why.to_string(), "see the daemon's log")),
    }
}

struct Chunks<'a>(&'a Replier);

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_bytes(bytes).map_err(|e| io::Error::new(io::ErrorKind::BrokenPipe, e))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
