//! Writes the logs of a simulated cluster as the daemons of a real one would have: one directory a
//! member, in the store's own format. It must never write into a log that is there already.

use crate::events::{Event, Record};
use crate::lab::commands::append;
use crate::log::{Condition, Durability, EventLog, LogOptions};
use crate::simulator::World;
use anyhow::{Context, bail};
use std::path::Path;

/// Writes every member's log below `dir`, and returns where they are.
///
/// What a crash took is not in them, as it would not be on a disk: each holds its flushed records and what
/// was kept, restart after restart. A log that was lost begins anew, with the incarnation that came then. Those that the
/// operator moved away lie beside it, as `node2.before-1` and so on.
pub(super) fn write_logs(world: &World, dir: &Path) -> anyhow::Result<()> {
    for node in &world.nodes {
        let name = node.settings.name(node.id);
        let write = |log: String, records: &[Record]| {
            write_log(&dir.join(log), records).with_context(|| format!("the log of {name} can't be written"))
        };
        write(name.to_owned(), &node.log.records)?;
        for (at, records) in node.log.moved_away.iter().enumerate() {
            write(format!("{name}.before-{}", at + 1), records)?;
        }
    }
    Ok(())
}

fn write_log(dir: &Path, records: &[Record]) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let opened = EventLog::<Event>::open(dir, LogOptions::default())?;
    if opened.condition != Condition::Fresh {
        bail!("{} holds a log already: give --out a directory that is empty or new", dir.display());
    }
    let mut last = None;
    for batch in records.chunk_by(|_, next| next.cause.is_some()) {
        last = Some(append(&opened.log, batch.to_vec(), Durability::Buffered)?);
    }
    last.map_or(Ok(()), |receipt| receipt.wait().map(drop))?;
    opened.log.close()?;
    Ok(())
}
