//! `pgfo init`: makes the host of a running PostgreSQL the first member of a new cluster. It lists all changes before it makes
//! them, and can undo them.

pub(crate) mod choices;
mod mode;
pub(crate) mod roles;
mod selection;

use super::consent::{self, Consent};
use super::home::Home;
use super::host::{self, Beside, config_text, own_address};
use super::http_option::{self, HttpOption};
use super::member;
use super::member_hosts::{PORT, or_port};
use super::migration::{self, Former, shadow};
use super::overrides::set;
use super::pipe::say;
use super::plan::Plan;
use super::report::{Key, Report};
use super::{cert, load, vip};
use anyhow::Context as _;
use choices::Choices;
use mode::Mode;
use pgfo_config::{
    Config, Http, PeerAddress, Placement, Replication, TomlText, Unit, VipAddress, copy_members, is_name,
};
use pgfo_events::ListedMember;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::unit::Units;
use pgfo_operations::dialog;
use pgfo_postgres::rejoin::free_bytes;
use pgfo_set_up::access::Access;
use pgfo_set_up::files::{self, Owner, USER};
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::neighbors::{Neighbors, Resource};
use pgfo_set_up::network::{self, Reach};
use pgfo_set_up::settings::{self, Changes, Server, SetupOptions};
use pgfo_set_up::{boot, role, systemd};
use pgfo_system::finding::Check;
use roles::Roles;
use std::path::{Path, PathBuf};
use std::time::Duration;

const UNITS_CHECKED_WITHIN: Duration = Duration::from_secs(5);
const AUTHORITY_DAYS: u32 = 3650;
/// How long a member's certificate is valid.
pub(super) use pgfo_operations::certificates::CERTIFICATE_DAYS;

/// Arguments of `pgfo init`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 5 refused; 6 timed out waiting for this member to become the primary; 70 failed, run the \
         command again."
)]
pub struct InitArgs {
    /// Name of the new cluster. The default is `main`, or Patroni's scope. A further cluster on this host needs it, and so does --undo there.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Migrates a running cluster without a restart, and writes an invitation for each other member. FILE is the primary's configuration
    /// of Patroni or repmgr, or the pgfo.toml of a cluster that was imported or set up by hand.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["undo", "address", "name", "data_directory", "location"])]
    from: Option<PathBuf>,
    /// With --from: only runs pgfo in shadow mode beside that manager.
    #[arg(long, requires = "from", conflicts_with_all = ["vip", "http", "replication", "networks", "timing"])]
    shadow: bool,
    /// With --from: migrates although the cluster loses a protection that the plan names.
    #[arg(long, requires = "from")]
    accept_less_protection: bool,
    /// With --from, on a primary that stays stopped after a reboot: declares that this member's host is lost and was never promoted.
    /// May be repeated.
    #[arg(long, value_name = "NAME", requires = "from")]
    lost: Vec<String>,
    /// With --from: directory for the invitations.
    #[arg(long, value_name = "DIR", default_value = ".", requires = "from")]
    invitations: PathBuf,
    /// With --from: port on which the daemons listen. The default is as for --address.
    #[arg(long, value_name = "PORT", requires = "from")]
    port: Option<u16>,
    /// Address at which other hosts reach this host.
    #[arg(long, value_name = "HOST[:PORT]", required_unless_present_any = ["undo", "from"])]
    address: Option<String>,
    /// Name of this member. The default is the host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Data directory of the PostgreSQL instance to use, if several are running.
    #[arg(long, value_name = "DIR")]
    data_directory: Option<PathBuf>,
    /// Network from which members may connect to PostgreSQL, in pg_hba.conf notation. May be repeated. The default is the
    /// networks of an earlier run, or else the subnet of --address. A member outside them is admitted by its address.
    #[arg(long = "network", value_name = "ADDRESS")]
    networks: Vec<String>,
    /// Virtual address that the primary holds: an unused address of the members' subnet, such as 10.0.0.100/24.
    #[arg(long, value_name = "ADDRESS/PREFIX", conflicts_with = "undo")]
    vip: Option<VipAddress>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    http: HttpOption,
    #[command(flatten)]
    choices: Choices,
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Lists the changes without making them.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Reverts the changes and removes pgfo's setup from this host. The member must be the last one, or must have been removed
    /// from the cluster.
    #[arg(long)]
    undo: bool,
    /// With --undo: continues although this host cannot confirm that it was removed from the cluster.
    #[arg(long, requires = "undo")]
    force: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

impl InitArgs {
    const fn answers(&self) -> dialog::Consent {
        dialog::Consent { dry_run: self.dry_run, yes: self.yes }
    }
}

/// The state found on this host, from which the plan is derived.
struct HostState {
    cluster: String,
    home: Home,
    neighbors: Neighbors,
    member: ListedMember,
    address: PeerAddress,
    instance: Instance,
    server: Server,
    changes: Changes,
    /// The networks that a repeated command changes for the whole cluster.
    new_networks: Option<Vec<String>>,
    access: Access,
    vip: Option<VipAddress>,
    roles: Roles,
    has_authority: bool,
    has_config: bool,
    runs: bool,
    units: Units,
    /// The units that start PostgreSQL without `pgfo guard`.
    unguarded: Vec<String>,
    /// PostgreSQL's unit, if it would not start at boot.
    to_enable: Option<String>,
    former: Option<Former>,
}

/// Runs the command.
pub fn run(args: &InitArgs) -> anyhow::Result<Exit> {
    let mut report = Report::interactive(args.json, args.dry_run, Key::ALL);
    report.set("restart", false);
    let done = host::only_root("pgfo init").and_then(|()| match args.undo {
        true => super::leave::undo(args.cluster.as_deref(), args.force, args.answers(), &mut report),
        false => init(args, &mut report),
    });
    report.finish(done.map(|()| Exit::Ok))
}

fn init(args: &InitArgs, report: &mut Report) -> Result<(), Refusal> {
    host::only_with_pidfds()?;
    host::only_with_systemd()?;
    if let Some(file) = args.from.as_deref().filter(|_| !args.dry_run && !args.shadow) {
        migration::begun_with(file)?
            .map_or(Ok(()), |record| migration::stopped_primary::start(&record, &args.lost))?;
    }
    let mut former = args
        .from
        .as_deref()
        .map(|file| Former::of_primary(file, args.cluster.as_deref(), args.port))
        .transpose()?;
    former.iter().for_each(|former| report.set("members", former.names()));
    if let Some(former) = former.as_ref().filter(|_| args.shadow) {
        return shadow::init(former, &args.invitations, args.answers(), report);
    }
    let chosen = args.choices.replication().or(former.as_ref().and_then(Former::chosen_replication));
    if let Some(former) = &mut former {
        former.choose_timing(args.choices.timing)?;
        former.check_cluster(args.accept_less_protection, args.dry_run, report)?;
    }
    let mut found = inspect(args, former)?;
    // After a failover, the settings of this member are the concern of the running cluster.
    let mut plan = if found.server.in_recovery { Plan::default() } else { found.plan() };
    if let Some(former) = &found.former {
        former.check(found.vip.map(|it| it.ip), args.dry_run, report)?;
        former.plan_cluster(&mut plan, &args.invitations)?;
    }
    if plan.changes.is_empty() {
        say(&format!("{} is already set up: nothing to do", found.member.name));
        return Ok(());
    }
    let imported = found.former.as_ref().map(|former| &former.imported);
    let accepts = args.consent.accept_changes.or(found.former.as_ref().and_then(Former::accepts_changes));
    let accepts = accepts.or((args.yes || found.has_config).then_some(false));
    let asks = !(args.yes || found.has_config || imported.is_some());
    let (asks_http, asks_mode) =
        (asks && !args.http.is_given(), asks && args.choices.replication().is_none());
    let default = imported.map(|it| it.file.replication).unwrap_or_default();
    let mode = (!found.has_config).then(|| Mode::inspect(chosen, default, &found.instance)).transpose()?;
    let (mut http, mut mode_lines) = (None, Vec::new());
    if let Some(mode) = &mode {
        if !asks_mode && mode.replication.is_some_and(Replication::is_quorum) {
            choices::check_name(&found.member.name)?;
        }
        http = args.http.or_imported(imported, || {
            args.http.settings(
                (&found.home.placement, &found.member.name),
                &found.address,
                None,
                &found.neighbors,
            )
        })?;
        plan.add(consent::planned(accepts), Vec::new());
        plan.add(
            if asks_http { http_option::TO_ASK.to_owned() } else { http_option::planned(http.as_ref()) },
            Vec::new(),
        );
        mode_lines = match asks_mode && !args.dry_run {
            true => vec![
                "Ask whether commits wait for a standby (replication.mode), which is the default.".to_owned(),
                mode::INCLUDES.to_owned(),
            ],
            false => mode.planned(),
        };
        if found.former.is_none() {
            mode_lines.drain(..).for_each(|line| plan.add(line, Vec::new()));
        }
        args.choices.planned_timing().into_iter().for_each(|line| plan.add(line, Vec::new()));
    }
    let replication = mode.as_ref().and_then(|mode| mode.replication);
    if let Some(former) = &mut found.former {
        former.note_replication(
            replication.is_some_and(Replication::is_quorum),
            mode_lines,
            &mut plan.changes,
        );
        former.account(&mut plan.changes);
    }
    if !plan.confirm((args.dry_run, args.yes), report)? {
        return Ok(());
    }
    let accepts = accepts.map_or_else(consent::ask, Ok)?;
    if asks_http {
        http = http_option::ask(&found.address, &found.neighbors)?;
    }
    let replication = match mode.filter(|_| asks_mode) {
        Some(mode) => Some(mode.ask(&found.member.name)?),
        None => replication,
    };
    if let Some(former) = &found.former {
        former.begin()?;
    }
    found.apply(accepts, http.as_ref(), &choices::sections(replication, args.choices.timing))?;
    let config = load(&found.home.config)?;
    let me = &found.member.name;
    host::await_lead(&config)?;
    if let Some(former) = &mut found.former {
        former.replace_manager(&config, &found.changes)?;
        return former.invite_all(&config, &args.invitations, report);
    }
    if let Some(networks) = &found.new_networks {
        set::change(
            &config,
            [("access.networks", Some(TomlText::of_list(networks)))].into(),
            false,
            &mut Report::default(),
        )?;
    }
    // The first check of the units takes a moment. If it finds a problem, `pgfo status` reports that.
    let _shown_by_status = host::await_report(&config, UNITS_CHECKED_WITHIN, |report| {
        report
            .findings
            .iter()
            .all(|finding| finding.check != Check::Unit.name())
            .then_some(())
            .ok_or_else(String::new)
    });
    if let Some(url) = config.http_url() {
        say(&format!(
            "The HTTP server is at {url}: open its port in the firewall for load balancers and monitors."
        ));
    }
    say(&format!("{me} is the primary of {}. Next, for each other host:", found.cluster));
    let option =
        config.placement.cluster().map(|cluster| format!(" --cluster {cluster}")).unwrap_or_default();
    say(&format!("    pgfo invite node2{option} --address 10.0.0.2 > node2.invite"));
    say(&format!(
        "Keep a copy of {} in a safe place: it is needed to add members.",
        config.placement.authority().display()
    ));
    Ok(())
}

fn inspect(args: &InitArgs, former: Option<Former>) -> Result<HostState, Refusal> {
    let imported = former.as_ref().map(|former| &former.imported);
    let listed = imported.map(|it| it.this_member().listed());
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = args.name.as_ref().or(listed.as_ref().map(|it| &it.name));
    let name =
        name.map_or_else(|| host_name.split('.').next().unwrap_or_default(), String::as_str).to_owned();
    let cluster = args
        .cluster
        .as_ref()
        .or(imported.map(|it| &it.cluster.name))
        .map_or("main", String::as_str)
        .to_owned();
    for (what, name, option) in [("member", &name, "--name"), ("cluster", &cluster, "--cluster")] {
        if !is_name(name) {
            let allowed = "letters, digits, \"-\", \"_\" and \".\"";
            return Err(format!(
                "{name:?} is not a valid {what} name: specify one with {option}, using only {allowed}"
            )
            .into());
        }
    }
    host::check_networks(&args.networks)?;
    let placement = match &former {
        Some(former) => former.placement().clone(),
        None => selection::placement(&cluster, args.cluster.is_some())?,
    };
    crate::select::name_if_shared(&placement, &cluster);
    let (neighbors, home) = (Neighbors::of(&placement)?, Home::packaged(placement));
    let replaces_daemon = former.as_ref().map_or(Ok(false), Former::replaces_daemon)?;
    let before = if replaces_daemon { None } else { host::configured_in(&home)? };
    let given = args.address.as_ref().or(listed.as_ref().map(|it| &it.address)).map_or("", |it| it);
    let port = match &before {
        Some(before) if home.placement != Placement::First => before.this_member().address.port(),
        _ => neighbors.free_port(own_address(&or_port(given, PORT))?.host(), PORT),
    };
    let address = own_address(&or_port(given, port))?;
    args.consent.require_same(before.as_ref())?;
    args.http.require_same(before.as_ref())?;
    args.choices.check(&name, before.as_ref())?;
    if let Some(before) = &before
        && (before.cluster.name != cluster || before.node.name != name)
    {
        return Err(host::occupied(before));
    }
    if let Some(before) = before.as_ref().filter(|before| before.this_member().address != address) {
        let now = &before.this_member().address;
        let remedy = format!("change it with `pgfo member set {name} address={address}`");
        return Err(Refusal::refused(format!("{name} is set up with the address {now}: {remedy}")));
    }
    if let Some(wanted) = args.vip
        && !former.as_ref().filter(|_| before.is_none()).map_or(Ok(false), |it| it.holds_address(wanted))?
    {
        vip::require_usable(wanted, before.as_ref(), &neighbors)?;
    }
    let configured = before.as_ref().or(imported).and_then(|before| before.postgres.as_ref());
    let instance = selection::instance(
        args.data_directory.as_deref(),
        configured.map(|it| &*it.data_directory),
        &neighbors,
    )?;
    host::require_no_other_manager(&instance.data_dir, former.as_ref().map(Former::manager))?;
    for (port, remedy) in [
        (address.port(), "choose another one in --address, or with --port"),
        (instance.port, "give this PostgreSQL another one"),
    ] {
        host::require_unclaimed(&neighbors, &Resource::Port(address.host().to_owned(), port), remedy)?;
    }
    let is_taken = before.is_none() && !replaces_daemon && network::listen(&address).is_err();
    if is_taken || address.port() == instance.port {
        let why = format!("port {} is already in use on this host", address.port());
        return Err(Refusal::refused(format!("{why}: pgfo needs its own port, separate from PostgreSQL's")));
    }
    if instance.owner != Owner::named(USER)? {
        let why = format!(
            "{} is not owned by {USER}, the user that pgfo's units run as",
            instance.data_dir.display()
        );
        return Err(Refusal::refused(format!("{why}: set up pgfo manually, with your own units")));
    }
    let units = Units::packaged(&home.placement, &instance.data_dir, &instance.bin_dir);
    let (server, to_enable) = match former {
        Some(_) => (settings::inspect(&instance)?.without_command_line(), None),
        None => (units.require_owner().and_then(|_| Ok(settings::inspect(&instance)?))?, units.to_enable()?),
    };
    let runs = !replaces_daemon && systemd::is_active(&home.unit())?;
    if server.in_recovery && !(before.is_some() && runs) {
        let why = format!("the PostgreSQL instance in {} is a standby", instance.data_dir.display());
        return Err(Refusal::refused(format!(
            "{why}: run `pgfo init` on its primary, and invite this host from there"
        )));
    }
    host::require_supported(server.unsupported)?;
    let options = SetupOptions {
        host: address.host().to_owned(),
        vip: args.vip.map(|it| it.ip),
        free_bytes: free_bytes(&instance.data_dir).context("could not determine the free disk space")?,
        held_bytes: if server.in_recovery { 0 } else { settings::held_bytes(&instance)? },
        is_alone: settings::is_alone(&instance, &server, address.host())?,
        ..SetupOptions::default()
    };
    let hba = pgfo_system::limited::read(&server.hba_file).context("could not read pg_hba.conf")?;
    let written = Access::written(&hba);
    let networks = match &written {
        _ if !args.networks.is_empty() => args.networks.clone(),
        Some(written) => written.networks.clone(),
        None => network::subnets_of(address.host()).context("could not list this host's networks")?,
    };
    let configured_access = before.as_ref().and_then(|before| before.access.as_ref());
    let new_networks = configured_access
        .filter(|it| !args.networks.is_empty() && it.networks != networks)
        .map(|_| networks.clone());
    let access = match written {
        // The daemon keeps these rules up to date.
        Some(written) if configured_access.is_some() => written,
        Some(written) if before.is_some() => Access { networks, ..written },
        _ if before.is_some() && configured_access.is_none() => Access {
            is_restricted: false,
            is_local_role_separate: false,
            ..Access::for_instance(&instance, &networks)?
        },
        _ => Access::for_instance(&instance, &networks)?,
    };
    let changes =
        settings::changes(&server, &options, &access).map_err(|e| Refusal::refused(e.to_string()))?;
    if !changes.is_empty() {
        host::require_valid_files(&instance)?;
    }
    let conninfo = home.conninfo(address.host(), instance.port, imported.map(Config::this_member))?;
    let member = member::newcomer(&name, &address, Some(conninfo));
    let member = ListedMember {
        votes: true,
        location: args.choices.location.clone().or(listed.map(|it| it.location)).unwrap_or(member.location),
        ..member
    };
    if before.is_none() && !replaces_daemon {
        test_own_ports(&member, &address)?;
    }
    Ok(HostState {
        roles: Roles::inspect(&home, &instance, server.major, &access)?,
        new_networks,
        access,
        vip: args.vip,
        // The operator may keep the authority of a running cluster elsewhere.
        has_authority: has_authority(&home.placement.authority(), &cluster)? || before.is_some(),
        cluster,
        home,
        neighbors,
        to_enable,
        former,
        has_config: before.is_some(),
        runs,
        unguarded: units.unguarded()?,
        units,
        member,
        address,
        instance,
        server,
        changes,
    })
}

/// Refuses if this host's firewall blocks one of its own ports. There is no other member to test from yet. PostgreSQL may not
/// listen on the address before its restart.
fn test_own_ports(member: &ListedMember, address: &PeerAddress) -> Result<(), Refusal> {
    let _listener = network::listen(address).with_context(|| format!("could not listen on {address}"))?;
    let blocked =
        network::ports_of(member).into_iter().filter(|port| matches!(port.reach, Reach::Blocked(_)));
    let problems: Vec<String> = blocked.filter_map(|port| port.problem("itself")).collect();
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Refusal::refused(format!(
            "{}; open the port in the firewall, and run this command again",
            problems.join("; ")
        ))),
    }
}

/// Returns whether the certificate and the key of the cluster's authority both exist.
fn has_authority(dir: &Path, cluster: &str) -> Result<bool, Refusal> {
    if !dir.join("ca.crt").exists() {
        return Ok(false);
    }
    let of = cert::cluster_of(&dir.join("ca.crt"))?;
    match of == cluster {
        true => Ok(dir.join("ca.key").exists()),
        false => Err(Refusal::refused(format!(
            "{} is the certificate authority of cluster {of}: move it away, but keep it, because the \
             members of that cluster may need it",
            dir.display()
        ))),
    }
}

impl HostState {
    fn plan(&self) -> Plan {
        let mut plan =
            Plan { restart: self.changes.needs_restart() && self.former.is_none(), ..Plan::default() };
        let Self { changes, member, instance, home, .. } = self;
        plan.changes.extend(self.former.iter().flat_map(|former| former.plan(changes)));
        if !changes.settings.is_empty() {
            plan.add(format!("Add these settings to {}:", changes.config_file.display()), changes.lines());
        }
        if !self.has_config
            && !member.address.starts_with("127.")
            && self.server.settings.get("ssl").is_some_and(|it| it.value == "off")
        {
            plan.add(
                "Switch ssl on, so that the members' logins and WAL are encrypted. Clients need not use it.",
                Vec::new(),
            );
        }
        if !changes.clients.is_empty() {
            plan.add(
                format!("Add these access rules at the top of {}:", changes.hba_file.display()),
                changes.clients.clone(),
            );
        }
        if !self.roles.has_role() {
            let password =
                if self.roles.exists { "with a new password" } else { "with a generated password" };
            plan.add(
                format!(
                    "Set up a database role for the members, {password} in {}:",
                    home.passwords.display()
                ),
                role::statements(self.server.major, self.roles.exists),
            );
        }
        if !self.roles.local_statements.is_empty() {
            let what =
                format!("Set up a role for the daemon's local login, because {USER} needs a password there:");
            plan.add(what, self.roles.local_statements.clone());
        }
        if let Some(networks) = &self.new_networks {
            plan.add("Admit the members from these networks (access.networks):", networks.clone());
        }
        if !self.has_authority {
            let files = vec![
                format!("{}  the certificate authority", home.placement.authority().display()),
                format!("{}  this member's certificate and key", home.tls.display()),
            ];
            plan.add("Create the certificates with which members authenticate each other:", files);
        }
        if !self.has_config {
            plan.add(
                format!("Write the configuration of {} in cluster {}:", member.name, self.cluster),
                vec![home.config.display().to_string()],
            );
        }
        if let Some(address) = self.vip.filter(|_| !self.has_config) {
            plan.add(
                format!(
                    "Give the primary the virtual address {} ({}).",
                    address.ip,
                    home.placement.unit(Unit::Vip)
                ),
                Vec::new(),
            );
        }
        let unit = instance.unit.as_deref().unwrap_or("it is not run by systemd");
        if plan.restart {
            plan.add(format!("Restart PostgreSQL to apply the settings ({unit})."), Vec::new());
        }
        if let Some(unit) = &self.to_enable {
            plan.add(format!("Start PostgreSQL at boot ({unit})."), Vec::new());
        }
        if !self.unguarded.is_empty() {
            plan.add(
                "Install a drop-in that runs `pgfo guard` before each start of PostgreSQL, for:",
                self.unguarded.clone(),
            );
        }
        if !self.runs {
            plan.add(format!("Start pgfo and enable it at boot ({}).", home.unit()), Vec::new());
        }
        if !self.has_config && home.placement != Placement::First {
            plan.add(host::further_cluster(&member.address), Vec::new());
        }
        plan
    }

    fn apply(&self, accept_changes: bool, http: Option<&Http>, sections: &str) -> Result<(), Refusal> {
        let Self { changes, member, instance, home, .. } = self;
        self.units.try_drop_in()?;
        let authority = home.placement.authority();
        home.create()?;
        self.roles.set_up(home, instance)?;
        changes.write()?;
        if !self.has_authority {
            let out = authority.clone();
            files::make_dir(&out, 0o700, Owner::ROOT)?;
            cert::ca(&cert::CaArgs {
                cluster: self.cluster.clone(),
                out,
                days: AUTHORITY_DAYS,
                force: true,
            })?;
        }
        if !self.has_config {
            // This is a new cluster, regardless of any cluster that the data belonged to before.
            copy_members(&instance.data_dir, None).context("could not remove a former member list")?;
            host::store_state(
                home,
                &self.cluster,
                &self.former.as_ref().map(Former::overrides).unwrap_or_default(),
                None,
            )?;
            let signed = cert::signed(&member.name, &authority, &[], CERTIFICATE_DAYS)?;
            let ca = pgfo_system::limited::read_to_string(authority.join("ca.crt"))
                .context("could not read the CA certificate")?;
            home.write_certificates(&member.name, &ca, &signed.certificate, &signed.key)?;
            let beside = Beside {
                conninfo: instance::daemon_conninfo(
                    &instance.socket_dir,
                    instance.port,
                    self.access.local_login(),
                    &home.passwords,
                ),
                data_dir: instance.data_dir.clone(),
                bin_dir: instance.bin_dir.clone(),
                delayed: false,
                accept_changes,
                vip: self.vip,
                networks: Some(self.access.networks.clone()),
            };
            let text = config_text(
                home,
                &self.cluster,
                &member.name,
                Some(&beside),
                http,
                std::slice::from_ref(member),
            );
            let text = text + sections;
            let text = self
                .former
                .as_ref()
                .map_or(Ok(text.clone()), |former| former.with_settings(&text, |_| true))?;
            host::write_config(home, &text, self.former.is_some())?;
        }
        renew(instance, changes, self.runs || self.former.is_some())?;
        // This comes after the restart, because `pgfo guard` would make PostgreSQL start read-only while no daemon runs.
        self.units.install_or_refuse()?;
        self.to_enable
            .as_deref()
            .or(self.former.as_ref().and_then(Former::unit))
            .map_or(Ok(()), boot::enable)?;
        if !self.runs {
            host::start_pgfo(home)?;
        }
        Ok(())
    }
}

/// Makes PostgreSQL apply its changed configuration files. While a daemon runs, only the daemon may restart PostgreSQL.
pub(super) fn renew(instance: &Instance, changes: &Changes, runs: bool) -> Result<(), Refusal> {
    host::require_valid_files(instance)?;
    let server = settings::inspect(instance)?;
    match (&instance.unit, changes.needs_restart()) {
        (_, false) => instance.ask("SELECT pg_reload_conf()").map(drop)?,
        (_, true) if runs => {
            instance.ask("SELECT pg_reload_conf()")?;
            say(
                "some settings require a restart of PostgreSQL: run `pgfo restart --all` once all members have joined",
            );
        }
        (Some(unit), true) => {
            if let Err(why) = systemd::run(&["restart", unit]) {
                settings::take_back(&server)?;
                let back = systemd::run(&["restart", unit]);
                let back = if back.is_ok() {
                    "it is running again with the previous settings"
                } else {
                    "it does not start with the previous settings either"
                };
                return Err(Refusal::refused(format!(
                    "PostgreSQL did not start with the new settings; {back}: {why:#}"
                )));
            }
        }
        (None, true) => {
            let why =
                format!("the PostgreSQL instance in {} is not run by systemd", instance.data_dir.display());
            return Err(Refusal::refused(format!(
                "{why}: restart it yourself to apply the new settings, and run this command again"
            )));
        }
    }
    Ok(())
}
