//! The steps of `pgfo invite`, `pgfo join` and `pgfo member` that concern a member's key.

use super::call::call;
use super::home::Home;
use anyhow::Context as _;
use pgfo_api::call::CallError;
use pgfo_api::credentials::SetKey;
use pgfo_api::membership::Members;
use pgfo_config::Config;
use pgfo_host::credential_files::{self as files, KEYS};
use pgfo_host::exit::Refusal;
use pgfo_peer::tls::key_in;
use pgfo_peer::{Fingerprint, KeyList, KeyObjection, TlsMaterial, TlsPaths, Visitor, unix_now};
use pgfo_set_up::invitation::Invitation;
use pgfo_set_up::systemd;
use pgfo_set_up::transfer::Snapshot;
use pgfo_system::limited;
use std::time::Duration;

pub(super) use pgfo_operations::client::runtime;

const SET_WITHIN: Duration = Duration::from_secs(30);

/// Names the key of a member on all reachable members. The other members learn it when they connect.
pub(super) fn set(config: &Config, member: &str, key: Fingerprint) -> Result<(), Refusal> {
    send(config, &SetKey { member: member.to_owned(), key, expires: None, is_repeated: false })
}

/// Refuses to retire the key of a connected member that the cluster needs. A retirement cannot be undone.
pub(super) fn require_dispensable(members: &Members, name: &str, key: Fingerprint) -> Result<(), Refusal> {
    let Some(known) = members.find(name).filter(|known| known.heard) else { return Ok(()) };
    let Some(in_use) = known.key.filter(|in_use| *in_use != key) else { return Ok(()) };
    let voters = || members.members.iter().filter(|listed| members.has_vote(&listed.member));
    let others = voters().filter(|listed| listed.heard && listed.member.name != name).count();
    let (loss, remedy) = if members.primary.as_deref() == Some(name) {
        ("its primary", "run `pgfo switchover` first".to_owned())
    } else if members.has_vote(&known.member) && others * 2 <= voters().count() {
        ("its quorum", format!("run `pgfo member set {name} votes=false` first"))
    } else {
        return Ok(());
    };
    Err(Refusal::refused(format!(
        "{name} is connected with the key {in_use}, and the cluster would lose {loss} if that key were retired: renew the \
         key with `pgfo rotate certificate {name}`, or {remedy}"
    )))
}

/// Names the key of an invitation's certificate. That retires the key of a former host, unless the invitation `is_repeated`.
pub(super) fn invite(
    config: &Config,
    member: &str,
    certificate: &str,
    valid_for: Duration,
    is_repeated: bool,
) -> Result<(), Refusal> {
    let key = key_in(certificate.as_bytes()).context("could not read the new certificate")?;
    let seconds = i64::try_from(valid_for.as_secs()).unwrap_or(i64::MAX);
    let expires = Some(unix_now().saturating_add(seconds).saturating_add(1));
    send(config, &SetKey { member: member.to_owned(), key, expires, is_repeated })
}

fn send(config: &Config, set: &SetKey) -> Result<(), Refusal> {
    call(config, &config.node.name, set, SET_WITHIN)?
        .map_err(|why| Refusal::refused(format!("could not set the key of {}: {why}", set.member)))
}

/// Returns whether this host's certificate is that of the invitation, or has replaced it. A file without a key counts as used.
pub(super) fn has_used(config: &Config, invitation: &Invitation) -> bool {
    let Some(key) = key_in(invitation.certificate.as_bytes()) else { return true };
    let installed = config.tls.as_ref().and_then(|tls| key_in(&limited::read(&tls.certificate).ok()?));
    let keys = files::load::<KeyList>(&config.log.directory, KEYS);
    installed == Some(key) || keys.is_ok_and(|keys| keys.is_retired(&invitation.member, key))
}

/// Returns the identity that an invitation gives its host.
pub(super) fn visitor(invitation: &Invitation) -> Result<Visitor<'_>, Refusal> {
    let Invitation { cluster, member, ca, certificate, key, .. } = invitation;
    let named = || "the invitation".into();
    let paths = TlsPaths { ca: named(), certificate: named(), key: named() };
    let contents = [ca, certificate, key].map(String::as_bytes);
    let material = TlsMaterial::of_pem(&paths, contents, member, cluster).map_err(|why| why.to_string())?;
    Ok(Visitor { material, cluster, name: member })
}

/// Returns the identity of a configured host.
pub(super) fn own_visitor(config: &Config) -> anyhow::Result<Visitor<'_>> {
    let tls = config.tls.clone().context("this member has no certificate")?;
    let (paths, cluster, name) = (
        TlsPaths { ca: tls.ca, certificate: tls.certificate, key: tls.key },
        &config.cluster.name,
        &config.node.name,
    );
    Ok(Visitor { material: TlsMaterial::load(&paths, name, cluster)?, cluster, name })
}

/// Asks the daemon of `member` at `address` for its configuration, without a daemon on this host.
pub(super) fn read_snapshot(visitor: &Visitor<'_>, member: &str, address: &str) -> anyhow::Result<Snapshot> {
    let reply = runtime()?.block_on(visitor.read_configuration(member, address))?;
    // The parser's own message could quote a secret.
    Ok(serde_json::from_slice::<Result<Snapshot, CallError>>(&reply)
        .ok()
        .context("its reply is malformed")??)
}

/// Presents the invitation to the members, so that it does not expire while the data is copied. Refuses if the members object.
/// A member that is unreachable is skipped, and judges the key when the daemon connects.
pub(super) fn redeem(invitation: &Invitation) -> Result<(), Refusal> {
    if invitation.key.is_empty() {
        return Ok(());
    }
    let (visitor, runtime, mut outcome) = (visitor(invitation)?, runtime()?, Ok(()));
    for other in
        invitation.members.members.iter().filter(|other| !other.removed && other.name != invitation.member)
    {
        let presented = visitor.redeem(&other.name, &other.address);
        let Ok(objection) = runtime.block_on(presented) else { continue };
        let Some((objection, why)) = objection else { return Ok(()) };
        outcome = Err(Refusal::refused(format!("{} refuses this invitation: {why}", other.name)));
        // The other objections may come from a member that has not learned of the invitation yet.
        if matches!(objection, KeyObjection::Retired | KeyObjection::InvitationExpired) {
            break;
        }
    }
    outcome
}

/// Gives a host that was a member before the certificate of its new invitation, because its previous key is retired.
pub(super) fn take_over(home: &Home, config: &Config, invitation: &Invitation) -> Result<(), Refusal> {
    if has_used(config, invitation) {
        return Ok(());
    }
    let Invitation { member, ca, certificate, key, .. } = invitation;
    home.write_certificates(member, ca, certificate, key)?;
    systemd::run(&["try-reload-or-restart", &home.unit()])?;
    Ok(())
}
