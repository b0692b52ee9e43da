//! Places pgfo's own settings in `postgresql.conf`. They stand before the first include, so that the operator's included files
//! override them. A later line of the same file that would override them is commented out until they are removed.

use super::conf_file::{self, Assignment};
use super::files;
use super::marked::{self, BlockPosition};
use anyhow::bail;
use std::path::Path;

/// The prefix of an operator's line that pgfo's block replaces.
const REPLACED: &[u8] = b"#pgfo# ";

fn name_of(line: &[u8]) -> Option<String> {
    conf_file::parse(line).map(|(name, _)| name)
}

/// Returns the text with each line replaced. `edit` gets the line number, counted from 1.
fn edited(text: &[u8], edit: impl Fn(usize, &[u8]) -> Vec<u8>) -> Vec<u8> {
    conf_file::lines(text).enumerate().flat_map(|(index, line)| edit(index + 1, line)).collect()
}

/// Comments out the lines within `range` that set one of the settings of `block`.
fn without_rivals(text: &[u8], block: &[String], range: &std::ops::Range<usize>) -> Vec<u8> {
    let names: Vec<String> = block.iter().filter_map(|line| name_of(line.as_bytes())).collect();
    edited(text, |number, line| {
        match range.contains(&number) && name_of(line).is_some_and(|n| names.contains(&n)) {
            true => [REPLACED, line].concat(),
            false => line.to_vec(),
        }
    })
}

/// Adds lines to pgfo's block, or replaces those for the same settings.
pub fn add(file: &Path, new: &[String]) -> anyhow::Result<()> {
    files::change(file, |text| {
        let mut lines = marked::lines(text);
        lines.retain(|old| new.iter().all(|new| name_of(new.as_bytes()) != name_of(old.as_bytes())));
        lines.extend_from_slice(new);
        let text = marked::renewed(text, &lines, BlockPosition::BeforeIncludes);
        without_rivals(&text, new, &(marked::line_numbers(&text).end..usize::MAX))
    })
}

/// Deletes the lines of a file that set one of these settings.
pub fn delete(file: &Path, names: &[&str]) -> anyhow::Result<()> {
    let is_kept = |line: &&[u8]| name_of(line).is_none_or(|name| !names.contains(&&*name));
    files::change(file, |text| conf_file::lines(text).filter(is_kept).collect::<Vec<_>>().concat())
}

/// Removes the settings for which `keeps` does not hold, and restores the operator's lines for them.
pub fn remove(file: &Path, keeps: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let is_kept = |line: &[u8]| name_of(line).is_some_and(|name| keeps(&name));
    files::change(file, |text| {
        let mut lines = marked::lines(text);
        lines.retain(|line| is_kept(line.as_bytes()));
        let text = marked::renewed(text, &lines, BlockPosition::BeforeIncludes);
        edited(&text, |_, line| {
            line.strip_prefix(REPLACED).filter(|old| !is_kept(old)).unwrap_or(line).to_vec()
        })
    })
}

/// Returns the line of an included file that sets `name` last.
pub fn included<'a>(all: &'a [Assignment], main: &Path, name: &str) -> Option<&'a Assignment> {
    all.iter().rfind(|line| line.name == name && line.file != main)
}

/// Moves a block that release 0.2.0 appended after the includes, and returns whether there was one. `host` is the address at
/// which the other members reach this instance.
///
/// # Errors
/// The block stays if it overrides an included value with which the member could not work.
pub fn move_before_includes(file: &Path, host: &str) -> anyhow::Result<bool> {
    let text = conf_file::read_if_there(file)?.unwrap_or_default();
    let (block, old) = (marked::lines(&text), marked::line_numbers(&text));
    let include = conf_file::first_include(&text).map(|at| conf_file::lines(&text[..at]).count() + 1);
    let Some(include) = include.filter(|include| !block.is_empty() && *include < old.start) else {
        return Ok(false);
    };
    let all = conf_file::assignments(file)?;
    for (name, own) in block.iter().filter_map(|line| conf_file::parse(line.as_bytes())) {
        let Some(Assignment { file, line, value, .. }) = included(&all, file, &name) else { continue };
        let is_harmful = match name.as_str() {
            "listen_addresses" => !listens_on(value, host),
            "wal_level" => value.eq_ignore_ascii_case("minimal"),
            "hot_standby" | "allow_alter_system" => !["on", "true", "yes", "1"].contains(&value.as_str()),
            "max_slot_wal_keep_size" => false,
            _ => name.starts_with("max_") && value.parse::<u64>().ok() < own.parse().ok(),
        };
        if is_harmful {
            bail!(
                "{}, line {line}, sets {name} to {value:?}, but this member needs {own:?}: change or remove that line, and \
                 restart pgfo",
                file.display()
            );
        }
    }
    files::change(file, |text| {
        let text = without_rivals(text, &block, &(include..old.start));
        let others = marked::renewed(&text, &[], BlockPosition::BeforeIncludes);
        marked::renewed(&others, &block, BlockPosition::BeforeIncludes)
    })?;
    Ok(true)
}

/// Returns whether a value of `listen_addresses` covers the host.
pub fn listens_on(addresses: &str, host: &str) -> bool {
    addresses.split(',').any(|address| ["*", "0.0.0.0", "::", host].contains(&address.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPERATORS: &str = "port = 1\r\ninclude_dir = 'conf.d'\nwal_log_hints = off\n";

    fn effective(file: &Path, name: &str) -> String {
        conf_file::assignments(file).unwrap().into_iter().rfind(|line| line.name == name).unwrap().value
    }

    #[test]
    fn included_files_override_the_block_also_after_an_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let (main, site) = (dir.path().join("postgresql.conf"), dir.path().join("conf.d/site.conf"));
        std::fs::create_dir(dir.path().join("conf.d")).unwrap();
        let block =
            ["listen_addresses = '*'", "wal_log_hints = on", "wal_keep_size = '1GB'"].map(str::to_owned);
        let appended = marked::renewed(b"", &block, BlockPosition::Top);
        let of_release_0_2 = [OPERATORS.as_bytes(), &appended].concat();

        std::fs::write(&main, &of_release_0_2).unwrap();
        std::fs::write(&site, "listen_addresses = localhost").unwrap();
        let why = move_before_includes(&main, "10.0.0.1").unwrap_err().to_string();
        assert!(why.contains("site.conf, line 1") && effective(&main, "listen_addresses") == "*", "{why}");

        std::fs::write(&site, "wal_keep_size = 5GB\nlisten_addresses = '10.0.0.1'").unwrap();
        assert!(move_before_includes(&main, "10.0.0.1").unwrap());
        assert!(!move_before_includes(&main, "10.0.0.1").unwrap());
        let moved = std::fs::read(&main).unwrap();
        assert_eq!([effective(&main, "wal_keep_size"), effective(&main, "wal_log_hints")], ["5GB", "on"]);
        remove(&main, |_| false).unwrap();
        assert_eq!(std::fs::read_to_string(&main).unwrap(), OPERATORS);
        add(&main, &block).unwrap();
        assert_eq!(std::fs::read(&main).unwrap(), moved);
    }
}
