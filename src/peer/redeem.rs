//! Presents the key of an invitation to a member, before the invited host has a daemon. The member checks the invitation, and
//! records that it is in use.

use crate::handshake::{self, Hello, HelloExtensions, ProcessNonce, Refusal};
use crate::key_list::KeyObjection;
use crate::tls::{self, TlsMaterial};
use pgfo_events::{BootId, Incarnation};
use std::time::Duration;
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Presents the key of `invited` to the member `name` at `address`. Returns the member's objection to the key with its text, if it has one.
///
/// # Errors
/// Returns an error if the member did not judge the key, for example because it is unreachable or runs an earlier release.
pub async fn redeem_invitation(
    material: &TlsMaterial,
    cluster: &str,
    invited: &str,
    name: &str,
    address: &str,
) -> anyhow::Result<Option<(KeyObjection, String)>> {
    let hello = Hello {
        cluster: cluster.to_owned(),
        membership: [0; 32],
        member: invited.to_owned(),
        incarnation: Incarnation(0),
        boot: BootId(0),
        process: ProcessNonce(0),
        software: concat!("pgfo ", env!("CARGO_PKG_VERSION")).to_owned(),
        extensions: HelloExtensions::default(),
    };
    let presenting = async {
        let stream = TcpStream::connect(address).await?;
        let mut stream = material.connector.connect(tls::server_name(name, cluster)?, stream).await?;
        anyhow::Ok(handshake::redeem(&mut stream, &hello).await?)
    };
    let refusal = tokio::time::timeout(TIMEOUT, presenting).await??;
    Ok(match refusal {
        Some(Refusal::Key { name, key, objection }) => Some((objection, objection.describe(&name, key))),
        Some(unknown @ Refusal::CertificateNames { .. }) => return Err(unknown.into()),
        // The key is judged first. The rest of this hello is not that of a daemon.
        _ => None,
    })
}
