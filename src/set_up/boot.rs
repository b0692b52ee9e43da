//! Determines which services systemd starts at boot, and makes PostgreSQL's unit one of them.

use super::service::Service;
use super::starters;
use super::{files, systemd};
use pgfo_postgres::format::files::DEBIAN_CLUSTERS;
use pgfo_system::limited;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Returns those of the loaded services that a target pulls in, directly or through other services.
pub fn started(services: &[Service]) -> BTreeSet<String> {
    // A link below /run ends with this boot, unless Debian's generator creates it again.
    let lasts = |service: &&Service| match start_mode(&service.name) {
        Some(mode) => mode == "auto" || mode == "manual" && service.property("UnitFileState") == "enabled",
        None => service.property("UnitFileState") != "enabled-runtime",
    };
    let (services, mut started): (Vec<_>, _) = (services.iter().filter(lasts).collect(), BTreeSet::new());
    loop {
        let is_pulled = |service: &&&Service| {
            let mut by = ["WantedBy", "RequiredBy"]
                .into_iter()
                .flat_map(|key| service.property(key).split_whitespace());
            by.any(|unit| unit.ends_with(".target") || started.contains(unit))
        };
        let pulled: BTreeSet<String> = services.iter().filter(is_pulled).map(|it| it.name.clone()).collect();
        if pulled == started {
            return started;
        }
        started = pulled;
    }
}

pub fn is_started(unit: &str) -> anyhow::Result<bool> {
    Ok(started(&starters::candidates(&[unit.to_owned()])?).contains(unit))
}

/// Returns the `start.conf` of one of Debian's instance units.
pub fn start_conf(unit: &str) -> Option<PathBuf> {
    let (version, cluster) = unit.strip_prefix("postgresql@")?.strip_suffix(".service")?.split_once('-')?;
    Some(Path::new(DEBIAN_CLUSTERS).join(version).join(cluster).join("start.conf"))
}

/// Returns the word in that file. Debian's tools assume `auto` without one.
pub fn start_mode(unit: &str) -> Option<String> {
    let text = limited::read_to_string(start_conf(unit)?).unwrap_or_default();
    let mut words = text.lines().filter_map(|line| line.split('#').next()?.split_whitespace().next());
    Some(words.next().unwrap_or("auto").to_owned())
}

/// Replaces that word, and keeps the comments. Other units have no such file.
pub fn set_start_mode(unit: &str, mode: &str) -> anyhow::Result<()> {
    let Some(file) = start_conf(unit).filter(|_| start_mode(unit).as_deref() != Some(mode)) else {
        return Ok(());
    };
    files::change(&file, |text| {
        let text = String::from_utf8_lossy(text);
        text.lines()
            .filter(|line| line.starts_with('#'))
            .chain([mode, ""])
            .collect::<Vec<_>>()
            .join("\n")
            .into_bytes()
    })?;
    systemd::run(&["daemon-reload"]).map(drop)
}

/// Makes a unit start at boot.
pub fn enable(unit: &str) -> anyhow::Result<()> {
    set_start_mode(unit, "auto")?;
    if !is_started(unit)? {
        systemd::run(&["enable", "--", unit])?;
        // The unit may lack the section [Install].
        if systemd::property(unit, "UnitFileState")? == "static" {
            systemd::run(&["add-wants", "multi-user.target", unit])?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_service_starts_at_boot_only_if_a_target_leads_to_it() {
        let shown = [
            ("a", "WantedBy=b.service"),
            ("b", "RequiredBy=multi-user.target"),
            ("c", "WantedBy=d.service"),
            ("d", "WantedBy=c.service"),
            ("e", "WantedBy=multi-user.target\nUnitFileState=enabled-runtime"),
        ];
        let shown =
            shown.map(|(name, more)| format!("Id={name}.service\nLoadState=loaded\n{more}")).join("\n\n");
        assert_eq!(
            Vec::from_iter(super::started(&crate::service::parse(&shown))),
            ["a.service", "b.service"]
        );
    }
}
