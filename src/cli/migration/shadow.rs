//! Sets up a shadow beside another failover manager. The shadow logs in as that manager does, so PostgreSQL needs no change.

use super::Former;
use super::cluster::{VALID_FOR, announce, write_invitation};
use crate::home::Home;
use crate::pipe::say;
use crate::plan::Plan;
use crate::report::Report;
use crate::{cert, host, load_file};
use anyhow::Context as _;
use pgfo_events::{ListExtensions, MemberList};
use pgfo_host::exit::Refusal;
use pgfo_operations::certificates::CERTIFICATE_DAYS;
use pgfo_operations::dialog::Consent;
use pgfo_operations::leave;
use pgfo_set_up::access::Access;
use pgfo_set_up::files::{self, CONFIG, Owner};
use pgfo_set_up::invitation::Invitation;
use pgfo_set_up::migration::Migration;
use pgfo_set_up::systemd;
use std::path::Path;
use std::time::Duration;

pub(crate) const UNIT: &str = "pgfo-shadow.service";
/// The shadows have an authority of their own, so that the cluster never admits one of them.
const AUTHORITY: &str = "/etc/pgfo/shadow/authority";
const DIRECTORY: &str = "/etc/pgfo/shadow";

pub(crate) fn is_set_up() -> anyhow::Result<bool> {
    Ok(Path::new(CONFIG).exists()
        && !systemd::is_active("pgfo.service")?
        && (systemd::is_active(UNIT)? || systemd::run(&["is-enabled", UNIT]).is_ok()))
}

/// Removes the shadow's authority and its copy of the manager's password.
pub(super) fn remove_files() -> anyhow::Result<()> {
    files::remove(Path::new(DIRECTORY))
}

fn plan(former: &Former) -> Result<Plan, Refusal> {
    if Migration::exists() || Path::new(CONFIG).exists() && !is_set_up()? {
        return Err(Refusal::refused(format!(
            "a shadow needs a host on which pgfo is not set up, but {CONFIG} exists or a migration has begun"
        )));
    }
    let (mut plan, manager) = (Plan::default(), former.manager());
    plan.add(
        format!("Write {CONFIG} with the settings of {manager}, and this member's certificate."),
        Vec::new(),
    );
    if former.password().is_some() {
        plan.add(
            format!("Copy the password with which {manager} logs in to {DIRECTORY}/pgpass."),
            Vec::new(),
        );
    }
    plan.add(
        format!("Start {UNIT}, and enable it at boot. PostgreSQL and {manager} are not changed."),
        Vec::new(),
    );
    Ok(plan)
}

/// Starts the primary's shadow, and writes the invitations.
pub(crate) fn init(
    former: &Former,
    directory: &Path,
    consent: Consent,
    report: &mut Report,
) -> Result<(), Refusal> {
    let mut plan = plan(former)?;
    plan.add("Write the invitations of:", former.others().map(|it| it.name.clone()).collect());
    if !plan.confirm((consent.dry_run, consent.yes), report)? {
        return Ok(());
    }
    let (cluster, authority) = (&former.imported.cluster.name, Path::new(AUTHORITY));
    if !authority.join("ca.crt").exists() {
        files::make_dirs(authority, Owner::ROOT)?;
        cert::ca(&cert::CaArgs {
            cluster: cluster.clone(),
            out: authority.into(),
            days: CERTIFICATE_DAYS,
            force: true,
        })?;
    }
    let ca = pgfo_system::limited::read_to_string(authority.join("ca.crt"))
        .context("could not read the CA certificate")?;
    let members = former.record.former.members.clone();
    let list = MemberList {
        edition: 0,
        origin: [0; 32],
        first: Vec::new(),
        members,
        voters_before: Vec::new(),
        extensions: ListExtensions::default(),
    };
    for member in &list.members {
        let signed = cert::signed(&member.name, authority, &[], CERTIFICATE_DAYS)?;
        let invitation = Invitation::new(
            cluster,
            &member.name,
            list.clone(),
            Access::default(),
            Duration::from_nanos(VALID_FOR.0),
        );
        let invitation =
            Invitation { ca: ca.clone(), certificate: signed.certificate, key: signed.key, ..invitation };
        match member.name == former.imported.node.name {
            true => start(former, &invitation)?,
            false => write_invitation(directory, &invitation.migrating(former.record.former.clone(), true))?,
        }
    }
    announce(directory, &Vec::from_iter(former.others()), report);
    Ok(())
}

pub(crate) fn join(
    former: &Former,
    invitation: &Invitation,
    dry_run: bool,
    report: &mut Report,
) -> Result<(), Refusal> {
    // The migration's invitation has the same file name, and no manager fails over while the operator takes one for the other.
    let is_installed = |certificate: String| certificate == invitation.certificate;
    let file = Path::new(files::TLS_DIR).join(format!("{}.crt", invitation.member));
    if Migration::exists()
        || systemd::is_active(UNIT)? && pgfo_system::limited::read_to_string(file).is_ok_and(is_installed)
    {
        return Err(Refusal::refused(
            "this invitation is for shadow mode, and this host has joined before: to migrate, copy the invitation that \
             `pgfo init --from` has written without --shadow",
        ));
    }
    invitation.require_current()?;
    if plan(former)?.confirm((dry_run, true), report)? { start(former, invitation) } else { Ok(()) }
}

fn start(former: &Former, invitation: &Invitation) -> Result<(), Refusal> {
    let (home, Invitation { member, ca, certificate, key, .. }) = (Home::packaged(), invitation);
    home.write_certificates(member, ca, certificate, key)?;
    if let Some(password) = &former.password() {
        let (directory, password) = (Path::new(DIRECTORY), password.replace('\\', r"\\").replace(':', r"\:"));
        files::make_dir(directory, 0o755, Owner::ROOT)?;
        files::write(&directory.join("pgpass"), &format!("*:*:*:*:{password}\n"), 0o600, home.user()?)?;
        // The unit reads this file.
        files::write(
            &directory.join("environment"),
            &format!("PGPASSFILE={DIRECTORY}/pgpass\n"),
            0o644,
            Owner::ROOT,
        )?;
    }
    systemd::run(&["enable", UNIT])?;
    let settings = former.record.imported.lines().skip_while(|line| line.starts_with('#'));
    let text: Vec<&str> =
        std::iter::once("# Written by pgfo for a shadow.").chain(settings).chain([""]).collect();
    host::write_config(&home, &text.join("\n"), true)?;
    systemd::run(&["restart", UNIT])?;
    say(&format!(
        "{member} runs a shadow beside {}: see `pgfo status` once all hosts have joined",
        former.manager()
    ));
    Ok(())
}

/// Runs `pgfo init --undo` for a shadow.
pub(crate) fn undo(consent: Consent, report: &mut Report) -> Result<(), Refusal> {
    let mut plan = Plan::default();
    plan.add(
        "Stop the shadow. Keep its event log, and its configuration in /etc/pgfo/before.DATE.",
        Vec::new(),
    );
    if plan.confirm((consent.dry_run, consent.yes), report)? {
        leave::retire(load_file(Path::new(CONFIG))?, true)?;
        remove_files()?;
    }
    Ok(())
}
