//! What the HTTP server knows about its member. The packaged server runs as a user that cannot read pgfo's files, so the daemon writes
//! these settings to a directory that both share.

use crate::http_files::Contents;
use pgfo_config::{Config, Http, Listen};
use pgfo_system::{limited, os};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "settings.json";

/// It has no `Debug`, because it may hold secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerSettings {
    pub cluster: String,
    pub member: String,
    pub is_witness: bool,
    pub lease_ms: u64,
    /// The directory with the daemon's socket and its last role.
    pub run_directory: PathBuf,
    pub http: Option<Http>,
    pub url: Option<String>,
    /// Where the server listens if `http.listen` is only a port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<OwnAddresses>,
    /// The files that `http` names. It is empty unless the settings come from the daemon.
    pub files: Contents,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnAddresses {
    /// The name or the address of the member's host.
    pub host: String,
    pub vip: Option<std::net::IpAddr>,
}

impl ServerSettings {
    pub fn of(config: &Config) -> Self {
        Self {
            cluster: config.cluster.name.clone(),
            member: config.node.name.clone(),
            is_witness: config.postgres.is_none(),
            lease_ms: config.lease.duration.as_millis(),
            run_directory: config.node.run_directory.clone(),
            http: config.http.clone(),
            url: config.http_url(),
            own: config.http.as_ref().filter(|it| matches!(it.listen, Listen::Port(_))).map(|_| {
                OwnAddresses {
                    host: config.this_member().address.host().to_owned(),
                    vip: config.vip.as_ref().map(|vip| vip.address.ip),
                }
            }),
            files: Contents::default(),
        }
    }

    /// Writes the settings and the current files for the server in `directory`. Returns whether they have changed.
    pub fn hand_over(config: &Config, directory: &Path) -> io::Result<bool> {
        let files = config.http.as_ref().map(Contents::read).unwrap_or_default();
        let settings = Self { run_directory: directory.to_owned(), files, ..Self::of(config) };
        if Self::read(directory).is_ok_and(|before| before == settings) {
            return Ok(false);
        }
        // The directory gives the file the group of the server.
        os::write_whole(&directory.join(FILE), &serde_json::to_vec(&settings)?, 0o640).map(|()| true)
    }

    pub fn read(directory: &Path) -> io::Result<Self> {
        // The parser's own message could quote a secret.
        serde_json::from_slice(&limited::read(directory.join(FILE))?)
            .map_err(|_| io::ErrorKind::InvalidData.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server of the previous release reads the file of the new daemon until it has executed the new program.
    #[test]
    fn the_recorded_settings_are_read_and_written_alike() {
        let sample = include_str!("../../tests/golden/http-settings.json");
        let settings: ServerSettings = serde_json::from_str(sample).unwrap();
        assert_eq!(serde_json::to_string(&settings).unwrap(), sample.trim_end());
        assert_eq!(settings.http.unwrap().listen.port(), 8008);
    }
}
