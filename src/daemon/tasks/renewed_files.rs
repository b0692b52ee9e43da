//! Loads this member's certificate when its files were renewed, and reports the files of a login that can no longer be used. The
//! daemon keeps their previous contents, so such a fault would otherwise stay unseen until its next start.

use crate::certificate::{self, Peers};
use crate::settings;
use pgfo_actors::sleep_about;
use pgfo_config::Config;
use pgfo_peer::Fingerprint;
use pgfo_peer::tls::{TlsMaterial, TlsPaths};
use pgfo_postgres::Connector;
use pgfo_system::finding::{Check, Finding, Findings};
use slog::Logger;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(10);
/// A change counts once the files have stayed the same for this long, because a renewal writes them one after another.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// The connectors by their connection strings. They are kept, because they know to which servers a service led at first.
type Connectors = BTreeMap<String, Connector>;

/// How the files differ from what is in use.
#[derive(Default, PartialEq)]
struct Changes {
    /// The digest of a renewed certificate that can be loaded.
    renewed: Option<Fingerprint>,
    found: Vec<Finding>,
}

/// Examines the files for as long as the daemon runs. A hung disk blocks only one thread.
pub(crate) async fn watch(config: watch::Receiver<Config>, peers: Peers, findings: Findings, logger: Logger) {
    let (mut connectors, mut previous) = (Connectors::new(), Changes::default());
    loop {
        let (current, link) = (config.borrow().clone(), peers.clone());
        let examining = spawn_blocking(move || (examine(&current, &link, &mut connectors), connectors));
        let changes;
        (changes, connectors) =
            examining.await.unwrap_or_else(|why| std::panic::resume_unwind(why.into_panic()));
        if changes == previous && changes.renewed.is_some() {
            // An error is logged, and the next round reports its cause.
            _ = certificate::reload(&peers, &logger);
        }
        let lasting = changes.found.iter().filter(|finding| previous.found.contains(finding));
        findings.set("renewed files", lasting.cloned().collect());
        previous = changes;
        if previous == Changes::default() {
            sleep_about(INTERVAL).await;
        } else {
            sleep(SETTLED_AFTER).await;
        }
    }
}

fn examine(config: &Config, peers: &Peers, connectors: &mut Connectors) -> Changes {
    let mut found = unusable_logins(config, connectors);
    let renewed = renewed_certificate(config, peers).unwrap_or_else(|why| {
        let what = format!("this member keeps its previous certificate: {why}");
        found.push(Finding::new(
            Check::Reload,
            what,
            "correct the files of [tls] there before its daemon restarts",
        ));
        None
    });
    Changes { renewed, found }
}

fn renewed_certificate(config: &Config, peers: &Peers) -> anyhow::Result<Option<Fingerprint>> {
    let (Some(tls), Some(in_use)) = (config.tls.clone(), peers.tls()) else { return Ok(None) };
    let (paths, name) =
        (TlsPaths { ca: tls.ca, certificate: tls.certificate, key: tls.key }, &config.node.name);
    if in_use.is_saved_in(&paths)? {
        return Ok(None);
    }
    let saved = TlsMaterial::load(&paths, name, &config.cluster.name)?;
    if saved.digest() == in_use.digest() {
        return Ok(None);
    }
    // The other members would refuse such a certificate, so only an operator's reload may load it.
    let file = paths.certificate.display();
    anyhow::ensure!(
        saved.is_trusted(),
        "{file} is not valid under the authorities in {}",
        paths.ca.display()
    );
    anyhow::ensure!(
        !peers.keys().borrow().is_retired(name, saved.key()),
        "{file} has a key that was retired"
    );
    Ok(Some(saved.digest()))
}

fn unusable_logins(config: &Config, connectors: &mut Connectors) -> Vec<Finding> {
    let others = config.membership.iter().filter(|(id, member)| *id != config.me() && !member.removed);
    let others = others.filter_map(|(_, member)| Some(settings::login(config, member.conninfo.as_ref()?)));
    let local = config.postgres.as_ref().map(|postgres| postgres.conninfo.expose().to_owned());
    let (mut before, mut errors) = (std::mem::take(connectors), Vec::new());
    for text in others.chain(local) {
        let connector = before.remove(&text).map_or_else(|| settings::connector(&text), Ok);
        let renewed = connector.and_then(|connector| connectors.entry(text).or_insert(connector).renew());
        errors.extend(renewed.err().filter(|why| !errors.contains(why)));
    }
    let finding = |why| {
        let what = format!("pgfo logs in to PostgreSQL with the previous contents of a file: {why}");
        Finding::new(Check::Login, what, "correct that file there before its daemon restarts")
    };
    errors.into_iter().map(finding).collect()
}
