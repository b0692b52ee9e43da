//! Writes the event logs of a simulated cluster as real daemons would: one directory per member, in the store's own format.
//! This module must never write to an existing log.

use crate::commands::append;
use anyhow::{Context, bail};
use pgfo_events::{Event, Record, Settings};
use pgfo_log::retention::Indexer;
use pgfo_log::{Condition, Durability, EventLog, LogOptions};
use pgfo_simulator::World;
use std::path::Path;

/// Writes every member's log below `dir`.
///
/// As on a real disk, records lost in a crash are missing. Each log holds its flushed records and the unflushed ones that
/// survived, across all restarts. A lost log starts again with its new incarnation. Logs that the operator moved away are
/// written next to it, as `node2.before-1` and so on.
pub(super) fn write_logs(world: &World, dir: &Path) -> anyhow::Result<()> {
    for node in &world.nodes {
        let name = node.settings.name(node.id);
        let write = |log: String, records: &[Record]| {
            write_log(&dir.join(log), records, &node.settings)
                .with_context(|| format!("could not write the event log of {name}"))
        };
        write(name.to_owned(), &node.log.records)?;
        for (at, records) in node.log.moved_away.iter().enumerate() {
            write(format!("{name}.before-{}", at + 1), records)?;
        }
    }
    Ok(())
}

fn write_log(dir: &Path, records: &[Record], settings: &Settings) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("could not create directory {}", dir.display()))?;
    let opened = EventLog::<Event>::open(dir, LogOptions::default())?;
    if opened.condition != Condition::Fresh {
        bail!("{} already contains an event log: use an empty or new directory for --out", dir.display());
    }
    let mut batches = records.chunk_by(|_, next| next.cause.is_some());
    let last = batches.next_back();
    for batch in batches {
        append(&opened.log, batch.to_vec(), Durability::Buffered)?;
    }
    if let Some(batch) = last {
        append(&opened.log, batch.to_vec(), Durability::Flushed)?.wait()?;
    }
    let mut indexer = Indexer::default();
    while indexer.step(&opened.log, settings).map_err(anyhow::Error::msg)? {}
    opened.log.close()?;
    Ok(())
}
