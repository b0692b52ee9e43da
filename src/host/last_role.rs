//! The role with which the daemon shut down, for a subscriber that starts while the daemon is stopped (L13).
//!
//! The daemon writes the file as its last act, and removes it before it processes any event. While the file exists, it therefore says
//! exactly what a subscriber that never stopped would know, even if the lease is open. A file that a subscriber saved could have missed
//! the end of a pause. The run directory may survive a reboot, so the file names its boot.

use pgfo_api::routing::Routing;
use pgfo_system::limited;
use pgfo_system::os;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const FILE: &str = "last-role.json";

#[derive(Serialize, Deserialize)]
struct LastRole {
    boot: String,
    routing: Routing,
}

fn boot() -> io::Result<String> {
    // Copied because the field is unaligned.
    let boot: u128 = os::boot_id()?.0;
    Ok(format!("{boot:032x}"))
}

pub fn save(run_dir: &Path, routing: Routing) -> io::Result<()> {
    os::write_whole(&run_dir.join(FILE), &serde_json::to_vec(&LastRole { boot: boot()?, routing })?, 0o640)
}

pub fn remove(run_dir: &Path) -> io::Result<()> {
    os::if_there(std::fs::remove_file(run_dir.join(FILE))).map(drop)
}

/// Returns the role if the last daemon of this boot has shut down cleanly, and no other has started since.
pub fn read(run_dir: &Path) -> io::Result<Option<Routing>> {
    let Some(bytes) = os::if_there(limited::read(run_dir.join(FILE)))? else { return Ok(None) };
    let last: LastRole = serde_json::from_slice(&bytes)?;
    Ok((last.boot == boot()?).then_some(last.routing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The sample was written by a primary's daemon. Only its boot ID was replaced. Never adapt it to the code.
    #[test]
    fn the_file_of_an_earlier_release_keeps_its_lease_and_postmaster() {
        let (dir, sample) = (tempfile::tempdir().unwrap(), include_str!("../../tests/golden/last-role.json"));
        std::fs::write(dir.path().join(FILE), sample).unwrap();
        assert_eq!(read(dir.path()).unwrap(), None, "the sample is from another boot");
        std::fs::write(dir.path().join(FILE), sample.replace(&"0".repeat(32), &boot().unwrap())).unwrap();
        let routing = read(dir.path()).unwrap().unwrap();
        assert_eq!(json!(routing.route.lease), json!({ "term": 1, "end": "open" }));
        assert_eq!(json!(routing.postmaster), json!({ "pid": 42, "start": 3_067_976 }));
        assert!(routing.member.is_some());
    }
}
