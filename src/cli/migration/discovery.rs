//! Finds out how the former failover manager runs on this host, and which members it has. It changes nothing.

use super::account::Account;
use super::{Former, postgres, store_readers, unit};
use crate::home::Home;
use crate::member_hosts;
use crate::{import, load_file};
use anyhow::Context as _;
use pgfo_config::import::{Another, Node, Patroni, name_of, nodes_of_text};
use pgfo_config::{Config, Member, Overrides, PeerAddress};
use pgfo_config::{Placement, Unit};
use pgfo_events::ListedMember;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::unit::adoption;
use pgfo_operations::former_manager::{PatroniMember, patroni_major, patroni_members};
use pgfo_postgres::{ConnInfo, unit_of};
use pgfo_set_up::files::{self, Owner, USER};
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::invitation::Invitation;
use pgfo_set_up::manager_files::{ManagerFile, describe};
use pgfo_set_up::managers::{self, Manager, OtherManager};
use pgfo_set_up::migration::{FormerCluster, Launcher, Migration, VERSION};
use pgfo_set_up::neighbors::{self, Neighbors};
use pgfo_set_up::service::{self, same_file};
use pgfo_set_up::transfer::sections;
use pgfo_set_up::{boot, network, settings, starters, systemd};
use pgfo_system::proc;
use pgfo_system::program::{Limit, Run as _};
use std::path::{Path, PathBuf};

impl Former {
    /// Examines the primary's host, or continues its migration. `port` is that of the daemons.
    pub(crate) fn of_primary(file: &Path, cluster: Option<&str>, port: Option<u16>) -> Result<Self, Refusal> {
        if let Some(record) = super::begun_with(file)? {
            if !record.is_first {
                return Err(Refusal::refused(
                    "another host has begun this migration: repeat `pgfo init --from` there, or `pgfo join` here",
                ));
            }
            return Self::of_record(record);
        }
        if pgfo_system::limited::read_to_string(file).is_ok_and(|text| files::is_generated(&text)) {
            return Err(Refusal::refused(
                "`pgfo init` or `pgfo join` has set up this host, so there is nothing to convert",
            ));
        }
        let former = Self::discover(
            &std::path::absolute(file).context("could not resolve --from")?,
            cluster,
            port,
            None,
        )?;
        let configured = former.placement().config();
        if pgfo_system::limited::read_to_string(&configured).is_ok_and(|text| files::is_generated(&text)) {
            return Err(crate::host::occupied(&load_file(&configured)?));
        }
        if former.local.as_ref().is_none_or(|(_, server)| server.in_recovery)
            || !is_leader(&former.record, &former.imported)?
        {
            return Err(Refusal::refused(
                "this host is not the primary: run `pgfo init --from` there, and `pgfo join` here",
            ));
        }
        Ok(former)
    }

    /// Examines a host that joins, if its invitation belongs to a migration.
    pub(crate) fn of_invitation(
        invitation: &Invitation,
        file: Option<&Path>,
        home: &Home,
    ) -> Result<Option<Self>, Refusal> {
        let Some(cluster) = &invitation.former else { return Ok(None) };
        if let Placement::Witness(_) = home.placement {
            // A further witness has neither a shadow nor a way back. The paused manager of a witness promotes nothing.
            let refusal =
                Refusal::refused("this host has a member of another cluster, so it cannot run a shadow");
            return if invitation.is_shadow { Err(refusal) } else { Ok(None) };
        }
        let own = cluster
            .members
            .iter()
            .find(|it| it.name == invitation.member)
            .context("the invitation names no member")?;
        let port =
            PeerAddress::parse(&own.address).map_err(|why| format!("the invitation's address {why}"))?.port();
        let running = managers::running(Owner::named(USER)?).context("could not list the processes")?;
        let used: Vec<&PathBuf> = running
            .iter()
            .filter(|it| it.manager == cluster.manager)
            .filter_map(|it| it.file.as_ref())
            .collect();
        // Among several Patroni instances, the scope shows which one belongs to this cluster.
        let scope = |file: &Path| match ManagerFile::read(file, &[]) {
            Ok(ManagerFile::Patroni(patroni)) => Some(name_of(patroni.store_path().1)),
            _ => None,
        };
        let named =
            used.iter().find(|file| used.len() == 1 || scope(file).as_ref() == Some(&invitation.cluster));
        let file = file.unwrap_or(named.map_or(&cluster.file, |it| it));
        let remedy =
            format!("specify this host's configuration of {} with --manager-config", cluster.manager);
        let former = match Migration::load(&home.placement)? {
            Some(record) => Self::of_record(record)?,
            None if !file.exists() => {
                return Err(format!("{} does not exist: {remedy}", file.display()).into());
            }
            None => {
                let file = std::path::absolute(file).context("could not resolve --manager-config")?;
                Self::discover(&file, Some(&invitation.cluster), Some(port), Some(cluster))?
            }
        };
        let name = &former.imported.node.name;
        match *name == own.name && former.manager() == cluster.manager {
            true => Ok(Some(former)),
            false => Err(Refusal::refused(format!(
                "this invitation is for {}, but this host is {name}: use its own invitation, or {remedy}",
                own.name
            ))),
        }
    }

    fn of_record(record: Migration) -> Result<Self, Refusal> {
        let mut imported = record.imported_config()?;
        imported.replication = record.overrides.replication.value.unwrap_or(imported.replication);
        // The operator may have deleted the file since.
        let file = ManagerFile::read(&record.former.file, &record.variables).ok();
        let password = file.as_ref().and_then(ManagerFile::password);
        let local = match record.data_dir.as_deref().filter(|_| imported.postgres.is_some()) {
            Some(data_dir) => {
                let instance = running(data_dir, &record, password.as_deref())?;
                Some((instance.clone(), settings::inspect(&instance)?))
            }
            None => None,
        };
        Ok(Self { record, imported, local, file, account: None })
    }

    /// `known` is the cluster as the primary has found it, unless the migration has not begun.
    pub(super) fn discover(
        path: &Path,
        cluster: Option<&str>,
        port: Option<u16>,
        known: Option<&FormerCluster>,
    ) -> Result<Self, Refusal> {
        let running_managers =
            managers::running(Owner::named(USER)?).context("could not list the processes")?;
        let process =
            running_managers.iter().find(|it| it.file.as_ref().is_none_or(|file| same_file(file, path)));
        let variables = process.map(OtherManager::variables).unwrap_or_default();
        let mut file = ManagerFile::read(path, &variables)?;
        let (manager, tool) = match file {
            ManagerFile::Patroni(_) => (Manager::Patroni, "patronictl"),
            ManagerFile::Repmgr(_) => (Manager::Repmgr, "repmgr"),
            ManagerFile::Pgfo => (Manager::Pgfo, "pgfo"),
        };
        let (members, slots, timing) =
            known.map(|it| (it.members.clone(), it.slots.clone(), it.timing)).unwrap_or_default();
        let mut record = Migration {
            version: VERSION,
            former: FormerCluster { manager, file: path.to_owned(), members, slots, timing },
            imported: String::new(),
            overrides: Overrides::default(),
            data_dir: file.data_directory().map(Path::to_owned),
            tool: tool.into(),
            variables,
            launchers: Vec::new(),
            unit: None,
            is_first: known.is_none(),
            is_done: false,
            placement: Placement::First,
        };
        // A shadow, or a member that was set up by hand, keeps its place.
        let present = record.data_dir.as_deref().map_or(Ok(None), neighbors::owner_of)?;
        let port = match port {
            Some(port) => port,
            None => Neighbors::beside(present.as_ref())?.free_port("0.0.0.0", member_hosts::PORT),
        };
        let (mut account, mut cascades) = (Account::default(), Vec::new());
        if manager == Manager::Pgfo {
            read_own(&mut record, known.is_none())?;
        } else {
            let relative =
                || format!("{} has no absolute path of the data directory: write it there", path.display());
            let instance = running(
                record.data_dir.as_deref().ok_or_else(relative)?,
                &record,
                file.password().as_deref(),
            )?;
            find_launchers(&mut record, &instance)?;
            let mut noticed = Vec::new();
            let imported = match &mut file {
                ManagerFile::Patroni(patroni) => {
                    let members = running_patroni(&record, patroni)?;
                    let others = patroni_others(&mut record, patroni, &members)?;
                    cascades.extend(
                        members.iter().filter_map(|it| Some((name_of(&it.member), name_of(it.upstream()?)))),
                    );
                    let scheduled = members.iter().filter(|it| !it.scheduled_restart.is_empty());
                    noticed
                        .extend(scheduled.map(|it| {
                            format!("The scheduled restart of {} does not take place.", it.member)
                        }));
                    import::on_this_host(path, port, |host| patroni.import(&others, host))?
                }
                ManagerFile::Repmgr(repmgr) => {
                    let conninfo = repmgr.conninfo().map_err(|unfit| describe(&unfit, path))?;
                    let table = repmgr_query(&instance.bin_dir, conninfo, "TABLE repmgr.nodes")?;
                    let nodes = nodes_of_text(&table).map_err(|unfit| unfit.why)?;
                    record.former.slots = nodes.iter().map(Node::slot).collect();
                    cascades.extend(
                        nodes
                            .iter()
                            .filter_map(|it| it.cascade(&nodes))
                            .map(|(it, up)| (name_of(it), name_of(up))),
                    );
                    import::on_this_host(path, port, |host| repmgr.import(&nodes, host))?
                }
                ManagerFile::Pgfo => unreachable!("the manager is not pgfo"),
            };
            account = Account::of(&imported);
            account.noticed.extend(noticed);
            record.imported = imported.config;
        }
        if let Some(cluster) = cluster {
            record.imported =
                sections::overlaid(&record.imported, &format!("[cluster]\nname = {cluster:?}"), |_| true)?;
        }
        if manager != Manager::Pgfo {
            let imported = record.imported_config()?;
            let usual = || neighbors::placement_for(&imported.cluster.name, imported.postgres.is_some());
            record.placement = present.clone().map_or_else(usual, Ok)?;
            let is_taken = present.is_none()
                && imported.postgres.is_some()
                && neighbors::all()?.iter().any(|it| it.placement == record.placement);
            if is_taken {
                return Err(Refusal::refused(format!(
                    "this host already has a member of a cluster named {}: choose another name with `pgfo init --cluster`",
                    imported.cluster.name
                )));
            }
        }
        let mut former = Self::of_record(record)?;
        let Self { record, imported, local, .. } = &mut former;
        if record.former.members.is_empty() {
            let members = imported.membership.members();
            cascades
                .retain(|(name, upstream)| name != upstream && members.iter().any(|it| it.name == *upstream));
            let listed = |member: &Member| {
                let upstream = cascades
                    .iter()
                    .find(|(name, _)| *name == member.name)
                    .map(|(_, upstream)| upstream.clone());
                ListedMember { upstream, ..member.listed() }
            };
            record.former.members = members.iter().map(listed).collect();
        }
        if let Some((instance, server)) = local {
            crate::host::require_supported(server.unsupported)?;
            let unit = record.unit.insert(adoption::choose(&record.placement, instance, server)?);
            account.noticed.extend(unit::lost_variables(instance, unit));
            account.noticed.extend(postgres::delay_ms(server).map(|_| {
                "This standby keeps its replay delay. Until it has replayed the creation of pgfo's role, `pgfo status` reports that the other \
                 members cannot log in to it."
                    .to_owned()
            }));
        }
        Ok(Self { account: Some(account), ..former })
    }
}

fn running(data_dir: &Path, record: &Migration, password: Option<&str>) -> Result<Instance, Refusal> {
    let instance = instance::running_in(data_dir)?.ok_or_else(|| {
        let remedy = match record.former.manager {
            _ if matches!(systemd::is_active(&record.placement.unit(Unit::Daemon)), Ok(true)) => {
                "see `pgfo status`"
            }
            // A paused Patroni starts nothing by itself.
            Manager::Patroni => "start it with `patronictl restart SCOPE MEMBER`",
            _ => "start it",
        };
        Refusal::refused(format!(
            "PostgreSQL is not running in {}: {remedy}, and run this command again",
            data_dir.display()
        ))
    })?;
    if let Some(password) = password.filter(|_| Owner::named(USER).is_ok_and(|user| user == instance.owner)) {
        instance.try_password(password.to_owned());
    }
    Ok(instance)
}

/// Returns whether the manager names no other member as the primary. The lock of a stopped Patroni expires.
pub(super) fn is_leader(record: &Migration, imported: &Config) -> Result<bool, Refusal> {
    if record.former.manager != Manager::Patroni {
        return Ok(true);
    }
    Ok(patroni_members(record)?.iter().all(|it| !it.is_leader() || name_of(&it.member) == imported.node.name))
}

/// Reads a pgfo member that was set up by hand. The primary's daemon has to run, because only its clean stop pauses the other members.
fn read_own(record: &mut Migration, is_primary: bool) -> Result<(), Refusal> {
    let first = Placement::First.config();
    if !same_file(&record.former.file, &first) || is_primary && !systemd::is_active("pgfo.service")? {
        return Err(Refusal::refused(format!(
            "only a cluster that pgfo.service runs with {} can be converted: start it there, or specify the file of Patroni or repmgr",
            first.display()
        )));
    }
    let config = load_file(&first)?;
    if !config.membership.passive_members().is_empty() {
        return Err(Refusal::refused(
            "a passive location cannot be converted: remove its members, and invite them again afterwards",
        ));
    }
    if is_primary {
        let status = pgfo_operations::client::status(&config)?;
        if status.primary.as_ref() != Some(&config.node.name) || status.paused.is_some() {
            return Err(Refusal::refused(
                "this member is not the primary, or the cluster is paused: see `pgfo status`",
            ));
        }
        record.former.members =
            config.membership.members().iter().filter(|it| !it.removed).map(Member::listed).collect();
        // A cluster that was imported from Patroni still uses its slots.
        record.former.slots = record.former.members.iter().map(|it| Patroni::slot_of(&it.name)).collect();
    }
    record.data_dir = config.postgres.as_ref().map(|it| it.data_directory.clone());
    config.file_text().clone_into(&mut record.imported);
    record.overrides = config.overrides;
    Ok(())
}

/// Records the units and processes of the manager, and finds its command-line program beside them.
fn find_launchers(record: &mut Migration, instance: &Instance) -> Result<(), Refusal> {
    let services = starters::candidates(&[])?;
    let mut found = managers::of(&instance.data_dir, &managers::enabled(&services))?;
    found.retain(|it| it.manager == record.former.manager);
    // The manager of another cluster is not paused, and would stop its PostgreSQL.
    let processes = managers::running(instance.owner)
        .context("could not list the processes")?
        .iter()
        .filter(|it| it.manager == record.former.manager)
        .count();
    if let Some(unknown) = found.iter().find(|it| processes > 1 && it.data_directory().is_none()) {
        let name =
            unknown.unit.clone().or(unknown.pid.map(|pid| format!("the process {pid}"))).unwrap_or_default();
        let why = format!(
            "this host runs several instances of {}, and it is unknown which PostgreSQL {name} controls",
            unknown.manager
        );
        return Err(Refusal::refused(format!(
            "{why}: pause it, and start it with the absolute path of a configuration file that names its data directory"
        )));
    }
    let beside = found
        .iter()
        .map(|it| it.program.with_file_name(&record.tool))
        .chain([instance.bin_dir.join(&record.tool)]);
    if let Some(tool) = beside.into_iter().find(|it| it.is_absolute() && it.is_file()) {
        record.tool = tool;
    }
    let started = boot::started(&services);
    let of_unit = |name: String| Launcher::Unit { was_enabled: started.contains(&name), name };
    for other in found {
        let launcher = match (other.unit, other.pid) {
            (Some(unit), _) => of_unit(unit),
            (None, Some(pid)) => own_unit(pid)?
                .map_or_else(|| Launcher::Command(proc::arguments(pid).unwrap_or_default()), of_unit),
            (None, None) => continue,
        };
        if !record.launchers.contains(&launcher) {
            record.launchers.push(launcher);
        }
    }
    for reader in store_readers::vip_managers(record)? {
        record.launchers.extend(own_unit(reader.pid)?.map(of_unit));
    }
    Ok(())
}

/// Returns the permanent unit whose purpose is to run this process. A login session or a supervisor is no such unit.
fn own_unit(pid: i32) -> anyhow::Result<Option<String>> {
    let service = service::show(
        unit_of(pid).with_context(|| format!("could not find the unit of process {pid}"))?.as_slice(),
    )?
    .pop()
    .filter(|it| it.property("Transient") != "yes");
    Ok(service
        .filter(|it| it.property("MainPID") == pid.to_string() || OtherManager::of_service(it).is_some())
        .map(|it| it.name))
}

/// Returns the members in Patroni's store, and completes the configuration with what only the running Patroni knows.
fn running_patroni(record: &Migration, patroni: &mut Patroni) -> Result<Vec<PatroniMember>, Refusal> {
    let unreachable =
        |why| Refusal { exit: Exit::Unreachable, why: format!("could not ask Patroni: {why:#}") };
    let members = patroni_members(record).map_err(unreachable)?;
    patroni.major = Some(patroni_major(record).map_err(unreachable)?);
    patroni.is_synchronous_standby =
        members.iter().any(|it| it.is_synchronous() && Some(&*it.member) == patroni.member());
    Ok(members)
}

/// Returns Patroni's members: those of the invitation, or else those in its store.
fn patroni_others(
    record: &mut Migration,
    patroni: &Patroni,
    members: &[PatroniMember],
) -> Result<Vec<Another>, Refusal> {
    if !record.former.members.is_empty() {
        let servers = record
            .former
            .members
            .iter()
            .filter_map(|it| Some((&it.name, network::server_of(it.conninfo.as_deref()?)?)));
        return Ok(servers
            .map(|(name, (host, port))| Another::parse(&format!("{name}=[{host}]:{port}")))
            .collect::<Result<_, _>>()?);
    }
    if patroni.has_section("citus") || !members.iter().any(PatroniMember::is_leader) {
        return Err(Refusal::refused(
            "Patroni has no leader, or this is a standby cluster or a Citus group, which pgfo does not support: see `patronictl list`",
        ));
    }
    if let Some(it) = members.iter().find(|it| !it.is_running()) {
        return Err(Refusal::refused(format!(
            "Patroni reports {} as {:?}: repair that member, or stop and disable Patroni there and add the host after the migration",
            it.member, it.state
        )));
    }
    record.former.slots = members.iter().map(|it| Patroni::slot_of(&it.member)).collect();
    Ok(patroni.listed(&Vec::from_iter(members.iter().map(|it| (it.member.as_str(), it.host.as_str()))))?)
}

/// Returns the result of a query as CSV. It runs as PostgreSQL's user, whose password file and certificates repmgr's `conninfo` may need.
pub(super) fn repmgr_query(bin_dir: &Path, conninfo: &str, sql: &str) -> Result<String, Refusal> {
    let mut parameters = ConnInfo::parameters_of(conninfo).context("repmgr's conninfo is invalid")?;
    let mut psql = Owner::named(USER)?.command(&bin_dir.join("psql"));
    psql.envs(parameters.remove("password").map(|it| ("PGPASSWORD", it)))
        .env("PGCONNECT_TIMEOUT", "10")
        .current_dir("/");
    psql.args(["-Xqw", "--csv", "-c", sql, "-d", &ConnInfo::of_parameters(&parameters)]);
    let output = psql.run(Limit::BRIEF).context("could not run psql")?;
    if !output.status.success() {
        let why =
            format!("could not query a node of repmgr: {}", String::from_utf8_lossy(&output.stderr).trim());
        return Err(Refusal { exit: Exit::Unreachable, why });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
