//! Reads and writes a standby's settings in `postgresql.auto.conf`: its upstream server, and what it may restore from the
//! archive in the meantime.

use super::error::{RejoinError, at};
use crate::format::files::AUTO_CONF;
use crate::format::values::escaped;
use crate::guard::{setting, unquoted};
use pgfo_system::os::if_there;
use pgfo_system::raw_text;
use std::path::Path;

/// Returns the last value of a setting in the file.
pub(super) fn get(data_dir: &Path, name: &str) -> Result<Option<String>, RejoinError> {
    let text = read(data_dir)?;
    let mut values = text.lines().map(|line| setting(line.as_bytes())).filter(|(key, _)| is(key, name));
    Ok(values.next_back().and_then(|(_, value)| unquoted(value)))
}

/// Writes settings, replacing all existing lines for them. A value of `None` removes the setting.
pub fn set(data_dir: &Path, settings: &[(&str, Option<&str>)]) -> Result<(), RejoinError> {
    let before = read(data_dir)?;
    let others = before.lines().filter(|line| {
        let (key, _) = setting(line.as_bytes());
        !settings.iter().any(|(name, _)| is(key, name))
    });
    let mut text: String = others.flat_map(|line| [line, "\n"]).collect();
    for (name, value) in settings {
        if let Some(value) = value {
            let value = escaped(value);
            text.push_str(&format!("{name} = '{value}'\n"));
        }
    }
    let path = data_dir.join(AUTO_CONF);
    super::copy::write(&path, &raw_text::encode(&text)).map_err(at("could not write", &path))
}

fn is(key: &[u8], name: &str) -> bool {
    key.eq_ignore_ascii_case(name.as_bytes())
}

fn read(data_dir: &Path) -> Result<String, RejoinError> {
    let path = data_dir.join(AUTO_CONF);
    let text = if_there(pgfo_system::limited::read(&path)).map_err(at("could not read", &path))?;
    Ok(raw_text::decode(&text.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_takes_the_place_of_all_its_lines() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(get(dir.path(), "port").unwrap(), None);
        let before = "# by hand\nPrimary_Conninfo='host=a'\nport = '1'\nprimary_conninfo = 'host=b'";
        std::fs::write(dir.path().join(AUTO_CONF), before).unwrap();
        assert_eq!(get(dir.path(), "primary_conninfo").unwrap().as_deref(), Some("host=b"));
        let value = r"host=c password='it\'s'";
        set(dir.path(), &[("primary_conninfo", Some(value)), ("restore_command", None)]).unwrap();
        assert_eq!(get(dir.path(), "primary_conninfo").unwrap().as_deref(), Some(value));
        let after = std::fs::read_to_string(dir.path().join(AUTO_CONF)).unwrap();
        assert!(after.starts_with("# by hand\nport = '1'\nprimary_conninfo = 'host=c"), "{after}");
    }
}
