//! `pgfo rotate authority`. All members first trust both authorities, then get new certificates, and finally trust only the new
//! authority. Every member can reach every other member after each step.

use super::certificate::{chosen, renew};
use super::cluster::{Cluster, Rotation, unfinished};
use crate::cert::{self, CaArgs};
use anyhow::Context as _;
use pgfo_api::credentials::TrustAuthority;
use pgfo_host::credential_files::replace;
use pgfo_host::exit::Refusal;
use pgfo_system::limited;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

const AUTHORITY_DAYS: u32 = 3650;
/// The subdirectory that holds the new authority until all members trust only it. A repeated command continues with it.
const NEXT: &str = "next";

pub(super) fn rotate(cluster: &Cluster<'_>, directory: &Path) -> Result<Rotation, Refusal> {
    let if_down = "start its daemon, or remove it with `pgfo member remove`; without the new authority it would be locked out";
    let mut members = chosen(cluster, |_| true, if_down)?;
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK).map_err(|why| {
        let remedy = "run the command as root, or choose another directory with --authority";
        Refusal::refused(format!("cannot write to {}: {why}; {remedy}", existing.display()))
    })?;
    let name = &cluster.config.cluster.name;
    if let Some(other) = cert::cluster_of(&directory.join("ca.crt")).ok().filter(|other| other != name) {
        let why = format!("{} holds the authority of the cluster {other}", directory.display());
        return Err(Refusal::refused(format!("{why}: choose another directory with --authority")));
    }
    let verb = if cluster.is_dry_run { "would be" } else { "was" };
    let mut rotation = Rotation::new(format!(
        "the certificate authority {verb} replaced with a new one in {}",
        directory.display()
    ));
    rotation
        .notes
        .push(format!("back up {}; copies of the previous authority are useless", directory.display()));
    rotation.notes.extend(cluster.void_invitations());
    if !cluster.is_dry_run {
        let next = directory.join(NEXT);
        let certificate = create(name, &next)?;
        let trust = |name: &str, alone| {
            cluster.step(name, &TrustAuthority { certificate: certificate.clone(), alone })
        };
        members.iter().try_for_each(|member| trust(&member.name, false))?;
        for member in &mut members {
            member.key = Some(renew(cluster, &member.name, &next)?);
        }
        // The key is in place before any member depends on it alone.
        let moved = |file| {
            limited::read(next.join(file))
                .map_err(anyhow::Error::from)
                .and_then(|new| replace(&directory.join(file), &new))
        };
        let failed = |why: anyhow::Error| unfinished(&format!("{why:#}"));
        moved("ca.key").and_then(|()| moved("ca.crt")).map_err(failed)?;
        members.iter().try_for_each(|member| trust(&member.name, true))?;
        fs::remove_dir_all(&next).with_context(|| format!("could not remove {}", next.display()))?;
    }
    rotation.members = members;
    Ok(rotation)
}

/// Creates the new authority, unless an interrupted run has left a usable one. Returns its certificate.
fn create(cluster: &str, next: &Path) -> anyhow::Result<String> {
    if cert::signed("member", next, &[], 1).is_err() {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(next);
        created.with_context(|| format!("could not create {}", next.display()))?;
        cert::ca(&CaArgs {
            cluster: cluster.to_owned(),
            out: next.to_owned(),
            days: AUTHORITY_DAYS,
            force: true,
        })?;
    }
    limited::read_to_string(next.join("ca.crt"))
        .with_context(|| format!("could not read the authority in {}", next.display()))
}
