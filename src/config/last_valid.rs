//! A copy of the last configuration file that the daemon has loaded. It takes the place of a file with a mistake, so that the mistake
//! stops neither a command nor the start of PostgreSQL.

use super::about_file;
use super::finding::{ConfigErrors, ConfigFault, Warning};
use super::placement::Placement;
use super::schema::Config;
use pgfo_system::os::write_whole;
use pgfo_system::{limited, text};
use std::io;
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The keys that say which member and which data the file is about. The guard would protect the wrong data with an outdated value.
const IDENTITY: [(&str, &str); 7] = [
    ("cluster", "name"),
    ("node", "name"),
    ("node", "run_directory"),
    ("log", "directory"),
    ("postgres", "data_directory"),
    ("postgres", "bin_directory"),
    ("fencing", "mode"),
];

/// Returns the places of the copy. The daemon's user cannot write to the directory of the packaged file.
pub fn last_valid_places(file: &Path) -> Vec<PathBuf> {
    let mut beside = file.as_os_str().to_owned();
    beside.push(".valid");
    let placement = Placement::of_file(file);
    let is_packaged = std::path::absolute(file).is_ok_and(|file| file == placement.config());
    let packaged = placement.state().join(format!("pgfo{}.toml.valid", placement.suffix()));
    is_packaged.then_some(packaged).into_iter().chain([beside.into()]).collect()
}

/// Returns whether the lines of a broken file that can be read give another identity than the copy.
fn has_other_identity(broken: &str, copy: &str) -> bool {
    let ((broken, _), (copy, _)) = (DeTable::parse_recoverable(broken), DeTable::parse_recoverable(copy));
    IDENTITY.into_iter().any(|(section, key)| {
        let value = |file: &DeTable<'_>| {
            Some(file.get(section)?.get_ref().as_table()?.get(key)?.get_ref().as_str()?.to_owned())
        };
        value(broken.get_ref()).is_some_and(|now| Some(now) != value(copy.get_ref()))
    })
}

impl Config {
    /// Like [`Config::load`], but uses the copy if the file is invalid. The first warning then says so.
    ///
    /// The daemon's user owns the copy, so root must neither run a program nor write a file that it names.
    pub fn load_or_last_valid(path: &Path) -> Result<(Self, Vec<Warning>), ConfigErrors> {
        Self::load(path).or_else(|errors| {
            let Some((config, mut warnings)) = Self::last_valid(path) else { return Err(errors) };
            let problem =
                format!("the last valid configuration is used, because the file is invalid: {errors}");
            let fault = ConfigFault::new(problem, "then run `pgfo reload`");
            warnings.insert(0, Warning(about_file(path, "", fault)));
            Ok((config, warnings))
        })
    }

    fn last_valid(path: &Path) -> Option<(Self, Vec<Warning>)> {
        // A file that was removed is no mistake, and one that cannot be read says nothing about the identity.
        let bytes = limited::read(path).ok()?;
        let broken = text::decode_lossy(&bytes);
        let copy = last_valid_places(path).iter().find_map(|copy| limited::read_to_string(copy).ok())?;
        Self::load_text(path, &copy).ok().filter(|_| !has_other_identity(&broken, &copy))
    }

    /// Stores the copy of the file `path`, from which this configuration was loaded.
    pub fn store_as_last_valid(&self, path: &Path) -> io::Result<()> {
        let (text, mut failure) = (self.file.text.0.0.as_bytes(), Ok(()));
        for place in last_valid_places(path) {
            let is_current = limited::read(&place).is_ok_and(|there| there == text);
            match if is_current { Ok(()) } else { write_whole(&place, text, 0o600) } {
                Ok(()) => return Ok(()),
                Err(why) => failure = failure.and(Err(why)),
            }
        }
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_replaces_a_broken_file_about_the_same_member_and_data() {
        let dir = tempfile::tempdir().unwrap();
        let (path, config) = (dir.path().join("pgfo.toml"), Config::example("a:1", "b:1", ""));
        let valid = &config.file.text.0.0;
        let load = |text: String| {
            std::fs::write(&path, text).unwrap();
            Config::load_or_last_valid(&path).map(|(_, warnings)| warnings[0].to_string())
        };
        assert!(load(format!("{valid}[typo")).is_err(), "there is no copy yet");
        config.store_as_last_valid(&path).unwrap();
        for broken in [format!("{valid}[typo"), format!("{valid}typo = 1"), String::new()] {
            assert!(load(broken).unwrap().contains("the last valid configuration is used"));
        }
        assert!(load(valid.replace("data_directory = '/x'", "data_directory = '/y'") + "typo = 1").is_err());
        std::fs::remove_file(&path).unwrap();
        assert!(Config::load_or_last_valid(&path).is_err());
    }
}
