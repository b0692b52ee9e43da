//! The steps that `pgfo init` and `pgfo join` share: writing pgfo's files on this host and starting pgfo.

use super::home::Home;
use super::load_file;
use anyhow::Context as _;
use pgfo_config::{
    Config, ConfigWriter, Http, Overrides, PeerAddress, Placement, VipAddress, is_network, keep_members,
};
use pgfo_events::ListedMember;
use pgfo_host::exit::Refusal;
use pgfo_set_up::files::{self, FIRST_LINE, Owner};
use pgfo_set_up::instance::Instance;
use pgfo_set_up::managers::{self, Manager};
use pgfo_set_up::neighbors::{Neighbors, Resource};
use pgfo_set_up::{starters, systemd};
use std::io::IsTerminal as _;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) use pgfo_operations::client::await_status as await_report;

pub(super) fn check_networks(networks: &[String]) -> Result<(), Refusal> {
    match networks.iter().find(|network| !is_network(network)) {
        Some(network) => {
            Err(format!("--network {network:?}: write it as 10.0.0.0/24, samenet or all").into())
        }
        None => Ok(()),
    }
}

/// Refuses unless this process runs as root.
pub(super) fn only_root(command: &str) -> Result<(), Refusal> {
    match rustix::process::geteuid().is_root() {
        true => Ok(()),
        false => {
            Err(format!("run `{command}` as root: it changes PostgreSQL's files and starts systemd units")
                .into())
        }
    }
}

/// Refuses on a host without systemd.
pub(super) fn only_with_systemd() -> Result<(), Refusal> {
    let page = "/usr/share/doc/pgfo/installation.md";
    match systemd::is_there() {
        true => Ok(()),
        false => {
            Err(Refusal::refused(format!("this host does not run systemd; see {page} for a manual setup")))
        }
    }
}

/// Parses the address at which other hosts reach this host, and checks that it is assigned to this host.
pub(super) fn own_address(address: &str) -> Result<PeerAddress, Refusal> {
    let parsed = PeerAddress::parse(address).map_err(|why| format!("the address {address:?} {why}"))?;
    if parsed.is_loopback() {
        return Err(format!(
            "{address} is a loopback address: specify an address that other hosts can reach"
        )
        .into());
    }
    let host = parsed.host();
    let found = (host, 0).to_socket_addrs().map_err(|e| format!("could not resolve {host}: {e}"))?;
    // A bind succeeds only for an address of this host, regardless of the port.
    let found: Vec<SocketAddr> = found.collect();
    if found.iter().all(|address| address.ip().is_loopback()) {
        let why = format!("{host} resolves only to a loopback address (see /etc/hosts)");
        return Err(Refusal::refused(format!("{why}: specify an IP address that other hosts can reach")));
    }
    match found.iter().any(|address| !address.ip().is_loopback() && TcpListener::bind(address).is_ok()) {
        true => Ok(parsed),
        false => Err(Refusal::refused(format!(
            "{host} is not an address of this host: `ip address` lists the assigned addresses"
        ))),
    }
}

/// Returns this host's configuration, if one exists that pgfo wrote.
///
/// # Errors
/// Returns an error if the configuration was not written by pgfo or is invalid.
pub(super) fn configured_in(home: &Home) -> Result<Option<Config>, Refusal> {
    let Ok(text) = pgfo_system::limited::read_to_string(&home.config) else { return Ok(None) };
    if !files::is_generated(&text) {
        let file = home.config.display();
        return Err(Refusal::refused(format!(
            "{file} exists and was not written by pgfo, so this host is already set up: `pgfo init --from {file}` on the primary \
             converts a running cluster; to start over, move that file away"
        )));
    }
    Ok(Some(load_file(&home.config)?))
}

/// Refuses while a failover manager other than `replaced` controls the data directory, or would do so after a boot.
pub(super) fn require_no_other_manager(data_dir: &Path, replaced: Option<Manager>) -> Result<(), Refusal> {
    let found = managers::of(data_dir, &managers::enabled(&starters::candidates(&[])?))?;
    let Some(other) = found.iter().find(|it| Some(it.manager) != replaced) else { return Ok(()) };
    let file = other.file.as_ref().map_or_else(|| "FILE".to_owned(), |file| file.display().to_string());
    let migrate = match other.manager {
        Manager::Patroni | Manager::Repmgr => format!(
            "to migrate its cluster, run `pgfo init --from {file}` on the primary, and use the invitations that it writes; if it is a leftover, "
        ),
        _ => String::new(),
    };
    Err(Refusal::refused(format!(
        "{other}; two failover managers can cause a split brain: {migrate}{}",
        other.remedy()
    )))
}

/// The configuration values for the member's PostgreSQL.
pub(super) struct Beside {
    pub(super) conninfo: String,
    pub(super) data_dir: PathBuf,
    pub(super) bin_dir: PathBuf,
    /// Whether this is a delayed standby, which is never promoted.
    pub(super) delayed: bool,
    pub(super) accept_changes: bool,
    pub(super) vip: Option<VipAddress>,
    /// The networks of `[access]`. A member that joins copies that section from the primary.
    pub(super) networks: Option<Vec<String>>,
}

const LAG_MAX_COMMENT: &str = "\
If the primary's host is lost, this standby takes over only if it lacks at most this much WAL.
A lower value loses fewer commits. A higher value, or none, keeps the cluster writable more often:
beyond the limit it has no primary until the old one is back or you run `pgfo adopt NAME`.";

/// Returns the text of the configuration.
pub(super) fn config_text(
    home: &Home,
    cluster: &str,
    member: &str,
    beside: Option<&Beside>,
    http: Option<&Http>,
    members: &[ListedMember],
) -> String {
    let mut file = ConfigWriter::default();
    let (supervised, text) = (home.supervised.as_ref(), |path: &Path| path.to_string_lossy().into_owned());
    file.comment(if supervised.is_some() {
        "Written by `pgfo supervise` at its first start."
    } else {
        FIRST_LINE
    })
    .comment("All settings are described in man pgfo and /usr/share/doc/pgfo/configuration.md");
    file.section("[cluster]").key("name", cluster).section("[node]").key("name", member);
    if let Some(supervised) = supervised {
        file.key("run_directory", text(&supervised.run_directory))
            .key("listen", supervised.listen.to_string());
    }
    let has_own_user = matches!(home.placement, Placement::Witness(_));
    if has_own_user {
        file.key("run_directory", text(&home.placement.check_directory().join("run")));
    }
    if home.placement != Placement::First {
        file.key("passfile", text(&home.passwords));
    }
    if supervised.is_some() || has_own_user {
        file.section("[log]").key("directory", text(&home.state.join(cluster)));
    }
    if let Some(beside) = beside {
        file.section("[postgres]").key("conninfo", beside.conninfo.as_str());
        file.key("data_directory", text(&beside.data_dir)).key("bin_directory", text(&beside.bin_dir));
        if let Some(supervised) = supervised {
            file.key("start_command", supervised.start_command.as_str());
        }
        file.section("[rejoin]").key("mode", if supervised.is_some() { "rebuild" } else { "rewind" });
        file.section("[failover]").comment(LAG_MAX_COMMENT).key("lag_max", "16MB");
        if beside.delayed {
            file.key("priority", 0);
        }
        if let Some(address) = beside.vip {
            file.section("[vip]").key("address", address.to_string());
        }
        if let Some(networks) = &beside.networks {
            file.section("[access]").key("networks", networks.clone());
        }
        if beside.accept_changes {
            file.section("[config]").key("accept_changes", true);
        }
    }
    write_tls_section(&mut file, home, member);
    if let Some(http) = http {
        file.http(http);
    }
    file.section("").comment(
        "The members at the time this file was written. `pgfo member list` shows the current members.",
    );
    for member in members.iter().filter(|m| !m.removed) {
        file.member(member);
    }
    file.finish()
}

/// Adds the section that names the member's certificate.
pub(super) fn write_tls_section(file: &mut ConfigWriter, home: &Home, member: &str) {
    let tls = home.tls.display();
    file.section("[tls]").key("ca", format!("{tls}/ca.crt"));
    file.key("certificate", format!("{tls}/{member}.crt")).key("key", format!("{tls}/{member}.key"));
}

/// Writes the configuration. If it may hold a secret, only root and the daemon's user can read it.
pub(super) fn write_config(home: &Home, text: &str, is_secret: bool) -> anyhow::Result<()> {
    let owner = home.administrator();
    let (mode, gid) = if is_secret { (0o640, home.user()?.gid) } else { (0o644, owner.gid) };
    files::write(&home.config, text, mode, Owner { gid, ..owner })
}

/// Writes the state with which a new member's daemon begins. That of an earlier cluster on this host could have higher editions.
pub(super) fn store_state(
    home: &Home,
    cluster: &str,
    overrides: &Overrides,
    invitation: Option<&pgfo_set_up::invitation::Invitation>,
) -> anyhow::Result<()> {
    let (owner, log) = (home.user()?, home.state.join(cluster));
    files::make_dir(&home.state, 0o700, owner)?;
    files::make_dir(&log, 0o700, owner)?;
    let overrides = overrides.store(&log).context("could not write the overrides")?;
    let protected = invitation.map(|it| it.protected.clone()).unwrap_or_default().store(&log);
    let protected = protected.context("could not write the names of the protected members")?;
    let members = invitation
        .map(|it| keep_members(&log, Some(&it.members)))
        .transpose()
        .context("could not write the member list")?;
    for file in overrides.into_iter().chain(protected).chain(members.flatten()) {
        files::give_file(&file, owner)?;
    }
    Ok(())
}

/// Returns the refusal of a second member in the cluster of `existing`.
pub(super) fn occupied(existing: &Config) -> Refusal {
    let (member, cluster) = (&existing.node.name, &existing.cluster.name);
    Refusal::refused(format!(
        "this host is already member {member} of cluster {cluster}: a further cluster needs a PostgreSQL instance of its own, and another name \
         (--cluster)"
    ))
}

/// Returns the line of a plan for a further data member, whose daemon has this address.
pub(super) fn further_cluster(address: &str) -> String {
    format!(
        "Listen on {address}. This host then has several clusters, so a command that changes one needs --cluster NAME, also in your scripts."
    )
}

/// Refuses if another member of this host has this resource.
pub(super) fn require_unclaimed(
    neighbors: &Neighbors,
    wanted: &Resource,
    remedy: &str,
) -> Result<(), Refusal> {
    neighbors.conflict(wanted).map_or(Ok(()), |why| Err(Refusal::refused(format!("{why}: {remedy}"))))
}

/// Returns the only one of the data directories, or asks on the terminal which is meant. `says` describes each of them.
pub(super) fn choose_instance<T>(
    mut found: Vec<T>,
    says: impl Fn(&T) -> String,
) -> Result<Option<T>, Refusal> {
    if found.len() < 2 {
        return Ok(found.pop());
    }
    let all: Vec<String> = found.iter().map(says).collect();
    if std::io::stdin().is_terminal() {
        pgfo_system::eprint_line!("This host has several PostgreSQL instances:");
        (1..).zip(&all).for_each(|(number, one)| pgfo_system::eprint_line!("  {number}  {one}"));
        anstream::eprint!("Which one belongs to this cluster? [1-{}] ", all.len());
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).context("could not read the answer")?;
        if let Some(at) = answer.trim().parse::<usize>().ok().filter(|it| (1..=all.len()).contains(it)) {
            return Ok(Some(found.swap_remove(at - 1)));
        }
    }
    Err(format!(
        "this host has several PostgreSQL instances; choose one with --data-directory: {}",
        all.join(", ")
    )
    .into())
}

/// Replaces a connection string in the configuration file, and keeps the rest of the file.
pub(super) fn replace_conninfo(config: &Config, before: &str, after: &str) -> anyhow::Result<()> {
    let line = |conninfo: &str| {
        let mut file = ConfigWriter::default();
        file.key("conninfo", conninfo);
        file.finish().trim().to_owned()
    };
    // The owner and the mode stay, because the file can hold a password.
    files::change(&config.placement.config(), |text| {
        String::from_utf8_lossy(text).replace(&line(before), &line(after)).into_bytes()
    })
}

/// Starts the daemon and the guard, and enables them at boot.
pub(super) fn start_pgfo(home: &Home) -> anyhow::Result<()> {
    systemd::run(&["enable", "--now", &home.unit()]).map(drop)
}

/// Refuses a kernel on which pgfo cannot fence PostgreSQL.
pub(super) fn only_with_pidfds() -> Result<(), Refusal> {
    use pgfo_system::os::{PIDFD_REMEDY, lack_of_pidfds};
    lack_of_pidfds().map_or(Ok(()), |why| Err(Refusal::refused(format!("{why}; {PIDFD_REMEDY}"))))
}

/// M8: refuses a configuration that PostgreSQL would not start with.
pub(super) fn require_valid_files(instance: &Instance) -> Result<(), Refusal> {
    match pgfo_set_up::settings::wrong(instance)? {
        Some(wrong) => Err(Refusal::refused(format!(
            "PostgreSQL would not start with its configuration files; correct them, and run this command again:\n{wrong}"
        ))),
        None => Ok(()),
    }
}

/// Waits until this member is the primary.
pub(super) fn await_lead(config: &Config) -> Result<(), Refusal> {
    const LEADS_WITHIN: Duration = Duration::from_secs(120);
    let me = &config.node.name;
    await_report(config, LEADS_WITHIN, |report| match report.primary.as_ref() == Some(me) {
        true => Ok(()),
        false => {
            Err(report.complaints.first().cloned().unwrap_or_else(|| format!("{me} is not the primary yet")))
        }
    })
}

/// Refuses an instance whose files pgfo cannot read.
pub(crate) fn require_supported(unsupported: Option<pgfo_postgres::Unsupported>) -> Result<(), Refusal> {
    unsupported.map_or(Ok(()), |why| Err(Refusal::refused(why.to_string())))
}
