//! Where the server's settings come from.

use anyhow::Context as _;
use pgfo_config::{Config, Http};
use pgfo_host::http_files::Contents;
use pgfo_host::http_settings::ServerSettings;
use std::ffi::OsStr;
use std::path::PathBuf;

/// The paths are absolute.
#[derive(Clone, Debug)]
pub enum Origin {
    /// The member's configuration file. The server runs as the daemon's user.
    File(PathBuf),
    /// The directory that the daemon shares with a server that runs as a user of its own.
    Daemon(PathBuf),
}

impl Origin {
    pub fn load(&self) -> anyhow::Result<ServerSettings> {
        match self {
            Self::File(file) => Ok(ServerSettings::of(&Config::load_or_last_valid(file)?.0)),
            Self::Daemon(directory) => ServerSettings::read(directory)
                .with_context(|| format!("could not read the daemon's settings in {}", directory.display())),
        }
    }

    /// Returns the current contents of the files that `http` names. Without them, the server admits no client and reports that.
    pub(super) fn files(&self, http: &Http) -> Contents {
        match self {
            Self::File(_) => Contents::read(http),
            Self::Daemon(_) => self.load().map(|settings| settings.files).unwrap_or_default(),
        }
    }

    /// Returns the arguments of `pgfo http` that select this origin.
    pub(super) fn arguments(&self) -> [&OsStr; 2] {
        match self {
            Self::File(file) => ["--config".as_ref(), file.as_os_str()],
            Self::Daemon(directory) => ["--directory".as_ref(), directory.as_os_str()],
        }
    }
}
