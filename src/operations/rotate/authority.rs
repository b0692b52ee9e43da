//! `pgfo rotate authority`. All members first trust both authorities, then get new certificates, and finally trust only the new
//! authority. Every member can reach every other member after each step.

use super::certificate::{chosen, renew};
use super::cluster::{Cluster, Rotation, unfinished};
use crate::certificates;
use anyhow::Context as _;
use pgfo_api::credentials::{CredentialState, TrustAuthority};
use pgfo_host::credential_files::{acceptance_file, accepted_authority, replace};
use pgfo_host::exit::Refusal;
use pgfo_peer::Fingerprint;
use pgfo_system::limited;
use pgfo_system::os::write_whole;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

const AUTHORITY_DAYS: u32 = 3650;
/// The subdirectory that holds the new authority until all members trust only it. A repeated command continues with it.
const NEXT: &str = "next";

/// `file` is this member's configuration.
pub(super) fn rotate(cluster: &Cluster<'_>, directory: &Path, file: &Path) -> Result<Rotation, Refusal> {
    let if_down = "start its daemon, or remove it with `pgfo member remove`; without the new authority it would be locked out";
    let mut members = chosen(cluster, |_| true, if_down)?;
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK).map_err(|why| {
        let remedy = "run the command as root, or choose another directory with --authority";
        Refusal::refused(format!("cannot write to {}: {why}; {remedy}", existing.display()))
    })?;
    let name = &cluster.config.cluster.name;
    if let Some(other) =
        certificates::cluster_of(&directory.join("ca.crt")).ok().filter(|other| other != name)
    {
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
    if cluster.is_dry_run && certificates::signed("member", directory, &[], 1).is_err() {
        rotation.notes.push(
            "the current authority is missing, so root on each other member has to accept the new one"
                .to_owned(),
        );
    }
    if !cluster.is_dry_run {
        let next = directory.join(NEXT);
        let certificate = create(name, &next)?;
        let endorsement = authorize(cluster, directory, &next, file)?;
        let trust = |name: &str, alone| {
            cluster.step(
                name,
                &TrustAuthority { certificate: certificate.clone(), alone, endorsement: endorsement.clone() },
            )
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

/// Returns the current authority's endorsement of the new one in `next`. Refuses unless every member will trust the new one.
fn authorize(
    cluster: &Cluster<'_>,
    directory: &Path,
    next: &Path,
    file: &Path,
) -> Result<Option<String>, Refusal> {
    let key = certificates::show(&next.join("ca.crt"))?.key;
    let public_key =
        limited::read_to_string(next.join("ca.key")).ok().and_then(|pem| rcgen::KeyPair::from_pem(&pem).ok());
    let public_key = public_key.context("could not read the key of the new authority")?.public_key_pem();
    // The current authority may be lost or expired.
    let endorsement = certificates::signed_for(&key.to_string(), directory, &public_key, 1).ok();
    let endorser = endorsement
        .as_ref()
        .and_then(|_| certificates::show(&directory.join("ca.crt")).ok())
        .map(|it| it.key);
    let will_trust = |state: &CredentialState| {
        state.authorities.iter().any(|trusted| *trusted == key || Some(*trusted) == endorser)
            || state.accepted_authorities.contains(&key)
    };
    let mut refusing: Vec<&str> =
        cluster.reachable().filter(|(_, state)| !will_trust(state)).map(|(name, _)| name).collect();
    if refusing.extract_if(.., |name| *name == cluster.config.node.name).count() > 0 {
        accept(file, key)?;
    }
    if refusing.is_empty() {
        return Ok(endorsement);
    }
    Err(Refusal::refused(format!(
        "{} does not hold the key of the current authority: run this command on the host that has it; if it is lost, run \
         `pgfo rotate authority --accept {key}` as root on {}, and then this command again",
        directory.display(),
        refusing.join(", ")
    )))
}

/// Lets the member with the configuration `file` accept a new authority. Returns whether it did not before.
pub fn accept(file: &Path, key: Fingerprint) -> anyhow::Result<bool> {
    let (is_new, place) =
        (accepted_authority(file) != Some(key), acceptance_file(&std::path::absolute(file)?));
    let written = write_whole(&place, format!("{key}\n").as_bytes(), 0o644);
    written.with_context(|| format!("could not write {}; run this command as root", place.display()))?;
    Ok(is_new)
}

/// Creates the new authority, unless an interrupted run has left a usable one. Returns its certificate.
fn create(cluster: &str, next: &Path) -> anyhow::Result<String> {
    if certificates::signed("member", next, &[], 1).is_err() {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(next);
        created.with_context(|| format!("could not create {}", next.display()))?;
        certificates::create_authority(cluster, next, AUTHORITY_DAYS, true)?;
    }
    limited::read_to_string(next.join("ca.crt"))
        .with_context(|| format!("could not read the authority in {}", next.display()))
}
