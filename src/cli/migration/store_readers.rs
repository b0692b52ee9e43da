//! Finds the programs on this host that read the cluster's keys in Patroni's store. Those keys expire after the migration. A program whose
//! configuration cannot be read counts as such a reader.

use anyhow::Context as _;
use pgfo_config::import::{Patroni, top_level_scalars};
use pgfo_set_up::manager_files::{self, ManagerFile};
use pgfo_set_up::managers::Manager;
use pgfo_set_up::migration::Migration;
use pgfo_system::proc;
use pgfo_system::program::{Limit, Run as _};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// A vip-manager that follows the cluster's leader key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VipManager {
    pub(super) pid: i32,
    pub(super) ip: Option<IpAddr>,
    /// Whether it moves the address through a provider's API, which pgfo cannot do.
    uses_provider: bool,
}

/// The options of a process, by their names in its configuration file.
struct Options(BTreeMap<String, String>);

impl Options {
    /// A flag takes precedence over a variable, whose name has `prefix`.
    fn new(arguments: &[String], variables: impl Iterator<Item = (String, String)>, prefix: &str) -> Self {
        let named =
            |(name, value): (String, String)| Some((name.strip_prefix(prefix)?.to_lowercase(), value));
        let mut options: Vec<_> = variables.filter_map(named).collect();
        for (at, word) in arguments.iter().enumerate().filter(|(_, word)| word.starts_with('-')) {
            let next = arguments.get(at + 1).map_or("", String::as_str);
            let (name, value) = word.split_once('=').unwrap_or((word, next));
            options.push((name.trim_start_matches('-').to_owned(), value.to_owned()));
        }
        Self(BTreeMap::new()).or(options)
    }

    fn of_process(pid: i32, prefix: &str) -> Self {
        // A process that has exited has no options.
        let variables = proc::environment(pid).unwrap_or_default();
        Self::new(&proc::arguments(pid).unwrap_or_default(), variables.into_iter(), prefix)
    }

    /// Adds options of a lower precedence.
    fn or(self, others: impl IntoIterator<Item = (String, String)>) -> Self {
        let others = others.into_iter().filter(|(_, value)| !value.is_empty());
        Self(others.map(|(name, value)| (name.replace('_', "-"), value)).chain(self.0).collect())
    }

    /// Returns the value of an option, which has had several names.
    fn get(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.0.get(*name)).map(String::as_str)
    }
}

impl VipManager {
    /// Returns `None` if it serves another cluster, or asks the REST API, which pgfo continues to serve.
    fn of(pid: i32, options: &Options, scope: Option<&str>) -> Option<Self> {
        let key = options.get(&["trigger-key", "key"]).zip(scope);
        let is_ours = key.is_none_or(|(key, scope)| key.ends_with(&format!("/{scope}/leader")));
        (is_ours && options.get(&["dcs-type", "type", "endpoint-type"]) != Some("patroni")).then(|| Self {
            pid,
            ip: options.get(&["ip"]).and_then(|ip| ip.parse().ok()),
            uses_provider: options
                .get(&["manager-type", "hostingtype", "hosting-type"])
                .is_some_and(|it| it != "basic"),
        })
    }

    fn problem(&self, vip: Option<IpAddr>) -> Option<String> {
        let address = self.ip.map_or_else(|| "its address".to_owned(), |ip| ip.to_string());
        let remedy = match vip {
            _ if self.uses_provider => "pgfo cannot call the provider's API, so",
            None => "pass that address to `pgfo init` with --vip, so that pgfo replaces vip-manager, or",
            Some(vip) if self.ip.is_some_and(|ip| ip != vip) => "pgfo holds only one address, so",
            Some(_) => return None,
        };
        Some(format!(
            "vip-manager would remove {address} when Patroni's leader key expires: {remedy} give it `dcs-type: patroni` and the local REST \
             API as its endpoint, which needs version 2.8"
        ))
    }
}

fn processes(record: &Migration, program: &str) -> anyhow::Result<Vec<i32>> {
    if record.former.manager != Manager::Patroni {
        return Ok(Vec::new());
    }
    let all = proc::processes().context("could not list the processes")?;
    Ok(all.iter().filter(|stat| stat.comm == program).map(|stat| stat.pid).collect())
}

/// The operator may have deleted the file since the migration began.
fn patroni(record: &Migration) -> Option<Patroni> {
    match ManagerFile::read(&record.former.file, &record.variables) {
        Ok(ManagerFile::Patroni(patroni)) => Some(patroni),
        _ => None,
    }
}

/// Resolves a path from the working directory of a process.
fn path_of(pid: i32, path: &str) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/cwd")).join(path)
}

pub(super) fn vip_managers(record: &Migration) -> anyhow::Result<Vec<VipManager>> {
    let patroni = patroni(record);
    let read = |pid| {
        let options = Options::of_process(pid, "VIP_");
        let file = options.get(&["config"]).and_then(|file| manager_files::read(&path_of(pid, file)).ok());
        let options = options.or(file.and_then(|text| top_level_scalars(&text)).unwrap_or_default());
        VipManager::of(pid, &options, patroni.as_ref().map(|it| it.store_path().1))
    };
    Ok(processes(record, "vip-manager")?.into_iter().filter_map(read).collect())
}

/// Returns the options and the configuration files of a confd as one text.
fn confd_settings(pid: i32) -> Option<String> {
    let options = Options::of_process(pid, "CONFD_");
    let main = path_of(pid, options.get(&["config-file"]).unwrap_or("/etc/confd/confd.toml"));
    let directory = path_of(pid, options.get(&["confdir"]).unwrap_or("/etc/confd")).join("conf.d");
    let resources = manager_files::files_in(&directory, &["toml"]).ok().filter(|files| !files.is_empty())?;
    let files =
        resources.iter().map(PathBuf::as_path).chain(Some(main.as_path()).filter(|it| Path::exists(it)));
    let texts: Vec<String> = files.map(manager_files::read).collect::<Result<_, _>>().ok()?;
    Some(options.0.into_values().chain(texts).collect::<Vec<_>>().join("\n"))
}

/// Returns whether settings name a path that contains the cluster's keys, or that lies among them.
fn names_keys(settings: &str, (namespace, scope): (&str, &str)) -> bool {
    let mut words = settings.split(|c: char| c.is_whitespace() || "\"'=,[]".contains(c));
    words.any(|word| word.trim_matches('/') == namespace || word.split('/').any(|part| part == scope))
}

/// Returns why the clients would be cut off when Patroni's keys expire. `vip` is the virtual address that pgfo is to hold.
pub(super) fn problems(record: &Migration, vip: Option<IpAddr>) -> anyhow::Result<Vec<String>> {
    let patroni = patroni(record);
    let reads_keys = |pid: &i32| {
        confd_settings(*pid).zip(patroni.as_ref()).is_none_or(|(text, it)| names_keys(&text, it.store_path()))
    };
    let is_consul = patroni.as_ref().is_none_or(|it| it.has_section("consul"));
    let templates = [
        ("confd", processes(record, "confd")?.iter().any(reads_keys)),
        ("consul-template", is_consul && !processes(record, "consul-template")?.is_empty()),
    ];
    let templates = templates.into_iter().filter(|(_, is_reader)| *is_reader).map(|(program, _)| {
        format!(
            "{program} would drop each member from the files that it writes when Patroni's keys expire: stop and disable it on every \
             host first; its last haproxy.cfg keeps working, and `pgfo haproxy` prints a new one"
        )
    });
    Ok(vip_managers(record)?.iter().filter_map(|it| it.problem(vip)).chain(templates).collect())
}

/// Removes the address that vip-manager leaves behind. pgfo then adds it at once, with the lifetime of the lease.
pub(super) fn release_address(ip: IpAddr) -> anyhow::Result<()> {
    let arguments = ["address", "flush", "to", &ip.to_string(), "permanent"];
    let status = std::process::Command::new("ip")
        .args(arguments)
        .run_attached(Limit::BRIEF)
        .context("could not run `ip`")?;
    anyhow::ensure!(status.success(), "`ip {}` failed: run this command again", arguments.join(" "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_vip_manager_that_pgfo_cannot_replace_is_a_problem() {
        let file = "ip: 10.0.0.100\ntrigger-key: /service/main/leader\n";
        for (flags, variable, expected) in [
            ("", ("", ""), None),
            ("--ip 10.0.0.101", ("VIP_IP", "10.0.0.100"), Some("only one address")),
            ("", ("VIP_HOSTINGTYPE", "hetzner"), Some("provider's API")),
            ("--manager-type=hetzner", ("VIP_DCS_TYPE", "patroni"), None),
            ("--ip=10.0.0.101 --trigger-key=/service/other/leader", ("", ""), None),
        ] {
            let flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
            let variables = [(variable.0.to_owned(), variable.1.to_owned())].into_iter();
            let options = Options::new(&flags, variables, "VIP_").or(top_level_scalars(file).unwrap());
            let problem = VipManager::of(1, &options, Some("main"))
                .and_then(|it| it.problem("10.0.0.100".parse().ok()));
            assert_eq!(problem.is_some(), expected.is_some(), "{flags:?}");
            assert!(problem.unwrap_or_default().contains(expected.unwrap_or_default()), "{flags:?}");
        }
    }

    #[test]
    fn a_confd_with_other_keys_is_no_reader() {
        for (settings, is_reader) in [
            ("prefix = \"/service/main\"\nkeys = [\"/members/\"]", true),
            ("keys = ['/service/']", true),
            ("keys = [\"/service/other/members\", \"/nginx/domain\"]", false),
        ] {
            assert_eq!(names_keys(settings, ("service", "main")), is_reader, "{settings}");
        }
    }
}
