//! Selects the member that a command concerns on a host with several. The option `--cluster NAME` stands for `--config` with the file of
//! this host's member in that cluster, and `--on MEMBER` refuses on any other host.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use pgfo_config::{Config, Placement};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_set_up::neighbors::{self, HostMember};
use pgfo_set_up::systemd;
use pgfo_system::advice;
use std::ffi::OsString;
use std::path::PathBuf;

const ID: &str = "cluster_config";
const HOSTS_ID: &str = "on_members";

pub(super) fn read_cluster(text: &str) -> Result<String, String> {
    pgfo_config::is_name(text)
        .then(|| text.to_owned())
        .ok_or_else(|| "this is not the name of a cluster".to_owned())
}

fn host_members() -> Result<Vec<HostMember>, String> {
    neighbors::all().map_err(|why| format!("{why:#}"))
}

fn labels<'a>(members: impl IntoIterator<Item = &'a HostMember>) -> String {
    members.into_iter().map(HostMember::label).collect::<Vec<_>>().join(", ")
}

/// Returns this host's member of the named cluster. The command reports a first member whose file is missing or cannot be loaded.
fn named(cluster: &str) -> Result<Placement, String> {
    let members = host_members()?;
    let found = members.iter().find(|it| it.cluster() == Some(cluster));
    match found.or(members.iter().find(|it| it.cluster().is_none())) {
        Some(member) => Ok(member.placement.clone()),
        None if members.is_empty() => Ok(Placement::First),
        None => Err(format!(
            "this host has no member of the cluster {cluster}: its clusters are {}",
            labels(&members)
        )),
    }
}

/// Refuses a change without the cluster's name on a host where it could concern the wrong data.
pub(super) fn require_obvious() -> Result<(), String> {
    let members = host_members()?;
    if members.iter().all(|it| it.placement == Placement::First) {
        return Ok(());
    }
    Err(format!("specify the cluster with --cluster NAME: this host's clusters are {}", labels(&members)))
}

/// Returns the member that a command with its own option `--cluster` changes.
pub(super) fn to_change(cluster: Option<&str>) -> Result<Placement, String> {
    cluster.map_or_else(|| require_obvious().map(|()| Placement::First), named)
}

/// Makes all advice name the cluster of a member that is being set up, if it shares this host.
pub(super) fn name_if_shared(placement: &Placement, cluster: &str) {
    if *placement != Placement::First || Placement::has_further() {
        advice::name_cluster(cluster);
    }
}

/// Selects one member of this host, or all.
#[derive(clap::Args, Debug)]
pub(super) struct Clusters {
    /// Applies to every cluster of this host. Nothing is changed unless all of them pass their checks.
    #[arg(long, global = true, conflicts_with = "config")]
    pub(super) all_clusters: bool,
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, global = true, value_name = "FILE", default_value_os_t = super::default_config())]
    config: PathBuf,
}

impl Clusters {
    pub(super) fn load(&self) -> Result<Vec<Config>, Refusal> {
        if !self.all_clusters {
            return Ok(vec![super::load(&self.config).map_err(|why| format!("{why:#}"))?]);
        }
        let members = host_members()?;
        if members.is_empty() {
            return Err(Refusal {
                exit: Exit::Unreachable,
                why: "this host is not a member of any cluster".to_owned(),
            });
        }
        members.into_iter().map(|member| member.config.map_err(Refusal::refused)).collect()
    }
}

/// Returns a note about the other clusters, if this host has any.
pub(super) fn note_on_others(shown: &Placement) -> Option<String> {
    // The note is an addition to a command's result, and `pgfo status --all-clusters` reports the error.
    let members = host_members().ok()?;
    let others = labels(members.iter().filter(|it| it.placement != *shown));
    (!others.is_empty()).then(|| {
        format!("note: this host also has members of {others}: pass --cluster NAME to each command, and see `pgfo status --all-clusters`")
    })
}

/// Adds `--cluster` to every command that has `--config`, and `--on` to those that act on this host's member.
pub fn with_options(pgfo: Command) -> Command {
    with_cluster_option(pgfo).mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        let command = with_host_option(command, &[&name, "--option"]);
        command.mut_subcommands(|action| {
            let own = action.get_name().to_owned();
            if advice::is_local(&[&name]) { action } else { with_host_option(action, &[&name, &own]) }
        })
    })
}

fn with_host_option(command: Command, words: &[&str]) -> Command {
    let option = Arg::new(HOSTS_ID).long("on").value_name("MEMBERS").value_delimiter(',').global(true);
    let option = option.help(
        "Refuses unless this host has one of these members. pgfo adds it to the commands that it advises",
    );
    command.args(advice::is_local(words).then_some(option))
}

fn with_cluster_option(command: Command) -> Command {
    let find = |long| command.get_arguments().find(|it| it.get_long() == Some(long));
    let option = find("config").filter(|_| find("cluster").is_none()).map(|config| {
        let file = |name: &str| named(&read_cluster(name)?).map(|placement| placement.config());
        let option =
            Arg::new(ID).long("cluster").value_name("NAME").value_parser(file).global(config.is_global_set());
        option.help("Selects this host's member of the named cluster instead of a configuration file")
    });
    command.args(option).mut_subcommands(with_cluster_option)
}

/// Returns the matches of the program, of its command, and of that command's subcommand.
fn levels(matches: &ArgMatches) -> impl Iterator<Item = &ArgMatches> {
    std::iter::successors(Some(matches), |it| Some(it.subcommand()?.1))
}

/// Returns whether a command line changes the member of the default configuration file. A new command counts as such.
fn changes_default_member(matches: &ArgMatches) -> bool {
    let has = |id: &str| levels(matches).any(|it| it.ids().any(|known| known == id));
    let is_given = |id: &str| {
        levels(matches).any(|it| {
            it.ids().any(|known| known == id) && it.value_source(id) == Some(ValueSource::CommandLine)
        })
    };
    let words: Vec<&str> = levels(matches).filter_map(ArgMatches::subcommand_name).collect();
    let changes = match words[..] {
        ["status" | "check" | "events" | "explain" | "replay" | "incident" | "haproxy", ..]
        | ["member" | "location", "list"]
        | ["config", "diff"] => false,
        ["replication"] => ["mode", "standbys", "policy", "confirm"].into_iter().any(is_given),
        ["timing"] => is_given("preset"),
        ["set"] => is_given("settings") || is_given("reset"),
        ["schedule"] => false,
        ["switchover" | "maintenance" | "schedule", ..] => !is_given("all_clusters"),
        // The units of the first member may have been written without `--config`.
        ["daemon" | "http" | "vip"] => false,
        ["guard"] => is_given("install") || is_given("uninstall"),
        ["postgres"] => !systemd::runs_this_process(),
        ["upgrade"] => !is_given("order"),
        _ => true,
    };
    changes && has("config") && !is_given("config")
}

/// Parses this program's command line.
pub fn matches(mut command: Command) -> Result<ArgMatches, clap::Error> {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    let matches = command.try_get_matches_from_mut(&words)?;
    let Some(file) = levels(&matches).find_map(|it| it.try_get_one::<PathBuf>(ID).ok()?) else {
        if super::config_of_environment().is_none() && changes_default_member(&matches) {
            require_obvious().map_err(|why| {
                clap::Error::raw(clap::error::ErrorKind::MissingRequiredArgument, why + "\n")
            })?;
        }
        return Ok(matches);
    };
    let at = words
        .iter()
        .position(|word| word.as_encoded_bytes().starts_with(b"--cluster"))
        .unwrap_or(words.len());
    words.splice(at..at, ["--config".into(), file.into()]);
    command.try_get_matches_from(words)
}

/// Makes the advice of a command name its cluster on a host with several, and refuses a command that is meant for another host.
pub fn apply(matches: &ArgMatches) -> Result<(), Refusal> {
    let given = levels(matches).find_map(|it| it.try_get_one::<PathBuf>("config").ok()?).cloned();
    let file = given.unwrap_or_else(super::default_config);
    let hosts = levels(matches).find_map(|it| it.try_get_many::<String>(HOSTS_ID).ok()?);
    let hosts: Vec<&str> = hosts.into_iter().flatten().map(String::as_str).collect();
    let is_for_all = levels(matches).any(|it| matches!(it.try_get_one("all_clusters"), Ok(Some(&true))));
    let chooses_cluster = is_for_all || matches!(matches.subcommand_name(), Some("init" | "join"));
    let names_cluster = !chooses_cluster && Placement::has_further();
    if !names_cluster && hosts.is_empty() {
        return Ok(());
    }
    let config = match Config::load_or_last_valid(&file) {
        Ok((config, _)) => config,
        // The command reports the file itself, if it needs it.
        Err(_) if hosts.is_empty() => return Ok(()),
        Err(why) => return Err(format!("could not determine this host's member for --on: {why}").into()),
    };
    if names_cluster {
        advice::name_cluster(&config.cluster.name);
    }
    if hosts.is_empty() || hosts.contains(&config.node.name.as_str()) {
        return Ok(());
    }
    let (hosts, own) = (hosts.join(" or "), &config.node.name);
    Err(Refusal::refused(format!(
        "this command is meant for the host of {hosts}, but this is the host of {own}"
    )))
}
