//! Upgrades a standby without copying its tables. The primary's bundle lists each file of its new data directory, either as a link to
//! an old file or with its content. A standby at the same checkpoint (U2) links its own old files accordingly.

use super::directories::{self, entries};
use super::proofs::Linkable;
use super::removal;
use super::this::Member;
use crate::client::call::call;
use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bincode::Options as _;
use pgfo_api::upgrade::{Places, ReadBundle, Record};
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Cursor, Read};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

const COMPRESSION_LEVEL: i32 = 1;
const ENTRY_BYTES_MAX: u64 = 16 << 10;
const PART_WITHIN: Duration = Duration::from_secs(30);

/// The paths are relative to the data directories, and lead through the links for `pg_wal` and the tablespaces.
#[derive(Serialize, Deserialize)]
enum Entry {
    Directory(PathBuf),
    /// A standby may lack an optional file.
    Link {
        new: PathBuf,
        old: PathBuf,
        is_optional: bool,
    },
    /// The content follows the entry.
    File {
        path: PathBuf,
        bytes: u64,
    },
    End,
}

fn format() -> impl bincode::Options {
    bincode::DefaultOptions::new().with_limit(ENTRY_BYTES_MAX)
}

/// Visits everything below `directory`, each directory before its entries. In a tablespace, it visits only the version `major`.
pub(super) fn walk(
    (data_dir, major): (&Path, u32),
    directory: &Path,
    visit: &mut impl FnMut(PathBuf, Metadata) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let is_tablespace = directory.parent() == Some(Path::new("pg_tblspc"));
    for entry in entries(&data_dir.join(directory))? {
        let name = entry.file_name().unwrap_or_default();
        if is_tablespace && !name.to_string_lossy().starts_with(&format!("PG_{major}_")) {
            continue;
        }
        let (path, meta) = (directory.join(name), fs::metadata(&entry)?);
        // The primary's logical slots are its own.
        let descends = meta.is_dir() && path != Path::new("pg_replslot");
        visit(path.clone(), meta)?;
        if descends {
            walk((data_dir, major), &path, visit)?;
        }
    }
    Ok(())
}

/// Writes the bundle of the primary, on which `pg_upgrade` has just run.
pub(super) fn write(Record { old, new, .. }: &Record, file: &Path) -> anyhow::Result<()> {
    let mut linked = HashMap::new();
    for directory in ["base", "pg_tblspc"] {
        walk((&old.data, old.major), Path::new(directory), &mut |path, meta| {
            linked.extend((meta.is_file() && meta.nlink() > 1).then(|| ((meta.dev(), meta.ino()), path)));
            Ok(())
        })?;
    }
    let mut out = zstd::Encoder::new(BufWriter::new(File::create(file)?), COMPRESSION_LEVEL)?;
    out.include_checksum(true)?;
    walk((&new.data, new.major), Path::new(""), &mut |path, meta| {
        let source = new.data.join(&path);
        if meta.is_dir() {
            return Ok(format().serialize_into(&mut out, &Entry::Directory(path))?);
        }
        if let Some(old) = linked.get(&(meta.dev(), meta.ino())) {
            // A standby has no data of an unlogged relation, and its own maps of free space and of visibility.
            let name = source.file_name().unwrap_or_default().to_string_lossy();
            let relation = name.split(['_', '.']).next().unwrap_or_default();
            let is_unlogged = source.with_file_name(format!("{relation}_init")).exists();
            let is_optional = is_unlogged || name.contains('_') || meta.len() == 0 && name.contains('.');
            return Ok(format()
                .serialize_into(&mut out, &Entry::Link { new: path, old: old.clone(), is_optional })?);
        }
        format().serialize_into(&mut out, &Entry::File { path, bytes: meta.len() })?;
        ensure!(
            io::copy(&mut File::open(&source)?, &mut out)? == meta.len(),
            "{} has changed",
            source.display()
        );
        Ok(())
    })?;
    format().serialize_into(&mut out, &Entry::End)?;
    out.finish()?.into_inner()?;
    Ok(())
}

/// Reads the primary's bundle through the daemons.
struct Download<'a> {
    member: &'a Member,
    primary: &'a str,
    offset: u64,
    part: Cursor<Vec<u8>>,
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.position() == self.part.get_ref().len() as u64 {
            let reply =
                call(&self.member.config, self.primary, &ReadBundle { offset: self.offset }, PART_WITHIN);
            let reply = reply.map_err(|refusal| io::Error::other(refusal.why))?.map_err(io::Error::other)?;
            self.part = Cursor::new(STANDARD.decode(reply).map_err(io::Error::other)?);
            self.offset += self.part.get_ref().len() as u64;
        }
        self.part.read(buffer)
    }
}

/// Builds the new data directory of a standby.
pub(super) fn receive(member: &Member, record: &Record, old: &Linkable<'_>) -> anyhow::Result<()> {
    removal::create_new(record)?;
    let download = Download { member, primary: &record.plan.primary, offset: 0, part: Cursor::default() };
    unpack(old.places(), &record.new, download).context("could not build its new data directory")
}

fn unpack(old: &Places, new: &Places, packed: impl Read) -> anyhow::Result<()> {
    let mut bundle = zstd::Decoder::new(packed)?.single_frame();
    let inside = |directory: &Path, path: &Path| {
        ensure!(
            path.components().all(|it| matches!(it, Component::Normal(_))),
            "the bundle has a path outside the data directory"
        );
        Ok(directory.join(path))
    };
    let mode = directories::mode(old)?;
    loop {
        match format().deserialize_from(&mut bundle)? {
            // The decoder verifies the checksum at the end of its input.
            Entry::End => return Ok(io::copy(&mut bundle, &mut io::sink()).map(drop)?),
            // This member's tablespaces may be in other places than the primary's.
            Entry::Directory(path)
                if path.starts_with("pg_tblspc") && inside(&old.data, &path)?.is_symlink() =>
            {
                symlink(fs::read_link(old.data.join(&path))?, new.data.join(&path))?;
            }
            Entry::Directory(path) => directories::create(&inside(&new.data, &path)?, mode)?,
            Entry::Link { new: to, old: from, is_optional } => {
                if if_there(fs::hard_link(inside(&old.data, &from)?, inside(&new.data, &to)?))?.is_none()
                    && !is_optional
                {
                    bail!("it lacks {}", from.display());
                }
            }
            Entry::File { path, bytes } => {
                // An existing file could be a link to the old data.
                let mut file = File::create_new(inside(&new.data, &path)?)?;
                file.set_permissions(fs::Permissions::from_mode(mode & 0o666))?;
                ensure!(
                    io::copy(&mut (&mut bundle).take(bytes), &mut file)? == bytes,
                    "the bundle is incomplete"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    #[test]
    fn a_damaged_bundle_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let places = |name: &str| {
            fs::create_dir(dir.path().join(name)).unwrap();
            Places { data: dir.path().join(name), ..Places::default() }
        };
        let recorded = serde_json::from_str(include_str!("../../../../tests/golden/upgrade.json")).unwrap();
        let (record, file) =
            (Record { old: places("old"), new: places("new"), ..recorded }, dir.path().join("bundle"));
        // Only the checksum covers content that cannot be compressed.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let content: Vec<u8> = (0..1024).flat_map(|it| hasher.hash_one(it).to_le_bytes()).collect();
        fs::write(record.new.data.join("catalog"), &content).unwrap();
        write(&record, &file).unwrap();
        let mut packed = fs::read(file).unwrap();
        unpack(&record.old, &places("intact"), &packed[..]).unwrap();
        assert_eq!(fs::read(dir.path().join("intact/catalog")).unwrap(), content);
        packed[4000] ^= 1;
        unpack(&record.old, &places("damaged"), &packed[..]).unwrap_err();
    }
}
