//! Connects a host to a member before that host has a daemon. It presents its invitation, reads the configuration, or asks the
//! member's supervisor.

use crate::frame;
use crate::handshake::{self, Hello, HelloExtensions, ProcessNonce, Refusal};
use crate::key_list::KeyObjection;
use crate::stream::BoxedDuplex;
use crate::tls::{self, TlsMaterial};
use pgfo_events::{BootId, Incarnation, MemberId};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_TIMEOUT: Duration = Duration::from_secs(40);
const QUESTION_BYTES_MAX: usize = 1 << 20;
const REPLY_BYTES_MAX: usize = 64 << 20;

/// A member that asks for the configuration, and the channel for the reply.
pub type ConfigurationRequest = (MemberId, oneshot::Sender<Vec<u8>>);

/// A host that has the certificate of the member `name`.
pub struct Visitor<'a> {
    pub material: TlsMaterial,
    pub cluster: &'a str,
    pub name: &'a str,
}

impl Visitor<'_> {
    async fn connect(&self, member: &str, address: &str) -> anyhow::Result<BoxedDuplex> {
        let (name, stream) = (tls::server_name(member, self.cluster)?, TcpStream::connect(address).await?);
        Ok(Box::new(self.material.connector.connect(name, stream).await?))
    }

    /// Sends one question to the supervisor of `member` at `address`, and returns its reply.
    pub async fn ask(
        &self,
        (member, address): (&str, &str),
        question: &[u8],
        within: Duration,
    ) -> anyhow::Result<Vec<u8>> {
        let mut stream = timeout(HANDSHAKE_TIMEOUT, self.connect(member, address)).await??;
        stream.write_all(&frame::wrap(question, QUESTION_BYTES_MAX)?).await?;
        stream.flush().await?;
        let mut reply = Vec::new();
        timeout(within, frame::read_body(&mut stream, REPLY_BYTES_MAX, &mut reply)).await??;
        Ok(reply)
    }

    async fn present(
        &self,
        (member, address): (&str, &str),
        purpose: Refusal,
    ) -> anyhow::Result<(BoxedDuplex, Option<Refusal>)> {
        let hello = Hello {
            cluster: self.cluster.to_owned(),
            membership: [0; 32],
            member: self.name.to_owned(),
            incarnation: Incarnation(0),
            boot: BootId(0),
            process: ProcessNonce(0),
            software: concat!("pgfo ", env!("CARGO_PKG_VERSION")).to_owned(),
            extensions: HelloExtensions::default(),
        };
        let presenting = async {
            let mut stream = self.connect(member, address).await?;
            let refusal = handshake::present(&mut stream, &hello, purpose).await?;
            Ok((stream, refusal))
        };
        timeout(HANDSHAKE_TIMEOUT, presenting).await?
    }

    /// Presents the invitation to `member` at `address`, which records that it is in use. Returns the member's objection to the key with
    /// its text, if it has one.
    ///
    /// # Errors
    /// Returns an error if the member did not judge the key, for example because it is unreachable.
    pub async fn redeem(
        &self,
        member: &str,
        address: &str,
    ) -> anyhow::Result<Option<(KeyObjection, String)>> {
        Ok(match self.present((member, address), Refusal::InvitationCheck).await?.1 {
            Some(Refusal::Key { name, key, objection }) => Some((objection, objection.describe(&name, key))),
            Some(unknown @ Refusal::CertificateNames { .. }) => return Err(unknown.into()),
            // The key is judged first. The rest of this hello is not that of a daemon.
            _ => None,
        })
    }

    /// Returns the reply of `member` at `address` to a request for its configuration.
    pub async fn read_configuration(&self, member: &str, address: &str) -> anyhow::Result<Vec<u8>> {
        let (mut stream, refusal) = self.present((member, address), Refusal::ConfigurationRequest).await?;
        refusal.map_or(Ok(()), Err)?;
        let mut reply = Vec::new();
        timeout(REPLY_TIMEOUT, frame::read_body(&mut stream, REPLY_BYTES_MAX, &mut reply)).await??;
        Ok(reply)
    }
}

/// Passes the request of an admitted visitor to the link's owner, and sends the reply. The visitor reports a missing reply.
pub(crate) fn answer(
    mut stream: BoxedDuplex,
    member: MemberId,
    requests: &mpsc::Sender<ConfigurationRequest>,
) {
    let (sender, reply) = oneshot::channel();
    if requests.try_send((member, sender)).is_ok() {
        tokio::spawn(timeout(REPLY_TIMEOUT, async move {
            stream.write_all(&frame::wrap(&reply.await?, REPLY_BYTES_MAX)?).await?;
            anyhow::Ok(stream.shutdown().await?)
        }));
    }
}

/// Replies to the one question of [`Visitor::ask`] on `stream`, if the visitor has a certificate of the cluster's authority.
pub async fn reply_to_question(
    material: &TlsMaterial,
    stream: TcpStream,
    reply: impl AsyncFnOnce(Vec<u8>) -> anyhow::Result<Vec<u8>>,
) -> anyhow::Result<()> {
    let (mut stream, mut question) =
        (timeout(HANDSHAKE_TIMEOUT, material.acceptor.accept(stream)).await??, Vec::new());
    timeout(HANDSHAKE_TIMEOUT, frame::read_body(&mut stream, QUESTION_BYTES_MAX, &mut question)).await??;
    let reply = frame::wrap(&reply(question).await?, REPLY_BYTES_MAX)?;
    timeout(REPLY_TIMEOUT, stream.write_all(&reply)).await??;
    Ok(timeout(REPLY_TIMEOUT, stream.shutdown()).await??)
}
