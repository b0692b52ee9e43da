//! The settings that a freeze clears, kept in a file next to the event log until they are restored. After a restart of the
//! daemon, this file is the only copy (E2). It may contain a password, so only its owner can read it, and this module never
//! displays its content.

use pgfo_postgres::UpstreamSettings;
use pgfo_system::os::{if_there, write_whole};
use std::io;
use std::path::Path;

/// The file's name in the event log's directory.
const NAME: &str = "upstream.saved";

/// Writes and flushes the settings.
pub(super) fn save(dir: &Path, settings: &UpstreamSettings) -> io::Result<()> {
    write_whole(&dir.join(NAME), &serde_json::to_vec_pretty(settings)?, 0o600)
}

/// Reads the saved settings. Returns `None` if there are none.
pub(super) fn load(dir: &Path) -> io::Result<Option<UpstreamSettings>> {
    let Some(text) = if_there(pgfo_system::limited::read(dir.join(NAME)))? else { return Ok(None) };
    // The parser's own error message would quote a value.
    let bad =
        |_| io::Error::new(io::ErrorKind::InvalidData, "the file does not contain valid saved settings");
    serde_json::from_slice(&text).map(Some).map_err(bad)
}

/// Removes the saved settings once they have been restored.
pub(super) fn forget(dir: &Path) -> io::Result<()> {
    if_there(std::fs::remove_file(dir.join(NAME))).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_postgres::Setting;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn comes_back_as_it_was_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path()).unwrap(), None);
        let setting = |value: &str, set_by_alter_system| Setting { value: value.into(), set_by_alter_system };
        let settings = UpstreamSettings {
            primary_conninfo: setting("host=a password='it''s\nsecret'", true),
            restore_command: setting("cp \"/a b/%f\" %p", false),
            wal_retrieve_retry_interval: setting("5s", false),
            primary_slot_name: setting("node2", true),
            received_timeline: None,
        };
        save(dir.path(), &settings).unwrap();
        let mode = std::fs::metadata(dir.path().join(NAME)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(load(dir.path()).unwrap(), Some(settings));
        forget(dir.path()).unwrap();
        forget(dir.path()).unwrap();
        assert_eq!(load(dir.path()).unwrap(), None);
        std::fs::write(dir.path().join(NAME), "secret").unwrap();
        assert!(!load(dir.path()).unwrap_err().to_string().contains("secret"));
    }
}
