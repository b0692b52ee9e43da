//! `pgfo join`: makes this host the member that an invitation names. It writes the member's files, copies the data, starts
//! PostgreSQL and pgfo, and finally gives the member its vote. After any interruption, the next run continues.

mod catch_up;
pub(crate) mod configuration;
mod directory;
mod paths;
mod place;
mod port;
mod steps;
mod vote;

use super::clone::CopyArgs;
use super::consent::Consent;
use super::home::Home;
use super::host::{self, Beside, config_text, own_address};
use super::http_option::HttpOption;
use super::init::renew;
use super::migration::{Former, shadow};
use super::pipe::say;
use super::report::{Key, Report};
use super::{keys, load, member};
use anyhow::Context as _;
use configuration::PrimaryConfiguration;
use pgfo_config::{Config, Http, Member, PeerAddress, Placement, Unit, is_name, read_duration};
use pgfo_core::Nanos;
use pgfo_events::ListedMember;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::ConnInfo;
use pgfo_postgres::rejoin::free_bytes;
use pgfo_set_up::access::Access;
use pgfo_set_up::invitation::{ADD_WAL_STORE, Invitation};
use pgfo_set_up::neighbors::{self, Neighbors, Resource};
use pgfo_set_up::network;
use pgfo_set_up::settings::{self, Changes, SetupOptions};
use pgfo_set_up::sources::{self, Sources};
use pgfo_set_up::witness;
use place::{Data, LocalInstallation, Search};
use std::path::{Path, PathBuf};
use std::time::Duration;
use steps::Joining;
pub(super) use vote::become_member;

/// A new member waits out the longest lease that the cluster has ever had, which a preset can make 68 s.
const AGREED_WITHIN: Duration = Duration::from_secs(120);

/// Arguments of `pgfo join`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the member has joined; 2 the file is not an invitation; 5 refused; 6 timed out waiting for \
         replication; 7 no primary is reachable; 70 failed. Run the command again to continue."
)]
pub struct JoinArgs {
    /// The invitation file that `pgfo invite` wrote.
    #[arg(required_unless_present_all = ["manager_config", "dry_run"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    http: HttpOption,
    /// Data directory to use, if pgfo cannot determine it.
    #[arg(long, value_name = "DIR")]
    data_directory: Option<PathBuf>,
    /// In a migration: this host's configuration of the other failover manager. The default is the file that the running manager uses.
    /// With --dry-run and no invitation, the command checks this host before the migration begins.
    #[arg(long, value_name = "FILE", conflicts_with = "data_directory")]
    manager_config: Option<PathBuf>,
    /// Checks everything and shows what would be done, but changes nothing.
    #[arg(long)]
    dry_run: bool,
    /// Does not test the network paths to and from the other members.
    #[arg(long)]
    skip_network_test: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    /// How long to wait for replication to start after the copy. By default, the wait ends once the standby has not gained on the
    /// primary for 10 minutes.
    #[arg(long, value_name = "TIME", value_parser = read_duration)]
    timeout: Option<Nanos>,
}

/// Runs the command.
pub fn run(args: &JoinArgs) -> anyhow::Result<Exit> {
    let mut report = Report::interactive(args.json, args.dry_run, Key::ALL);
    let joined = host::only_root("pgfo join").and_then(|()| match (&args.file, &args.manager_config) {
        (Some(file), _) => join(args, file, &mut report),
        (None, file) => Former::check_standby(file.as_deref().context("no file was specified")?, &mut report),
    });
    report.finish(joined.map(|()| Exit::Ok))
}

fn join(args: &JoinArgs, file: &Path, report: &mut Report) -> Result<(), Refusal> {
    let invitation = Invitation::read(file)?;
    let Invitation { cluster, member, .. } = &invitation;
    let listed = invitation.members.members.iter().find(|m| m.name == *member);
    let listed = listed.context("the invitation names no member")?;
    if listed.conninfo.is_some() {
        host::only_with_pidfds()?;
    }
    let address = own_address(&listed.address)
        .map_err(|it| Refusal { why: format!("this invitation is for {member}, and {}", it.why), ..it })?;
    host::only_with_systemd()?;
    let home = home_for(&invitation, listed)?;
    let mut former = Former::of_invitation(&invitation, args.manager_config.as_deref(), &home)?;
    let home = former.as_ref().map_or(home, |it| Home::packaged(it.placement().clone()));
    crate::select::name_if_shared(&home.placement, &invitation.cluster);
    let neighbors = Neighbors::of(&home.placement)?;
    let remedy = format!("invite this host with --address {}:PORT", address.host());
    host::require_unclaimed(&neighbors, &Resource::Port(address.host().to_owned(), address.port()), &remedy)?;
    if let Some(former) = former.as_ref().filter(|_| invitation.is_shadow) {
        return shadow::join(former, &invitation, args.dry_run, report);
    }
    let configured = if former.as_ref().map_or(Ok(false), Former::replaces_daemon)? {
        None
    } else {
        host::configured_in(&home)?
    };
    args.consent.require_same(configured.as_ref())?;
    args.http.require_same(configured.as_ref())?;
    if has_joined(&invitation, configured.as_ref(), former.as_ref())? {
        say(&format!("{member} has already joined {cluster}: nothing to do"));
        return Ok(());
    }
    invitation.require_current()?;
    if !args.skip_network_test {
        let unit = if former.is_some() && shadow::is_set_up(&home.placement)? {
            home.placement.unit(Unit::Shadow)
        } else {
            home.unit()
        };
        paths::require_open(&invitation, &address, &unit, report)?;
    }
    if !args.dry_run {
        keys::redeem(&invitation)?;
    }
    let sources = sources(&invitation, &home)?;
    let primary = sources.primary().map_err(|why| Refusal { exit: Exit::Unreachable, why })?;
    host::require_supported(primary.unsupported)?;
    let primary = PrimaryConfiguration::read(primary, &invitation, configured.as_ref(), report)?;
    let http = match configured {
        Some(_) => None,
        // A further witness needs no health checks, and another cluster may have the primary's port.
        None => args.http.or_imported(former.as_ref().map(|it| &it.imported), || {
            let inherited = primary.http().filter(|_| !matches!(home.placement, Placement::Witness(_)));
            args.http.settings((&home.placement, member), &address, inherited, &neighbors)
        })?,
    };
    if let Some(ip) = primary.vip().filter(|_| listed.conninfo.is_some()) {
        host::require_unclaimed(
            &neighbors,
            &Resource::VirtualAddress(ip),
            "change it in one of the clusters with `pgfo set vip.address=…`",
        )?;
    }
    if let Some(former) = &former {
        former.check(primary.vip(), args.dry_run, report)?;
    }
    let (place, changes) = match &listed.conninfo {
        Some(_) => data_member(
            args,
            (&invitation, listed),
            (&home.placement, &neighbors),
            (configured.as_ref(), former.as_ref()),
            (&sources, &primary),
            report,
        )?,
        None => (None, Changes::default()),
    };
    let joining = Joining {
        args,
        invitation: &invitation,
        home: &home,
        primary: &primary,
        sources: &sources,
        changes: &changes,
        http: http.as_ref(),
        place: place.as_ref(),
        former: former.as_ref(),
    };
    let steps = joining.steps(configured.is_some());
    report.changes.extend(steps.iter().flat_map(|step| joining.describe(*step)));
    former.iter().for_each(|former| former.account(&mut report.changes));
    if args.dry_run {
        report.print_changes();
        say(&format!("{member} can join {cluster}; nothing was changed"));
        return Ok(());
    }
    report.changed = true;
    steps.into_iter().try_for_each(|step| joining.perform(step))?;
    let config = load(&home.config)?;
    match &mut former {
        Some(former) => former.complete()?,
        None => advise(&config),
    }
    if home.placement != Placement::First {
        say(&format!(
            "This member runs as {}. Pass --cluster {cluster} to the commands on this host.",
            home.unit()
        ));
    }
    // The member has joined, so a test that cannot run does not fail the command.
    if !args.skip_network_test
        && let Err(failure) = paths::test_own_postgres(&config, report)
    {
        report.warn(format!(
            "could not test whether the other members can connect to this host: {}; check `pgfo status`",
            failure.why
        ));
    }
    Ok(())
}

/// Returns whether nothing is left to do, and refuses an invitation that does not fit this host's configuration.
fn has_joined(
    invitation: &Invitation,
    configured: Option<&Config>,
    former: Option<&Former>,
) -> Result<bool, Refusal> {
    let Invitation { cluster, member, .. } = invitation;
    if let Some(config) = configured {
        if config.cluster.name != *cluster {
            return Err(host::occupied(config));
        }
        if config.node.name != *member {
            let (is, of) = (&config.node.name, &config.cluster.name);
            let why =
                format!("this invitation is for {member}, but this host is member {is} of cluster {of}");
            return Err(Refusal::refused(why));
        }
        if invitation.keep_wal && config.wal_store.is_none() {
            let why = format!(
                "the invitation is for a witness that keeps WAL, but {member} is configured without a WAL store"
            );
            return Err(Refusal::refused(format!("{why}: {ADD_WAL_STORE}")));
        }
        if keys::has_used(config, invitation)
            && former.is_none_or(|it| it.is_complete(config))
            && member::members(config).is_ok_and(|now| now.find(member).is_some_and(|m| m.member.votes))
        {
            return Ok(true);
        }
        // The other members would take the record for one of their own upgrade.
        if pgfo_host::upgrade::record(&config.log.directory)?.is_some() {
            return Err(Refusal::refused(
                "this host has left the cluster during a major upgrade: run `pgfo init --undo --force` first",
            ));
        }
    } else if invitation.key.is_empty() {
        return Err(Refusal::refused(format!(
            "{member} had already joined {cluster} when this file was written: to replace its host, run `pgfo member remove \
             {member}` on a member, and invite it again"
        )));
    }
    Ok(false)
}

/// Returns the place of the new member. It is a further member if the host has a member of another cluster.
fn home_for(invitation: &Invitation, listed: &ListedMember) -> Result<Home, Refusal> {
    let cluster = &invitation.cluster;
    if !is_name(cluster) {
        return Err(format!("the invitation has the invalid cluster name {cluster:?}").into());
    }
    let home = Home::packaged(neighbors::placement_for(cluster, listed.conninfo.is_some())?);
    if matches!(home.placement, Placement::Witness(_)) && cluster.len() > witness::NAME_MAX {
        let why = format!(
            "a host can be a further witness only for a cluster whose name has at most {} characters",
            witness::NAME_MAX
        );
        return Err(Refusal::refused(format!("{why}: choose another host")));
    }
    // A second cluster of the same name would otherwise replace the keys of the first.
    let is_namesake = |config: &Config| {
        let is_invited = |it: &Member| {
            invitation.members.members.iter().any(|other| other.address == it.address.to_string())
        };
        !config.membership.members().iter().filter(|it| it.conninfo.is_some()).any(is_invited)
    };
    if Config::load(&home.config).is_ok_and(|(config, _)| is_namesake(&config)) {
        return Err(Refusal::refused(format!(
            "this host is a member of another cluster named {cluster}, and clusters on one host need different names: choose another \
             host, or run `pgfo init --undo --force --cluster {cluster}` if that cluster no longer exists"
        )));
    }
    Ok(home)
}

/// Writes the member's own files. The configuration is written last, because the next run takes it as proof that the other
/// files exist.
pub(super) fn write_config(
    home: &Home,
    invitation: &Invitation,
    beside: Option<&Beside>,
    http: Option<&Http>,
    primary: &PrimaryConfiguration,
    former: Option<&Former>,
) -> Result<(), Refusal> {
    let Invitation { cluster, member, members, ca, certificate, key, .. } = invitation;
    home.write_certificates(member, ca, certificate, key)?;
    host::store_state(home, cluster, primary.overrides(), Some(invitation))?;
    // The member's own vote counts once it has joined, and so do those of the members that a migration or a supervisor adds with it.
    let joins = |name: &String| {
        name == member || home.supervised.is_some() || former.is_some_and(|it| it.names().contains(&name))
    };
    let soon = members.members.iter().map(|m| ListedMember { votes: m.votes || joins(&m.name), ..m.clone() });
    let text = config_text(home, cluster, member, beside, http, &soon.collect::<Vec<_>>());
    let store = "\n# In quorum mode, this witness keeps the WAL that a data member lacks.\n[wal_store]\nsize_max = \"1GB\"\n";
    primary.write_config(home, &(text + if invitation.keep_wal { store } else { "" }), former)
}

/// Finds the existing or future data directory, checks the primary's configuration, and writes pgfo's own. A dry run
/// returns `None` if it would have to create or start an instance first. A migration writes the returned changes itself.
fn data_member(
    args: &JoinArgs,
    (invitation, listed): (&Invitation, &ListedMember),
    (placement, neighbors): (&Placement, &Neighbors),
    (configured, former): (Option<&Config>, Option<&Former>),
    (sources, configuration): (&Sources, &PrimaryConfiguration),
    report: &mut Report,
) -> Result<(Option<LocalInstallation>, Changes), Refusal> {
    let unreachable = |why| Refusal { exit: Exit::Unreachable, why };
    let primary = sources.primary().map_err(unreachable)?;
    sources.copied(args.copy.from.as_deref()).map_err(unreachable)?;
    let before = configured
        .or(former.map(|it| &it.imported))
        .and_then(|config| config.postgres.as_ref())
        .map(|postgres| &postgres.data_directory);
    let given = before.or(args.data_directory.as_ref()).map(PathBuf::as_path);
    let (host, port) =
        listed.conninfo.as_deref().and_then(network::server_of).unwrap_or_else(|| (String::new(), 5432));
    let name = &directory::debian_name(placement, &invitation.cluster, port);
    let search = Search {
        name,
        primary,
        placement,
        neighbors,
        data_dir: &directory::choose(primary, given, (name, port), neighbors)?,
        host: &host,
        port,
        access: &invitation.access,
        keeps_rules: configuration.keeps_rules() || former.is_some(),
        former,
        resumes: configured.is_some(),
    };
    if former.is_none() {
        let (data_dir, bin_dir) = place::directories(&search)?;
        configuration.check((&data_dir, &bin_dir), args.copy.allow_missing, report)?;
    }
    let Some(place) = place::prepared(&search, args.dry_run, report)? else {
        return Ok((None, Changes::default()));
    };
    if let Some(other) = &primary.namesake
        && !matches!(place.data, Data::Streams(_))
    {
        let (member, primary) = (&invitation.member, &primary.name);
        let why =
            format!("{member} already streams from {primary}, at {other}: this invitation has been used");
        return Err(Refusal::refused(why));
    }
    if !args.dry_run {
        place.units().try_drop_in()?;
        report.changed = true;
    }
    if let Data::Streams(instance) | Data::Empty(Some(instance)) = &place.data {
        let options = SetupOptions {
            host: PeerAddress::parse(&listed.address)
                .map(|address| address.host().to_owned())
                .unwrap_or_default(),
            vip: configuration.vip(),
            held_bytes: 0,
            is_alone: false,
            free_bytes: free_bytes(&instance.data_dir).context("could not determine the free disk space")?,
            only: former.is_none().then(|| configuration.set_by_pgfo()),
        };
        let server = settings::inspect(instance)?;
        let server = if former.is_some() { server.without_command_line() } else { server };
        let access = Access { local_role: place.local_role, ..invitation.access.clone() };
        let changes = settings::changes(&server, &options, &access);
        let changes = changes.map_err(|why| Refusal::refused(why.to_string()))?;
        if args.dry_run || former.is_some() {
            return Ok((Some(place), changes));
        }
        changes.write()?;
        if matches!(place.data, Data::Streams(_)) && !changes.is_empty() {
            renew(instance, &changes, false)?;
        }
        if let (Data::Streams(_), Some(delay)) = (&place.data, args.copy.delay_ms()) {
            instance.ask(&format!("ALTER SYSTEM SET recovery_min_apply_delay = '{delay}'"))?;
            instance.ask("SELECT pg_reload_conf()")?;
        }
    }
    Ok((Some(place), Changes::default()))
}

pub(super) fn sources(invitation: &Invitation, home: &Home) -> anyhow::Result<Sources> {
    let members = invitation.members.members.iter().filter(|m| !m.removed);
    let mut with_postgres = Vec::new();
    for (name, conninfo) in members.filter_map(|m| Some((m.name.clone(), m.conninfo.as_ref()?))) {
        // The password file is written only after all checks have passed.
        let mut parameters =
            ConnInfo::parameters_of(conninfo).with_context(|| format!("conninfo of {name}"))?;
        if invitation.role() != pgfo_set_up::role::ROLE {
            parameters.insert("user".to_owned(), invitation.role());
        }
        if home.placement != Placement::First {
            parameters.insert("passfile".to_owned(), home.passwords.display().to_string());
        }
        if !invitation.password.is_empty() {
            parameters.insert("password".to_owned(), invitation.password.clone());
        }
        let text = ConnInfo::of_parameters(&parameters);
        let login = invitation.protected.login(&name, &text).unwrap_or(text);
        with_postgres.push((name, login));
    }
    sources::inspect(&with_postgres, &invitation.member)
}

/// Reminds the operator of the routing that does not know this member yet.
fn advise(config: &Config) {
    if config.postgres.is_some() && config.http.is_some() {
        say(
            "If you use a load balancer, add this member to it: `pgfo haproxy` prints the new configuration.",
        );
    }
    if config.postgres.is_some() && !config.poolers.is_empty() {
        say("Each PgBouncer needs a file for this member: run `pgfo pgbouncer` on its host.");
    }
}
