//! Replaces this member's certificate and its trusted authorities. Each write leaves files with which the daemon can start.

use crate::certificate::Peers;
use anyhow::{Context as _, ensure};
use pgfo_api::credentials::TrustAuthority;
use pgfo_config::Config;
use pgfo_host::credential_files::{self as files, off_thread};
use pgfo_peer::tls::{self, REPLACEMENT_MARK};
use pgfo_peer::{Fingerprint, TlsMaterial, TlsPaths};
use pgfo_system::wait::Wait;
use std::path::PathBuf;
use std::time::Duration;

/// How long to wait for the connections that an earlier renewal has closed. A member behind NAT never has both.
const RECONNECT_WAIT_MAX: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

async fn await_reconnects(peers: &Peers) {
    let wait = Wait::within(RECONNECT_WAIT_MAX, POLL_INTERVAL);
    // A link that works in only one direction must not prevent a renewal.
    let _one_way = wait.poll_async(async || peers.has_both_directions().then_some(())).await;
}

fn paths(config: &Config) -> anyhow::Result<TlsPaths> {
    let tls = config.tls.as_ref().context("its configuration has no [tls] section")?;
    Ok(TlsPaths { ca: tls.ca.clone(), certificate: tls.certificate.clone(), key: tls.key.clone() })
}

/// Returns the files that a rotation changes, or why it cannot change them.
pub(super) fn writable_files(config: &Config) -> anyhow::Result<Vec<String>> {
    let TlsPaths { ca, certificate, key } = paths(config)?;
    ensure!(
        certificate != key && certificate != ca && key != ca,
        "two keys of [tls] name the same file: use a separate file for each"
    );
    [certificate, key, ca].iter().map(|path| files::writable(path)).collect()
}

/// Checks that the daemon could use these contents of its CA file, certificate and key.
fn check(config: &Config, contents: [&[u8]; 3]) -> anyhow::Result<Fingerprint> {
    let material = TlsMaterial::of_pem(&paths(config)?, contents, &config.node.name, &config.cluster.name)?;
    ensure!(
        material.is_trusted(),
        "its certificate would not be valid under the authorities that it trusts: check the clocks of the hosts"
    );
    Ok(material.key())
}

/// Installs a certificate and its private key, and returns the key's fingerprint.
pub(super) async fn install(
    config: Config,
    peers: &Peers,
    certificate: String,
    key: String,
) -> anyhow::Result<Fingerprint> {
    let installed = off_thread(move || {
        let paths = paths(&config)?;
        let installed = check(&config, [&tls::read(&paths.ca)?, certificate.as_bytes(), key.as_bytes()])?;
        // Two files cannot be replaced at once, so the key file holds both keys meanwhile.
        files::replace(&paths.key, &[&tls::read(&paths.key)?, &b"\n"[..], key.as_bytes()].concat())?;
        files::replace(&paths.certificate, certificate.as_bytes())?;
        files::replace(&paths.key, key.as_bytes())?;
        Ok(installed)
    })
    .await?;
    await_reconnects(peers).await;
    peers.reload_tls()?;
    await_reconnects(peers).await;
    Ok(installed)
}

/// Trusts an authority beside the current ones, or alone. The CA file is marked for as long as it holds both. `file` is the configuration.
pub(super) async fn trust(
    config: Config,
    file: PathBuf,
    peers: &Peers,
    call: TrustAuthority,
) -> anyhow::Result<()> {
    let TrustAuthority { certificate: authority, alone, endorsement } = call;
    let key =
        tls::only_key_in(authority.as_bytes()).context("the new authority is not a single certificate")?;
    let is_trusted = peers.tls().is_some_and(|tls| tls.authorities().contains(&key));
    off_thread(move || {
        let paths = paths(&config)?;
        let before =
            String::from_utf8_lossy(&tls::read(&paths.ca)?).replace(&format!("{REPLACEMENT_MARK}\n"), "");
        let is_endorsed = |it: String| tls::is_endorsed(before.as_bytes(), it.as_bytes(), key, &config.cluster.name);
        ensure!(
            is_trusted || endorsement.is_some_and(is_endorsed) || files::accepted_authority(&file) == Some(key),
            "its current authority has not endorsed the new one: run `pgfo rotate authority --accept {key}` there as root"
        );
        let after = match alone {
            true => authority,
            false if before.contains(&authority) => format!("{REPLACEMENT_MARK}\n{before}"),
            false => format!("{REPLACEMENT_MARK}\n{}\n{authority}", before.trim_end()),
        };
        let (certificate, key) = (tls::read(&paths.certificate)?, tls::read(&paths.key)?);
        let contents = [after.as_bytes(), &certificate, &key];
        if alone {
            check(&config, contents)?;
        } else {
            // The current certificate may have expired together with its authority.
            TlsMaterial::of_pem(&paths, contents, &config.node.name, &config.cluster.name)?;
        }
        files::replace(&paths.ca, after.as_bytes())
    })
    .await?;
    peers.reload_tls()?;
    if alone {
        await_reconnects(peers).await;
        peers.close_outdated();
    }
    Ok(())
}
