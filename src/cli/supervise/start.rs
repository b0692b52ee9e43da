//! Brings the member up: creates the cluster or joins it, and starts the daemon and PostgreSQL. Each step continues after an
//! interruption.

use super::addresses;
use super::create;
use super::exchange::{Question, Reply};
use super::note::note;
use super::restore;
use super::server::{Server, exists};
use super::settings;
use super::supervisor::Supervisor;
use super::volume::create_private;
use crate::init::choices;
use crate::join::configuration::PrimaryConfiguration;
use crate::report::Report;
use crate::{host, join};
use anyhow::Context as _;
use pgfo_api::upgrade::Phase;
use pgfo_config::{Config, Replication};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::Postmaster;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use pgfo_set_up::files;
use pgfo_set_up::invitation::Invitation;
use pgfo_set_up::transfer::sections;
use pgfo_system::control_file::ControlFile;
use pgfo_system::finding::Check;
use pgfo_system::limited::read_to_string;
use pgfo_system::os::if_there;
use rustix::process::Signal;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// This file exists from a member's invitation until it has its vote.
const JOINING: &str = "joining";
/// This file has a line for the authority of each secret that the member has used, the current one last.
const AUTHORITIES: &str = "authorities";
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// A reason for waiting is logged again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
/// How long one attempt waits for a daemon or a standby.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);

pub(super) fn run(supervisor: &Arc<Supervisor>) -> Result<(), Refusal> {
    let (home, identity) = (&supervisor.home, &supervisor.peers.identity);
    let existing = supervisor.config()?;
    existing.iter().try_for_each(|config| require_same(supervisor, config))?;
    accept_secret(supervisor, existing.is_some())?;
    home.write_certificates(&supervisor.me.name, &identity.ca, &identity.certificate, &identity.key)?;
    match &existing {
        Some(config) => {
            addresses::update_listeners(supervisor, config)?;
            keep_asynchronous(supervisor, config)?;
        }
        None => set_up(supervisor)?,
    }
    let (config, joining) = (crate::load(&home.config)?, home.state.join(JOINING));
    let server = supervisor.server()?;
    let had_data = server.as_ref().map(Server::has_data).transpose()?.unwrap_or(false);
    if let Some(server) = server.as_ref().filter(|_| joining.exists()) {
        retry(true, || copy(supervisor, server, &config))?;
    }
    // The daemon may start PostgreSQL.
    retry(true, || configure(supervisor))?;
    supervisor.processes.start_daemon();
    retry(true, || host::await_report(&config, ATTEMPT_MAX, |_| Ok(())))?;
    // A rejoin may wait for the new addresses, and recording them needs a primary. No failure of a move stops the member.
    let shared = Arc::clone(supervisor);
    std::thread::spawn(move || {
        retry(true, || addresses::follow(&shared).map_err(|it| Refusal::refused(it.why)))
    });
    retry(true, || start_postgres(supervisor, &config))?;
    // The daemon's log shows why it cannot reach the others.
    retry(false, || renew_membership(supervisor, &config))?;
    if exists(&joining)? {
        retry(true, || join::become_member(home, &config, Some(ATTEMPT_MAX), had_data, None))?;
        files::remove(&joining)?;
    }
    Ok(())
}

/// Records the option's choice of asynchronous replication, which releases before 0.7 did not write to the file.
fn keep_asynchronous(supervisor: &Supervisor, config: &Config) -> anyhow::Result<()> {
    if supervisor.args.replication != Ok(Replication::ASYNCHRONOUS) || !config.awaits_default_mode() {
        return Ok(());
    }
    let text = pgfo_system::limited::read_to_string(&supervisor.home.config)?;
    let text =
        sections::overlaid(&text, &choices::sections(Some(Replication::ASYNCHRONOUS), None), |_| true)?;
    files::change(&supervisor.home.config, |_| text.clone().into_bytes())
}

/// C4: writes PostgreSQL's settings, and reports the options that this member does not use.
fn configure(supervisor: &Supervisor) -> Result<(), Refusal> {
    let mut found: Vec<_> =
        supervisor.args.mistakes().map(|what| (what, "correct it, and restart the container")).collect();
    if restore::is_ignored(supervisor)? {
        let what = "the backup in PGFO_RESTORE_FROM was not restored as requested, because the volume already has a cluster";
        found.push((what.to_owned(), "restore it on new volumes, as a Compose project or Helm release with an unused name, or unset that variable"));
    }
    if let Some(server) = supervisor.server()? {
        if server.port != supervisor.args.port {
            found.push((
                format!("PostgreSQL keeps its port {}", server.port),
                "restore PGPORT, or replace the member",
            ));
        }
        if supervisor.args.data_directory.as_ref().is_some_and(|it| *it != server.data_dir) {
            note(format!("the data directory is {}, whatever PGDATA says", server.data_dir.display()));
        }
        // A copy that is under way keeps the settings with which it began.
        if server.has_data()?
            || supervisor.config()?.as_ref().map(rejoin_of).transpose()? == Some(RejoinState::Free)
        {
            create_private(&server.data_dir)?;
            if let Some(config) = supervisor.config()? {
                pgfo_set_up::ssl::keep_certificate(&config.log.directory, &config.node.name)?;
            }
            let kept = |why| {
                (
                    format!("PostgreSQL keeps its previous settings, not those of its options: {why}"),
                    "correct the options, and restart the container",
                )
            };
            found.extend(settings::apply(supervisor, &server)?.map(kept));
            // The first logins of the other members must find TLS. The daemon repeats a failed attempt, and reports it.
            if let Err(why) = settings::switch_ssl_on(supervisor, &server) {
                note(format!("could not switch ssl on: {why:#}"));
            }
        }
    }
    Ok(supervisor.report(Check::Options, found)?)
}

/// Reads the configuration files that the options name again, and reloads a running PostgreSQL.
pub(super) fn reload(supervisor: &Supervisor) -> Result<(), Refusal> {
    let postmaster = supervisor.server()?.and_then(|server| Postmaster::open(&server.data_dir).ok());
    let Some(postmaster) = postmaster.filter(|_| supervisor.home.config.exists()) else { return Ok(()) };
    configure(supervisor)?;
    Ok(postmaster.signal(Signal::HUP).context("could not signal the postmaster")?)
}

/// Repeats an attempt until it succeeds, or fails for a reason that only the operator can remove.
fn retry<T>(is_logged: bool, mut attempt: impl FnMut() -> Result<T, Refusal>) -> Result<T, Refusal> {
    let (mut pause, mut logged) = (RETRY_MIN, None::<(String, Instant)>);
    loop {
        match attempt() {
            Err(Refusal { exit, why }) if exit != Exit::Usage => {
                if is_logged
                    && logged
                        .as_ref()
                        .is_none_or(|(last, at)| *last != why || at.elapsed() > REMINDER_INTERVAL)
                {
                    note(&why);
                    logged = Some((why, Instant::now()));
                }
            }
            outcome => return outcome,
        }
        std::thread::sleep(pause);
        pause = (pause * 5 / 4).min(RETRY_MAX);
    }
}

/// Records the authority of this start's secret. The daemon retires its previous key for good (K3), so a mistyped secret must not
/// reach it.
fn accept_secret(supervisor: &Supervisor, is_member: bool) -> Result<(), Refusal> {
    let (file, args) = (supervisor.home.state.join(AUTHORITIES), &supervisor.args);
    let text =
        if_there(read_to_string(&file)).with_context(|| format!("could not read {}", file.display()))?;
    let text = text.filter(|_| is_member).unwrap_or_default();
    let own =
        supervisor.peers.identity.material.authorities().iter().map(ToString::to_string).collect::<String>();
    if text.lines().last() == Some(&own) {
        return Ok(());
    }
    if text.lines().any(|line| line == own) {
        let why = "PGFO_SECRET was replaced, and its keys are retired";
        return Err(
            format!("{why}: start with the secret that replaced it, or give all members a new one").into()
        );
    }
    retry(true, || {
        let others = args.all().filter(|member| !text.is_empty() && **member != supervisor.me);
        let replies = others.map(|member| (member, supervisor.peers.ask(member, &Question::Greet)));
        let reasons: Vec<String> = replies
            .filter(|(_, it)| !matches!(it, Reply::Greeted))
            .map(|(member, it)| it.reason(&member.name))
            .collect();
        if reasons.len() * 2 < args.all().count() {
            return Ok(());
        }
        Err(Refusal::refused(format!(
            "PGFO_SECRET differs from that of the last start: restore it, or give most members the new one; {}",
            reasons.join("; ")
        )))
    })?;
    Ok(files::write(&file, &format!("{text}{own}\n"), 0o600, supervisor.home.user()?)?)
}

/// Refuses options that contradict the volume's configuration, which is written only once.
fn require_same(supervisor: &Supervisor, config: &Config) -> Result<(), Refusal> {
    let describe = |name: &str, cluster: &str, is_witness: bool| {
        format!("the {} {name} of the cluster {cluster}", if is_witness { "witness" } else { "data member" })
    };
    let has = describe(&config.node.name, &config.cluster.name, config.postgres.is_none());
    let wants = describe(&supervisor.me.name, &supervisor.args.cluster, supervisor.given.is_none());
    if has != wants {
        return Err(Refusal::refused(format!(
            "the volume belongs to {has}, but this is {wants}: give each member its own volume"
        )));
    }
    let is_moved = config.node.run_directory != supervisor.run_directory
        || config.postgres.as_ref().is_some_and(|it| !it.data_directory.starts_with(&supervisor.args.volume));
    if is_moved {
        return Err(Refusal::refused(format!(
            "{} has another volume or run directory than this start: restore the earlier settings",
            supervisor.home.config.display()
        )));
    }
    Ok(())
}

/// C1: asks the other members for an invitation. Returns `None` if every one of them answers that it knows no cluster.
fn ask_all(supervisor: &Supervisor) -> Result<Option<(Invitation, bool)>, Refusal> {
    let (question, mut reasons) = (Question::Join(supervisor.listed()?), Vec::new());
    for member in supervisor.args.all().filter(|member| **member != supervisor.me) {
        match supervisor.peers.ask(member, &question) {
            Reply::Invited { invitation, is_new } => return Ok(Some((*invitation, is_new))),
            Reply::NoCluster => {}
            other => reasons.push(other.reason(&member.name)),
        }
    }
    if reasons.is_empty() {
        Ok(None)
    } else {
        Err(Refusal::refused(format!("waiting for the other members: {}", reasons.join("; "))))
    }
}

/// Writes the configuration of a member that has none.
fn set_up(supervisor: &Supervisor) -> Result<(), Refusal> {
    let first = supervisor.args.first()?;
    supervisor.server()?.iter().try_for_each(|server| create::discard_unfinished(supervisor, server))?;
    let is_joined = retry(true, || match ask_all(supervisor)? {
        Some((invitation, _)) => accept(supervisor, invitation).map(|()| true),
        None if *first == supervisor.me => Ok(false),
        None => Err(Refusal::refused(format!("waiting for {} to create the cluster", first.name))),
    })?;
    supervisor.server()?.iter().filter(|_| !is_joined).try_for_each(|server| create::run(supervisor, server))
}

fn accept(supervisor: &Supervisor, invitation: Invitation) -> Result<(), Refusal> {
    let identity = &supervisor.peers.identity;
    let (ca, certificate, key) = (identity.ca.clone(), identity.certificate.clone(), identity.key.clone());
    let invitation = Invitation { ca, certificate, key, ..invitation };
    let sources = join::sources(&invitation, &supervisor.home)?;
    let primary = sources.primary().map_err(Refusal::refused)?;
    let server =
        supervisor.server()?.map(|it| it.of_major(&supervisor.args.volume, primary.major)).transpose();
    let server = server.map_err(|why| format!("could not copy {}: {}", primary.name, why.why))?;
    if let Some(server) = &server {
        let control = ControlFile::read(&server.data_dir);
        if server.has_data()? && !control.is_ok_and(|it| it.system_id().0.to_string() == primary.system_id) {
            let why = format!("{} has data that does not belong to the cluster", server.data_dir.display());
            return Err(format!("{why}: give this member an empty volume").into());
        }
    }
    let configuration = PrimaryConfiguration::read(primary, &invitation, None, &mut Report::default())?;
    note(format!("joining the cluster {}, whose primary is {}", invitation.cluster, primary.name));
    begin_joining(supervisor, &invitation)?;
    join::write_config(
        &supervisor.home,
        &invitation,
        server.map(|it| supervisor.beside(&it)).as_ref(),
        Some(&supervisor.http()),
        &configuration,
        None,
    )
}

fn begin_joining(Supervisor { home, .. }: &Supervisor, invitation: &Invitation) -> anyhow::Result<()> {
    files::write(&home.state.join(JOINING), "", 0o600, home.user()?)?;
    home.write_passwords(&invitation.role(), &invitation.password, invitation.local_password.as_deref())
}

/// Joins again after a removal, or completes the creation of the cluster.
fn renew_membership(supervisor: &Supervisor, config: &Config) -> Result<(), Refusal> {
    match ask_all(supervisor)? {
        Some((invitation, true)) => Ok(begin_joining(supervisor, &invitation)?),
        Some((_, false)) => Ok(()),
        None => {
            // E10: a first member that was sealed before its first election is not adopted automatically.
            let status = Supervisor::status(config)?;
            let is_sealed = matches!(&status.members[..], [only] if only.sealed == Some(true));
            if status.announced.is_none() && !is_sealed {
                return Err(Refusal::refused("the first election has not ended"));
            }
            if status.announced.is_none() { step(supervisor, &["adopt", &config.node.name]) } else { Ok(()) }
        }
    }
}

fn rejoin_of(config: &Config) -> anyhow::Result<RejoinState> {
    rejoin_state(&config.log.directory).context("could not read the rejoin state")
}

fn step(supervisor: &Supervisor, arguments: &[&str]) -> Result<(), Refusal> {
    let status = supervisor.processes.step(&mut supervisor.home.pgfo(arguments)?)?;
    let failed = || Refusal::refused(format!("`pgfo {}` failed, and is repeated", arguments.join(" ")));
    status.success().then_some(()).ok_or_else(failed)
}

fn copy(supervisor: &Supervisor, server: &Server, config: &Config) -> Result<(), Refusal> {
    if server.has_data()? && rejoin_of(config)? == RejoinState::Free {
        return Ok(());
    }
    create_private(&server.data_dir)?;
    step(supervisor, &["clone", "--keep-configuration"])
}

/// Starts PostgreSQL once. After that, the daemon restarts it (E12).
fn start_postgres(supervisor: &Supervisor, config: &Config) -> Result<(), Refusal> {
    let Some(server) = supervisor.server()?.filter(|it| Postmaster::open(&it.data_dir).is_err()) else {
        return Ok(());
    };
    if rejoin_of(config)? != RejoinState::Free {
        return Err(Refusal::refused("PostgreSQL starts when the rejoin has ended; see `pgfo status`"));
    }
    let (has_data, upgrade) = (server.has_data()?, supervisor.upgrade()?);
    // U1: the command that continues the upgrade copies the data, and starts PostgreSQL.
    if let Some(record) =
        upgrade.filter(|it| !it.phase.allows_start() || !has_data && it.phase != Phase::Complete)
    {
        let (what, remedy) = record.describe(&config.node.name);
        note(format!("PostgreSQL stays stopped, because {what}; {remedy}"));
        return Ok(());
    }
    if has_data {
        return step(supervisor, &["postgres", "start"]);
    }
    step(supervisor, &["rejoin", "--rebuild"])
}
