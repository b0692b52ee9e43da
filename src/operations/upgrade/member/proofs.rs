//! Proves from the files on disk what linking (U2) and removing (U8) a version's data require.

use super::this::output;
use anyhow::{Context as _, ensure};
use pgfo_api::upgrade::{Checkpoint, Places};
use pgfo_events::Lsn;
use pgfo_postgres::Postmaster;
use pgfo_postgres::format::control_data::{CHECKPOINT_BYTES_MAX, field};
use pgfo_system::control_file::ControlFile;
use std::process::Command;

pub(super) fn control_data(places: &Places) -> anyhow::Result<String> {
    output(Command::new(places.bin.join("pg_controldata")).env("LC_ALL", "C").arg(&places.data))
}

/// Returns the last checkpoint of an instance.
pub(super) fn position(places: &Places) -> anyhow::Result<Checkpoint> {
    let control = ControlFile::read(&places.data).context("could not read the control file")?;
    let timeline = field(&control_data(places)?, "Latest checkpoint's TimeLineID")
        .context("pg_controldata shows no timeline")?;
    Ok(Checkpoint { system_id: control.system_id().0, timeline, lsn: control.checkpoint().0 })
}

/// U2: returns the last checkpoint of an instance, if it was stopped cleanly.
pub(super) fn checkpoint(places: &Places) -> anyhow::Result<Option<Checkpoint>> {
    let control = ControlFile::read(&places.data).context("could not read the control file")?;
    control.was_stopped_cleanly().then(|| position(places)).transpose()
}

/// The proof that no server runs on this data.
pub(super) struct Unused<'a>(&'a Places);

impl<'a> Unused<'a> {
    pub(super) fn prove(places: &'a Places) -> anyhow::Result<Self> {
        let data = &places.data;
        ensure!(
            Postmaster::open(data).is_err(),
            "PostgreSQL runs in {}: stop it, and repeat the command",
            data.display()
        );
        Ok(Self(places))
    }

    pub(super) const fn places(&self) -> &'a Places {
        self.0
    }
}

/// The proof that a standby's tables have the changes up to the primary's shutdown checkpoint, and no others.
pub(super) struct Linkable<'a>(Unused<'a>);

impl<'a> Linkable<'a> {
    /// The checkpoint alone proves too little, because a standby keeps it until it replays the next one. A standby advances its minimum
    /// recovery point before it writes a page (`XLogFlush`).
    pub(super) fn prove(old: &'a Places, primary: Checkpoint) -> anyhow::Result<Self> {
        let unused = Unused::prove(old)?;
        ensure!(checkpoint(old)? == Some(primary), "it did not stop at the primary's last checkpoint");
        let replayed: Lsn = field(&control_data(old)?, "Minimum recovery ending location")
            .context("pg_controldata shows no minimum recovery point")?;
        ensure!(
            replayed.0 <= primary.lsn + CHECKPOINT_BYTES_MAX,
            "it has replayed WAL after the primary's last checkpoint, up to {replayed}"
        );
        Ok(Self(unused))
    }

    pub(super) const fn places(&self) -> &'a Places {
        self.0.places()
    }

    /// `pg_upgrade` compares this setting only on the primary, whose control file the standby gets.
    pub(super) fn require_checksums_of(&self, new: &Places) -> anyhow::Result<()> {
        let version = |places| {
            field::<u32>(&control_data(places)?, "Data page checksum version")
                .context("pg_controldata shows no checksum version")
        };
        ensure!(version(self.places())? == version(new)?, "its data checksums differ from the primary's");
        Ok(())
    }
}
