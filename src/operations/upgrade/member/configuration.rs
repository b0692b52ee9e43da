//! Gives the new version this member's own configuration: the files in the data directory, and Debian's separate directory.

use super::directories::{self, entries};
use super::removal::{is_data, is_log_directory};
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
/// The most bytes of a file or a directory that counts as configuration, and the least that a file counts.
const ENTRY_BYTES_MAX: u64 = 2 << 20;
const BLOCK_BYTES: u64 = 4096;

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

fn is_small(entry: &Path) -> bool {
    let mut left = ENTRY_BYTES_MAX;
    fits(entry, &mut left)
}

/// Returns whether the files below `path` fit into the bytes that are `left`, and subtracts them. It stops at the first that does not.
fn fits(path: &Path, left: &mut u64) -> bool {
    let meta = fs::symlink_metadata(path).ok();
    let Some(rest) = left.checked_sub(meta.as_ref().map_or(0, fs::Metadata::len).max(BLOCK_BYTES)) else {
        return false;
    };
    *left = rest;
    !meta.is_some_and(|it| it.is_dir())
        || entries(path).is_ok_and(|all| all.iter().all(|entry| fits(entry, left)))
}

/// Copies the configuration, with the paths of the new version and without the settings that it lacks. Returns the entries that are too
/// large for a configuration, or that this user cannot read, and that were left out.
pub(super) fn carry_over(record: &Record) -> anyhow::Result<Vec<PathBuf>> {
    let Record { old, new, plan, carried, .. } = record;
    let separate = own_directory(old).zip(own_directory(new));
    if let Some((from, to)) = separate {
        to.parent().filter(|it| !it.exists()).map_or(Ok(()), |parent| directories::create(parent, 0o755))?;
        directories::create(to, fs::metadata(from)?.mode() & 0o777 | 0o700)?;
    }
    let real = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let (mut left_out, inner) = (Vec::new(), real(&new.data));
    for (from, to) in [(&*old.data, &*new.data)].into_iter().chain(separate) {
        for entry in entries(from)? {
            // A rejoin keeps its copies under that prefix.
            let name = entry.file_name().unwrap_or_default();
            let stays =
                is_data(&entry) || is_log_directory(&entry) || name.as_encoded_bytes().starts_with(b"pgfo-");
            if stays || !entry.is_symlink() && inner.starts_with(real(&entry)) {
                continue;
            }
            if entry.extension().is_some_and(|it| it == "conf") && !entry.is_dir() || is_small(&entry) {
                copy(record, &entry, &to.join(name))?;
            } else {
                left_out.push(entry);
            }
        }
    }
    separate.map_or(Ok(()), |(_, to)| forbid_boot(to))?;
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
    )?;
    Ok(left_out)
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

/// Returns the old version's files that the upgrade replaces or renames.
pub(super) fn replaced_files(record: &Record) -> impl Iterator<Item = PathBuf> {
    let hidden = record.old.config_file.clone().filter(|_| directories::is_nested(record));
    own_directory(&record.old).map(|it| it.join(START_CONF)).into_iter().chain(hidden)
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

fn hidden(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".pgfo");
    name.into()
}

/// U8: hides the old instance from Debian's tools if its directories contain the new version's. `pg_dropcluster` and the purge of the
/// package would otherwise delete both.
pub(super) fn hide_old(record: &Record) -> anyhow::Result<()> {
    let Some(file) = record.old.config_file.as_deref().filter(|_| directories::is_nested(record)) else {
        return Ok(());
    };
    rename(file, &hidden(file))
}

pub(super) fn reveal_old(record: &Record) -> anyhow::Result<()> {
    record.old.config_file.iter().try_for_each(|file| rename(&hidden(file), file))
}

pub(super) fn has_old(record: &Record) -> bool {
    let file = main_file(&record.old);
    file.exists() || hidden(&file).exists()
}

/// Renames a file durably, if it exists.
fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    let flush = |()| to.parent().map_or(Ok(()), |directory| fs::File::open(directory)?.sync_all());
    if_there(fs::rename(from, to).and_then(flush))
        .map(drop)
        .with_context(|| format!("could not rename {}", from.display()))
}
