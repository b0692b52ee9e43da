//! Gives the new version this member's own configuration: the files in the data directory, and Debian's separate directory.

use super::directories::{self, entries, is_data};
use super::this::output;
use crate::upgrade::places::{renumbered, with_path};
use anyhow::Context as _;
use pgfo_api::upgrade::{Places, Record};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::files;
use pgfo_system::os::{if_there, write_whole};
use pgfo_system::{limited, raw_text};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The file that tells Debian whether to start a cluster at boot.
const START_CONF: &str = "start.conf";
/// The operator's `start.conf`, while pgfo keeps that version from starting.
const SAVED_START_CONF: &str = "start.conf.pgfo";

pub(super) fn main_file(places: &Places) -> PathBuf {
    places.config_file.clone().unwrap_or_else(|| places.data.join("postgresql.conf"))
}

fn own_directory(places: &Places) -> Option<&Path> {
    places.config_file.as_deref()?.parent()
}

/// Returns the value that the new version would use for a setting. It fails for a setting that the version lacks.
pub(super) fn setting(new: &Places, name: &str) -> anyhow::Result<String> {
    let mut postgres = Command::new(new.bin.join("postgres"));
    postgres
        .args(["-C", name, "-D"])
        .arg(&new.data)
        .arg(format!("--config_file={}", main_file(new).display()));
    output(&mut postgres).map(|value| value.trim_end_matches('\n').to_owned())
}

/// Copies the configuration, with the paths of the new version and without the settings that it lacks.
pub(super) fn carry_over(record: &Record) -> anyhow::Result<()> {
    let Record { old, new, plan, carried, .. } = record;
    let is_log = |entry: &Path| entry.ends_with("log") || entry.ends_with("pg_log");
    for entry in entries(&old.data)?
        .iter()
        .filter(|entry| !is_data(entry) && !is_log(entry) && !new.data.starts_with(entry))
    {
        copy(record, entry, &new.data.join(entry.file_name().unwrap_or_default()))?;
    }
    if let Some((from, to)) = own_directory(old).zip(own_directory(new)) {
        to.parent().filter(|it| !it.exists()).map_or(Ok(()), |parent| directories::create(parent, 0o755))?;
        copy(record, from, to)?;
        forbid_boot(to)?;
    }
    // A start by pgfo and the trial start find the configuration here.
    let options = format!(
        "{}/postgres \"-D\" \"{}\" \"-c\" \"config_file={}\"\n",
        new.bin.display(),
        new.data.display(),
        main_file(new).display()
    );
    write_whole(&new.data.join("postmaster.opts"), options.as_bytes(), 0o600)?;
    let append = |file: &Path, lines: Vec<String>| {
        let text: String = lines.iter().map(|line| format!("\n{line}\n")).collect();
        if text.is_empty() {
            Ok(())
        } else {
            files::change(file, |before| [before, text.as_bytes()].concat())
        }
    };
    let chosen =
        plan.settings.iter().filter_map(|(name, value)| Some(conf_file::line(name, value.as_ref()?)));
    append(&new.data.join(AUTO_CONF), chosen.collect())?;
    // The trial start reports a configuration that cannot be read.
    let differs = |(name, value): &(&String, &String)| setting(new, name).is_ok_and(|now| now != **value);
    append(
        &main_file(new),
        carried.addresses.iter().filter(differs).map(|(name, value)| conf_file::line(name, value)).collect(),
    )
}

fn copy(record: &Record, from: &Path, to: &Path) -> anyhow::Result<()> {
    let copied = || -> anyhow::Result<()> {
        let is_settings = from.extension().is_some_and(|it| it == "conf") && from.is_file();
        let (link, meta) = (fs::symlink_metadata(from)?, if_there(fs::metadata(from))?);
        let mode = meta.map_or(0, |meta| meta.mode() & 0o777);
        if link.is_dir() {
            directories::create(to, mode | 0o700)?;
            return entries(from)?
                .iter()
                .try_for_each(|it| copy(record, it, &to.join(it.file_name().unwrap_or_default())));
        }
        files::remove(to)?;
        // A linked file is shared with the old version, unless the new one needs another text.
        let texts = is_settings
            .then(|| limited::read(from).map(|text| (adapted(record, &text), text)))
            .transpose()?;
        match texts {
            Some((adapted, text)) if adapted != text || !link.is_symlink() => {
                write_whole(to, &adapted, mode | 0o600)?
            }
            _ if link.is_symlink() => symlink(fs::read_link(from)?, to)?,
            _ if link.is_file() => drop(fs::copy(from, to)?),
            _ => {}
        }
        Ok(())
    };
    copied().with_context(|| format!("could not copy {}", from.display()))
}

fn adapted(Record { old, new, plan, carried, .. }: &Record, text: &[u8]) -> Vec<u8> {
    let adapt = |line: &[u8]| {
        let Some((name, value)) = conf_file::parse(line) else { return line.to_vec() };
        if carried.dropped.contains(&name) || plan.settings.get(&name) == Some(&None) {
            return [b"# Left out by pgfo upgrade: ", line].concat();
        }
        let mut text = with_path(&raw_text::decode(line), &old.data, &new.data);
        if let Some((from, to)) = own_directory(old).zip(own_directory(new)) {
            text = with_path(&text, from, to);
        }
        // Debian puts the version into these two values.
        let is_versioned =
            ["external_pid_file", "cluster_name"].contains(&name.as_str()) && old.config_file.is_some();
        if let Some(renumbered) = renumbered(&value, old.major, new.major).filter(|_| is_versioned) {
            text = text.replacen(&value, &renumbered, 1);
        }
        raw_text::os_string(&text).into_encoded_bytes()
    };
    conf_file::lines(text).flat_map(adapt).collect()
}

fn forbid_boot(directory: &Path) -> anyhow::Result<()> {
    let (file, saved) = (directory.join(START_CONF), directory.join(SAVED_START_CONF));
    if file.exists() && !saved.exists() {
        write_whole(&saved, &limited::read(&file)?, 0o644)?;
    }
    if saved.exists() { Ok(write_whole(&file, b"manual\n", 0o644)?) } else { Ok(()) }
}

/// Makes Debian start `used` at boot as it started the old version, and not `unused`.
pub(super) fn choose_for_boot(used: &Places, unused: &Places) -> anyhow::Result<()> {
    own_directory(unused).map_or(Ok(()), forbid_boot).context("could not change start.conf")?;
    let restore =
        |directory: &Path| if_there(fs::rename(directory.join(SAVED_START_CONF), directory.join(START_CONF)));
    own_directory(used).map(restore).transpose().map(drop).context("could not restore start.conf")
}

/// Removes pgfo's copy of `start.conf`, which would keep `pg_dropcluster` from removing the directory.
pub(super) fn forget_boot(unused: &Places) -> anyhow::Result<()> {
    own_directory(unused).map_or(Ok(()), |directory| files::remove(&directory.join(SAVED_START_CONF)))
}
