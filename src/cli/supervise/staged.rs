//! Makes an imported or restored copy the data directory, once its own files show that it is complete.

use super::server::{Server, exists};
use super::volume::create_private;
use anyhow::Context as _;
use pgfo_events::Lsn;
use pgfo_host::exit::Refusal;
use pgfo_postgres::LocalWal;
use pgfo_postgres::format::control_data::CHECKPOINT_BYTES_MAX;
use pgfo_system::control_file::ControlFile;
use std::path::Path;

/// The proof that a copy's WAL ends with the shutdown checkpoint of its control file. PostgreSQL does not start without that record.
/// With it, PostgreSQL skips the recovery (`InitWalRecovery`), and overwrites any later WAL.
pub(super) struct CompleteCopy<'a>(&'a Path);

impl<'a> CompleteCopy<'a> {
    pub(super) fn prove(copy: &'a Path) -> Result<Self, Refusal> {
        let control = ControlFile::read(copy).context("could not read the control file of the copy")?;
        let checkpoint = control.checkpoint();
        let end = LocalWal::open(copy, control.system_id(), control.timeline())
            .and_then(|wal| wal.intact_until(checkpoint, Lsn(checkpoint.0 + 2 * CHECKPOINT_BYTES_MAX)));
        let lacks_wal =
            |why: &dyn std::fmt::Display| format!("{why}: if pg_wal has a volume of its own, mount that too");
        let why = match end.map(|end| end.bytes_since(checkpoint)) {
            _ if !control.is_shut_down() || exists(&copy.join("backup_label"))? => {
                "its recovery is not complete: start the database, stop it cleanly, and repeat the command".to_owned()
            }
            Err(why) => lacks_wal(&why),
            Ok(0) => lacks_wal(&format!("pg_wal lacks the checkpoint at {checkpoint}")),
            Ok(1..=CHECKPOINT_BYTES_MAX) => return Ok(Self(copy)),
            Ok(_) => "its WAL is newer than its control file: use files that were all copied while the database was stopped".to_owned(),
        };
        Err(Refusal::refused(format!("the copy was not used, because {why}")))
    }

    /// The kernel refuses to replace a directory that is not empty.
    pub(super) fn put_in_place(self, server: &Server) -> Result<(), Refusal> {
        create_private(&server.data_dir)?;
        Ok(std::fs::rename(self.0, &server.data_dir).with_context(|| {
            format!(
                "could not move the restored data to {}, which must be empty and no mount point",
                server.data_dir.display()
            )
        })?)
    }
}
