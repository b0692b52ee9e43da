//! The settings that the command line gives to the members of a benchmark's clusters.

use crate::testbed::Cluster;
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings with which a former primary comes back without an operator, whatever it wrote last.
pub(super) const AUTOMATIC_REJOIN: &str = "rejoin.mode=rebuild rejoin.loss_max=1TB rejoin.loss_span_max=1h";

/// The values of `replication.mode`.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Replication {
    Asynchronous,
    Quorum,
}

impl Replication {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Asynchronous => "asynchronous",
            Self::Quorum => "quorum",
        }
    }
}

/// The values of `timing.preset`.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    Default,
    Fast,
    Tolerant,
}

/// The settings of the members of one cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    /// Settings in the form `SECTION.KEY=VALUE`, separated by spaces.
    pub(super) with: String,
    pub(super) timing: Option<Timing>,
}

impl Members {
    /// Returns sections for the configuration files. The command line overrides `defaults`, which has the form of `with`.
    pub(super) fn toml(&self, defaults: &str, replication: Replication) -> String {
        let timing = match self.timing {
            None | Some(Timing::Default) => "",
            Some(Timing::Fast) => "timing.preset=fast",
            Some(Timing::Tolerant) => "timing.preset=tolerant",
        };
        let mode = format!("replication.mode={}", replication.name());
        let all = [defaults, &mode, &self.with, timing];
        let mut sections: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
        for (section, key, value) in all.into_iter().flat_map(str::split_whitespace).filter_map(parts) {
            sections.entry(section).or_default().insert(key, value);
        }
        let line = |(key, value): (&str, &str)| match value.parse::<u32>().is_ok()
            || value.parse::<bool>().is_ok()
        {
            true => format!("{key} = {value}\n"),
            false => format!("{key} = {value:?}\n"),
        };
        let section = |(name, keys): (&str, BTreeMap<&str, &str>)| {
            format!("[{name}]\n{}", keys.into_iter().map(line).collect::<String>())
        };
        sections.into_iter().map(section).collect()
    }
}

fn parts(setting: &str) -> Option<(&str, &str, &str)> {
    let (path, value) = setting.split_once('=')?;
    path.split_once('.').map(|(section, key)| (section, key, value))
}

/// Checks the form of the value of `--with`.
pub(super) fn read_settings(text: &str) -> Result<String, String> {
    match text.split_whitespace().find(|setting| parts(setting).is_none()) {
        Some(setting) => Err(format!("{setting:?} is not in the form SECTION.KEY=VALUE")),
        None => Ok(text.to_owned()),
    }
}

/// Returns the lease duration that results from the members' settings.
pub(super) fn lease_of(cluster: &Cluster) -> anyhow::Result<Duration> {
    Ok(Duration::from_nanos(pgfo_cli::load(&cluster.nodes()[0].config_file())?.lease.duration.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_section_and_each_key_is_written_once() {
        let with = read_settings("replication.standbys=2 rejoin.mode=manual").unwrap();
        assert_eq!(
            Members { with, timing: Some(Timing::Fast) }.toml("rejoin.mode=rewind", Replication::Quorum),
            "[rejoin]\nmode = \"manual\"\n[replication]\nmode = \"quorum\"\nstandbys = 2\n[timing]\npreset = \"fast\"\n"
        );
        assert_eq!(
            Members::default().toml("", Replication::Asynchronous),
            "[replication]\nmode = \"asynchronous\"\n"
        );
        assert!(read_settings("lease=4s").is_err());
    }
}
