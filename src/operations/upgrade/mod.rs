//! Upgrades all members to another major version of PostgreSQL, returns from such an upgrade, or finishes it. Pure functions choose the
//! course and each action from the members' records. Each member performs and records its own steps.

mod cluster;
mod consequences;
mod course;
mod host;
mod member;
mod next;
mod obstacles;
mod phases;
mod places;
mod situation;
#[cfg(test)]
mod tests;
mod writable;

pub use course::Goal;
pub use host::serve as perform_order;
pub use member::perform as perform_step;

use crate::claim;
use crate::client::{require_data_member, status};
use crate::dialog::{Consent, Dialog};
use anyhow::Context as _;
use cluster::{Cluster, continued_with};
use course::{Choice, Course, choose, may_lose};
use pgfo_api::operation::Operation;
use pgfo_api::upgrade::{Phase, Plan};
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub struct Request {
    pub goal: Goal,
    /// Whether the operator confirms that the members that do not answer will not start PostgreSQL again.
    pub is_primary_gone: bool,
    pub consent: Consent,
    /// The remaining fields are those of [`Plan`], and concern only an upgrade that begins.
    pub keep: Option<String>,
    pub settings: BTreeMap<String, Option<String>>,
    pub is_archive_versioned: bool,
    pub bin_directory: Option<PathBuf>,
    pub jobs: u16,
}

/// Allows the upgrade of the member with the configuration `file`. Returns whether it was not allowed before.
pub fn authorize(config: &Config, file: &Path, to: u32) -> Result<bool, Refusal> {
    require_data_member(config)?;
    let is_new = !host::is_authorized(config, file, to)?;
    if is_new {
        host::authorize(file, Some(to))?;
    }
    Ok(is_new)
}

pub fn run(config: &Config, file: &Path, request: &Request, dialog: &mut dyn Dialog) -> Result<(), Refusal> {
    require_data_member(config)?;
    if let Goal::Upgrade { to } = request.goal {
        pgfo_postgres::Version::of(to).map_err(|why| Refusal::refused(why.to_string()))?;
    }
    status(config)?;
    let operation = match request.goal {
        Goal::Upgrade { to } => Operation::Upgrade { to },
        Goal::Abort => Operation::AbortUpgrade,
        Goal::Finish => Operation::FinishUpgrade,
    };
    // A dry run takes the claim too, because its check builds an instance on each member.
    claim::hold(config, operation, false, |claim| {
        let mut cluster = Cluster::inspect(config, claim, dialog)?;
        // The operator who runs the command here authorizes it here.
        let is_authorized_now = matches!(request.goal, Goal::Upgrade { to } if authorize(config, file, to)?);
        let done = pursue(&mut cluster, request);
        let is_unused =
            is_authorized_now && matches!(cluster.now.records.get(&config.node.name), Some(Ok(None)));
        let revoked = if is_unused { host::authorize(file, None) } else { Ok(()) };
        cluster.close(done.and(revoked.map_err(Refusal::from)))
    })
}

fn pursue(cluster: &mut Cluster<'_>, request: &Request) -> Result<(), Refusal> {
    let Request { goal, is_primary_gone, consent, .. } = *request;
    let mut choice = choose(goal, is_primary_gone, consent.dry_run, &cluster.now)?;
    if choice == Choice::Follow(Course::Probe) {
        cluster.follow(&Course::Probe, None)?;
        choice = choose(goal, is_primary_gone, true, &cluster.now)?;
    }
    match (choice, goal) {
        (Choice::NoUpgrade, Goal::Upgrade { to }) => begin(cluster, request, to),
        (Choice::NoUpgrade, _) => {
            cluster.dialog.tell("no upgrade is in progress: nothing to do");
            Ok(())
        }
        (Choice::AlreadyUpgraded, _) => {
            let to = cluster.now.lead().map_or(0, |it| it.plan.to);
            cluster.dialog.tell(&format!("the cluster has been upgraded to PostgreSQL {to}: nothing to do"));
            Ok(())
        }
        (Choice::Follow(undo @ Course::Undo { .. }), Goal::Upgrade { to }) => {
            cluster.now.require_all(&goal.option()).map_err(|it| {
                Refusal::refused(format!(
                    "{}; `pgfo upgrade --abort` returns to the old version without it",
                    it.why
                ))
            })?;
            let has_begun = cluster.now.any(|_, it| it.phase != Phase::Checked || it.is_prepared);
            if consent.dry_run && has_begun || may_lose(&undo, &cluster.now) {
                return Err(Refusal::refused(
                    "an earlier upgrade was interrupted: run `pgfo upgrade --abort` first",
                ));
            }
            cluster
                .dialog
                .tell("an earlier upgrade was interrupted before the new version started: going back first");
            cluster.follow(&undo, None)?;
            cluster.await_standbys(&[])?;
            begin(cluster, request, to)
        }
        (Choice::Follow(course), _) => {
            let changes = consequences::plan(cluster, &course)?;
            let asks = course == Course::Finish || may_lose(&course, &cluster.now);
            if !changes.confirm((consent.dry_run, consent.yes || !asks), cluster.dialog)? {
                return Ok(());
            }
            complete(cluster, &course, goal)
        }
    }
}

/// Follows a course to which the operator has agreed, and says what is left.
fn complete(cluster: &mut Cluster<'_>, course: &Course, goal: Goal) -> Result<(), Refusal> {
    let (before, what) = (cluster.now.clone(), if goal == Goal::Abort { "return" } else { "upgrade" });
    cluster.follow(course, None).map_err(|it| continued_with(&it, what, &goal.option()))?;
    consequences::conclude(cluster, course, &before);
    Ok(())
}

fn begin(cluster: &mut Cluster<'_>, request: &Request, to: u32) -> Result<(), Refusal> {
    let status = status(cluster.config)?;
    let primary =
        status.primary.clone().ok_or_else(|| Refusal::refused("there is no primary: see `pgfo status`"))?;
    let plan = Plan {
        to,
        primary,
        keep: request.keep.clone(),
        settings: request.settings.clone(),
        is_archive_versioned: request.is_archive_versioned,
        bin_directory: request.bin_directory.clone(),
        jobs: request.jobs,
    };
    let Consent { dry_run, yes } = request.consent;
    let checked = obstacles::check(cluster, &status, &plan).and_then(|changes| {
        changes.map_or(Ok(false), |changes| changes.confirm((dry_run, yes), cluster.dialog))
    });
    if !matches!(checked, Ok(true)) {
        let cleaned = if cluster.now.lead().is_some() {
            cluster.follow(&Course::Undo { is_primary_gone: false }, None)
        } else {
            Ok(())
        };
        return checked.and(cleaned);
    }
    // A lost terminal must not leave the cluster stopped.
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))
            .context("could not install a signal handler")?;
    }
    let convert = Course::Convert { plan, linked_min: obstacles::linked_min(&status) };
    let Err(failure) = cluster.follow(&convert, Some(&is_interrupted)) else {
        return complete(cluster, &Course::Continue { turn: None, is_primary_gone: false }, request.goal);
    };
    // U3.
    let undo = match choose(request.goal, false, true, &cluster.now) {
        Ok(Choice::Follow(undo @ Course::Undo { .. })) => undo,
        Ok(_) => return Err(continued_with(&failure, "upgrade", &request.goal.option())),
        Err(refusal) => return Err(Refusal { why: format!("{}\n{}", failure.why, refusal.why), ..refusal }),
    };
    cluster.dialog.tell(&format!("going back to the old version, because of this failure: {}", failure.why));
    cluster.follow(&undo, None).map_err(|it| continued_with(&it, "return", "--abort"))?;
    Err(Refusal::refused(format!(
        "{}\nThe cluster runs the old version again, and has lost nothing.",
        failure.why
    )))
}
