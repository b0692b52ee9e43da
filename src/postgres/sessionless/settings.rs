//! Reads and changes the settings of a standby that grants no session. PostgreSQL itself parses every file except
//! `postgresql.auto.conf`. All calls block.

use crate::format::files::AUTO_CONF;
use crate::format::setting_change::{SettingChange, auto_conf_after};
use crate::format::values::boolean;
use crate::guard::{setting, unquoted};
use crate::start::check::{setting_at_start, setting_without_auto_conf};
use crate::start::options::StartOptions;
use pgfo_system::os::{if_there, write_whole_for};
use pgfo_system::{limited, raw_text};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const DELAY: &str = "recovery_min_apply_delay";
/// Each value of the other files costs a run of `postgres -C`, so it is remembered for this long.
const REMEMBERED_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Settings {
    pub(super) bin_dir: PathBuf,
    pub(super) data_dir: PathBuf,
    remembered: Mutex<BTreeMap<&'static str, (Instant, String)>>,
}

impl Settings {
    pub(super) fn new(bin_dir: &Path, data_dir: &Path) -> Self {
        Self { bin_dir: bin_dir.to_owned(), data_dir: data_dir.to_owned(), remembered: Mutex::default() }
    }

    /// Returns the value that a reload puts into effect.
    pub(crate) fn value(&self, name: &'static str) -> io::Result<String> {
        self.automatic(name)?.filter(|_| !self.is_fixed(name)).map_or_else(|| self.underlying(name), Ok)
    }

    pub(crate) fn values<const N: usize>(&self, names: [&'static str; N]) -> io::Result<[String; N]> {
        let mut values = [const { String::new() }; N];
        for (value, name) in values.iter_mut().zip(names) {
            *value = self.value(name)?;
        }
        Ok(values)
    }

    pub(crate) fn is_on(&self, name: &'static str) -> io::Result<bool> {
        boolean(&self.value(name)?).ok_or_else(|| io::Error::other(format!("{name} is neither on nor off")))
    }

    /// Returns the replay delay in milliseconds.
    pub(crate) fn delay(&self) -> io::Result<i64> {
        let value = self.remember(DELAY, || setting_at_start(&self.bin_dir, &self.data_dir, DELAY))?;
        value.parse().map_err(io::Error::other)
    }

    /// Returns the value in `postgresql.auto.conf`.
    pub(crate) fn automatic(&self, name: &str) -> io::Result<Option<String>> {
        let text = raw_text::decode(&self.auto_conf()?);
        let mut lines = text.lines().map(|line| setting(line.as_bytes()));
        let found = lines.rfind(|(key, _)| key.eq_ignore_ascii_case(name.as_bytes()));
        // A line that was written by hand may have no quotes, or a comment.
        let parse = || setting_at_start(&self.bin_dir, &self.data_dir, name)?.map_err(io::Error::other);
        found.map(|(_, value)| unquoted(value).map_or_else(parse, Ok)).transpose()
    }

    /// Returns the value that applies without `postgresql.auto.conf`.
    pub(crate) fn underlying(&self, name: &'static str) -> io::Result<String> {
        self.remember(name, || setting_without_auto_conf(&self.bin_dir, &self.data_dir, name))
    }

    /// Returns whether the command line has the setting, so that no file can change it.
    pub(crate) fn is_fixed(&self, name: &str) -> bool {
        StartOptions::arguments_of_last_start(&self.data_dir, true).iter().any(|word| {
            let word = word.to_string_lossy();
            let option = word.strip_prefix("--").or_else(|| word.strip_prefix("-c")).unwrap_or(&word);
            option.split_once('=').is_some_and(|(key, _)| key.replace('-', "_").eq_ignore_ascii_case(name))
        })
    }

    pub(super) fn write(&self, changes: &[SettingChange]) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let after = raw_text::encode_within(&auto_conf_after(self.auto_conf()?.trim_ascii_end(), changes));
        let dir = self.data_dir.metadata()?;
        let owner = rustix::process::geteuid().is_root().then(|| (dir.uid(), dir.gid()));
        write_whole_for(owner, &self.data_dir.join(AUTO_CONF), &after, dir.mode() & 0o640)
    }

    /// Fails if PostgreSQL rejects its files. No session could show that it has ignored a reload.
    pub(super) fn check(&self) -> io::Result<()> {
        self.rejection()?.map_or(Ok(()), |why| Err(io::Error::other(why)))
    }

    /// Returns PostgreSQL's reason for rejecting its files, if it does.
    pub(crate) fn rejection(&self) -> io::Result<Option<String>> {
        Ok(setting_at_start(&self.bin_dir, &self.data_dir, "port")?.err())
    }

    fn auto_conf(&self) -> io::Result<Vec<u8>> {
        Ok(if_there(limited::read(self.data_dir.join(AUTO_CONF)))?.unwrap_or_default())
    }

    fn remember(
        &self,
        name: &'static str,
        ask: impl FnOnce() -> io::Result<Result<String, String>>,
    ) -> io::Result<String> {
        let remembered = || self.remembered.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, value)) = remembered().get(name).filter(|(at, _)| at.elapsed() < REMEMBERED_MAX) {
            return Ok(value.clone());
        }
        let value = ask()?.map_err(io::Error::other)?;
        remembered().insert(name, (Instant::now(), value.clone()));
        Ok(value)
    }
}
