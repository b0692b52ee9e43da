//! A physical replication connection. tokio-postgres cannot open one, so this module exchanges the messages itself, and takes TLS
//! and authentication from the same libraries. It must never confirm a position that its caller did not pass to it.

use super::{Connector, LinkError, NO_TIMEOUT_OPTIONS, WireSslMode, resolve};
use crate::connection::answer::{ProbeOutcome, SqlState, Step};
use crate::conninfo::Host;
use crate::format::version::leading_major;
use crate::format::version_table::{Feature, Version};
use pgfo_events::{Lsn, SystemId, Timeline};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use rustls::pki_types::ServerName;
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

const PROTOCOL_VERSION: u32 = 3 << 16;
const TLS_REQUEST: u32 = 80_877_103;
/// A WAL sender sends at most 128 kB at once. Only a timeline history file or the row of a query can be longer.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
const READ_BYTES: usize = 128 << 10;
/// The most WAL that is collected for one flush.
const BATCH_BYTES: usize = 1 << 20;
/// A stream ends if the server has left this many status messages unanswered, for this long.
const UNANSWERED_MAX: u32 = 3;
const SILENCE_MAX: Duration = Duration::from_secs(12);
/// The start of PostgreSQL's epoch, in microseconds since 1970.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// An open replication connection. Dropping it ends the session. Its methods have no deadlines, except for opening it, but a
/// stream ends if the server is silent.
pub struct ReplicationLink {
    stream: Box<dyn Duplex>,
    input: Vec<u8>,
    /// The number of bytes in `input` that were consumed.
    consumed: usize,
    is_standby: bool,
    /// Whether the other end is a server that has accepted the login.
    is_logged_in: bool,
    /// The number of status messages since the server last sent anything, and when the first of them was sent.
    unanswered: Option<(u32, Instant)>,
    /// The `ParameterStatus` messages that the server has sent.
    pub(super) parameters: Vec<Vec<u8>>,
}

/// The response to `IDENTIFY_SYSTEM`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerIdentity {
    pub system_id: SystemId,
    pub timeline: Timeline,
    pub flushed: Lsn,
    pub in_recovery: bool,
}

/// The messages that arrived together.
#[derive(Debug, Default)]
pub struct WalBatch {
    pub bytes: Vec<u8>,
    pub wants_reply: bool,
    /// Whether the server has sent all WAL of the requested timeline.
    pub ends_timeline: bool,
}

impl Connector {
    /// Opens a replication connection under `name` to the first host that accepts it.
    pub async fn open_replication(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<ReplicationLink, LinkError> {
        self.open_wal_sender(name, None, deadline).await
    }

    /// With `sql_options`, the WAL sender connects to the database with these settings, and also runs SQL.
    pub(super) async fn open_wal_sender(
        &self,
        name: &str,
        sql_options: Option<&str>,
        deadline: Instant,
    ) -> Result<ReplicationLink, LinkError> {
        let mut last = LinkError::new(ProbeOutcome::Unreachable, "no address");
        let this = self.stand_in().map_or_else(|| self.for_attempt(), |it| self.in_other(&it.database));
        for host in this.conninfo.hosts() {
            for &mode in this.modes(host) {
                let opened =
                    timeout_at(deadline, this.replicate_from(host, mode, name, sql_options, deadline)).await;
                let error = match opened.map_err(|_| LinkError::timed_out(Step::Connect))? {
                    Ok(link) => return Ok(link),
                    Err(error) => error,
                };
                let goes_on = error.wants_other_tls;
                last.follow(error);
                if !goes_on {
                    break;
                }
            }
        }
        Err(last)
    }

    async fn replicate_from(
        &self,
        host: &Host,
        mode: WireSslMode,
        name: &str,
        sql_options: Option<&str>,
        deadline: Instant,
    ) -> Result<ReplicationLink, LinkError> {
        let (stream, certificate) = self.secure(self.dial(host, deadline).await?, host, mode).await?;
        let mut link = ReplicationLink::over(stream);
        let (info, mut startup) = (&self.conninfo, PROTOCOL_VERSION.to_be_bytes().to_vec());
        let kind: &[&str] = match sql_options {
            Some(options) => &[
                "replication",
                "database",
                "database",
                self.dbname(),
                "client_encoding",
                "UTF8",
                "options",
                options,
            ],
            None => &["replication", "true", "options", NO_TIMEOUT_OPTIONS],
        };
        for word in [&["user", info.user(), "application_name", name], kind, &[""]].concat() {
            startup.extend(terminated(word));
        }
        link.send(None, &startup).await?;
        // libpq looks for the database `replication` in the password file.
        let password = info.in_database("replication").password_for(host).ok().flatten();
        let password =
            password.filter(|_| sql_options.is_none()).or_else(|| self.passwords.for_host(info, host));
        let binding_mode = info.get("channel_binding");
        let binding = certificate.and_then(|it| end_point(&it)).filter(|_| binding_mode != Some("disable"));
        link.log_in(
            info.user(),
            password.as_deref(),
            binding,
            (binding_mode == Some("require"), info.needs_scram()),
        )
        .await?;
        link.results().await?;
        link.is_logged_in = true;
        Ok(link)
    }

    /// Returns the certificate that the server presents, which is that of its last successful reload. It does not log in.
    pub async fn presented_certificate(&self, deadline: Instant) -> Result<Option<Vec<u8>>, LinkError> {
        let Some(host) = self.conninfo.hosts().iter().find(|host| !host.is_socket()) else { return Ok(None) };
        let handshake = async {
            let (mut stream, certificate) =
                self.secure(self.dial(host, deadline).await?, host, WireSslMode::Prefer).await?;
            stream.shutdown().await.map(|()| certificate).map_err(|e| LinkError::io(&e))
        };
        timeout_at(deadline, handshake).await.map_err(|_| LinkError::timed_out(Step::Tls))?
    }

    async fn dial(&self, host: &Host, deadline: Instant) -> Result<Box<dyn Duplex>, LinkError> {
        if host.is_socket() {
            let stream = UnixStream::connect(format!("{}/.s.PGSQL.{}", host.name, host.port)).await;
            return Ok(Box::new(stream.map_err(|e| LinkError::io(&e))?));
        }
        let mut last = LinkError::new(ProbeOutcome::Unreachable, "the host name has no address");
        for address in resolve(host, deadline).await? {
            match pgfo_system::tcp::connect(address).await.and_then(|s| self.tune(&s).map(|()| s)) {
                Ok(stream) => return Ok(Box::new(stream)),
                Err(error) => last.follow(LinkError::io(&error)),
            }
        }
        Err(last)
    }

    /// Negotiates TLS, and returns the stream and the server's certificate.
    async fn secure(
        &self,
        mut stream: Box<dyn Duplex>,
        host: &Host,
        mode: WireSslMode,
    ) -> Result<(Box<dyn Duplex>, Option<Vec<u8>>), LinkError> {
        let Some(config) = self.last_usable().tls.filter(|_| mode != WireSslMode::Disable) else {
            return Ok((stream, None));
        };
        let failed = |why: String| LinkError {
            wants_other_tls: true,
            ..LinkError::new(ProbeOutcome::TlsFailed, format!("the TLS handshake failed: {why}"))
        };
        stream.write_all(&framed(None, &TLS_REQUEST.to_be_bytes())).await.map_err(|e| LinkError::io(&e))?;
        match stream.read_u8().await.map_err(|e| LinkError::io(&e))? {
            b'S' => {}
            b'N' if mode == WireSslMode::Prefer => return Ok((stream, None)),
            _ => return Err(failed("the server does not support TLS".to_owned())),
        }
        let name = ServerName::try_from(host.name.clone()).map_err(|why| failed(why.to_string()))?;
        let stream = TlsConnector::from(config).connect(name, stream).await;
        let stream = stream.map_err(|why| failed(why.to_string()))?;
        let certificate =
            stream.get_ref().1.peer_certificates().and_then(|chain| Some(chain.first()?.to_vec()));
        Ok((Box::new(stream), certificate))
    }
}

impl ReplicationLink {
    pub(super) fn over(stream: Box<dyn Duplex>) -> Self {
        Self {
            stream,
            input: Vec::new(),
            consumed: 0,
            is_standby: true,
            is_logged_in: false,
            unanswered: None,
            parameters: Vec::new(),
        }
    }

    async fn log_in(
        &mut self,
        user: &str,
        password: Option<&str>,
        binding: Option<Vec<u8>>,
        (must_bind, needs_scram): (bool, bool),
    ) -> Result<(), LinkError> {
        let refuse = |why: &str| LinkError::new(ProbeOutcome::AuthenticationFailed, why);
        let password = || password.ok_or_else(|| refuse("password missing"));
        let (method, data) = self.authentication_request().await?;
        let offers = |name: &str| method == 10 && data.split(|b| *b == 0).any(|it| it == name.as_bytes());
        if must_bind && !(binding.is_some() && offers(SCRAM_SHA_256_PLUS)) {
            return Err(refuse(
                "channel_binding=require is set, but the server does not use channel binding",
            ));
        }
        match method {
            0 => return Ok(()),
            3 | 5 if needs_scram => return Err(refuse(&crate::connection::scram_only::NoScram.to_string())),
            3 => self.send(Some(b'p'), &terminated(password()?)).await?,
            5 => {
                let salt = number(&data, 0)?;
                let hash = md5_hash(user.as_bytes(), password()?.as_bytes(), salt);
                self.send(Some(b'p'), &terminated(&hash)).await?;
            }
            10 => {
                let (mechanism, binding) = match binding {
                    Some(hash) if offers(SCRAM_SHA_256_PLUS) => {
                        (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
                    }
                    Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                    None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
                };
                let mut scram = ScramSha256::new(password()?.as_bytes(), binding);
                let first = [terminated(mechanism), length_of(scram.message(), 0), scram.message().to_vec()];
                self.send(Some(b'p'), &first.concat()).await?;
                let (_, challenge) = self.authentication_request().await?;
                scram.update(&challenge).map_err(|why| refuse(&why.to_string()))?;
                self.send(Some(b'p'), scram.message()).await?;
                let (_, proof) = self.authentication_request().await?;
                scram.finish(&proof).map_err(|why| refuse(&why.to_string()))?;
            }
            _ => {
                return Err(refuse(
                    "the server requires an authentication method that pgfo does not support",
                ));
            }
        }
        match self.authentication_request().await? {
            (0, _) => Ok(()),
            _ => Err(unexpected()),
        }
    }

    async fn authentication_request(&mut self) -> Result<(u32, Vec<u8>), LinkError> {
        loop {
            match self.message().await? {
                (b'R', body) => return Ok((u32::from_be_bytes(number(&body, 0)?), body[4..].to_vec())),
                (b'E', body) => return Err(server_error(&body)),
                (b'N', _) => {}
                _ => return Err(unexpected()),
            }
        }
    }

    pub async fn identify(&mut self) -> Result<ServerIdentity, LinkError> {
        let row = self.row("IDENTIFY_SYSTEM").await?;
        let [system_id, timeline, flushed, ..] = row.as_slice() else { return Err(unexpected()) };
        Ok(ServerIdentity {
            system_id: SystemId(system_id.parse().map_err(|_| unexpected())?),
            timeline: Timeline(timeline.parse().map_err(|_| unexpected())?),
            flushed: flushed.parse().map_err(|_| unexpected())?,
            in_recovery: self.is_standby,
        })
    }

    /// Returns the value of a setting that is a size, in bytes.
    pub async fn size(&mut self, setting: &str) -> Result<u64, LinkError> {
        let shown = self.row(&format!("SHOW {setting}")).await?.pop().unwrap_or_default();
        let digits = shown.trim_end_matches(char::is_alphabetic);
        let shift = match &shown[digits.len()..] {
            "kB" => 10,
            "MB" => 20,
            "GB" => 30,
            _ => 0,
        };
        let bytes = digits.parse::<u64>().ok().map(|count| count << shift);
        bytes
            .filter(|bytes| (1 << 10..=1 << 30).contains(bytes) && bytes.is_power_of_two())
            .ok_or_else(unexpected)
    }

    /// Returns the contents of a timeline's history file, or `None` if the server does not have it.
    pub async fn history(&mut self, timeline: Timeline) -> Result<Option<String>, LinkError> {
        match self.row(&format!("TIMELINE_HISTORY {}", timeline.0)).await {
            Err(error) if error.is_missing_file() => Ok(None),
            other => other.map(|mut row| row.pop()),
        }
    }

    /// Returns the OID and the location of each tablespace. Only the beginning of a base backup lists them, so this uses up the link.
    pub(crate) async fn tablespaces(mut self) -> Result<Vec<(String, String)>, LinkError> {
        let command =
            if self.major() < Some(15) { "BASE_BACKUP FAST" } else { "BASE_BACKUP (CHECKPOINT 'fast')" };
        self.send(Some(b'Q'), &terminated(command)).await?;
        let mut found = Vec::new();
        loop {
            match self.message().await? {
                (b'D', body) => match <[String; 3]>::try_from(cells(&body)?) {
                    Ok([oid, location, _]) if !oid.is_empty() => found.push((oid, location)),
                    _ => {}
                },
                (b'E', body) => return Err(server_error(&body)),
                (b'H', _) => return Ok(found),
                _ => {}
            }
        }
    }

    fn major(&self) -> Option<u32> {
        let version = self.parameters.iter().find_map(|body| body.strip_prefix(b"server_version\0"))?;
        leading_major(&String::from_utf8_lossy(version))
    }

    /// Asks for the WAL of `timeline` from this position on, unless its format is unknown.
    pub async fn start(&mut self, timeline: Timeline, from: Lsn) -> Result<(), LinkError> {
        self.major().map(Version::of).transpose().map_err(|why| LinkError::unusable(&why.to_string()))?;
        let slot = self.temporary_slot().await?;
        self.start_with(slot.as_deref(), timeline, from).await
    }

    /// Clears `xmin` and `catalog_xmin` of an inactive physical slot, as a standby without `hot_standby_feedback` would. No SQL
    /// function does that. The slot keeps its WAL, because no position is confirmed.
    pub(crate) async fn clear_feedback(mut self, slot: &str) -> Result<(), LinkError> {
        let server = self.identify().await?;
        self.start_with(Some(&format!("\"{slot}\"")), server.timeline, server.flushed).await?;
        // The message has a time, and the two transaction IDs with their epochs.
        self.send(Some(b'd'), &[&b"h"[..], &[0; 24]].concat()).await?;
        self.send(Some(b'c'), &[]).await?;
        self.results().await.map(drop)
    }

    async fn start_with(
        &mut self,
        slot: Option<&str>,
        timeline: Timeline,
        from: Lsn,
    ) -> Result<(), LinkError> {
        let slot = slot.map(|name| format!("SLOT {name} ")).unwrap_or_default();
        let command = format!("START_REPLICATION {slot}PHYSICAL {from} TIMELINE {}", timeline.0);
        self.send(Some(b'Q'), &terminated(&command)).await?;
        loop {
            match self.message().await? {
                (b'W', _) => return Ok(()),
                (b'E', body) => return Err(server_error(&body)),
                (b'N' | b'S', _) => {}
                _ => return Err(unexpected()),
            }
        }
    }

    /// Creates a slot for this connection if the cluster synchronizes logical slots, because decoding can wait only for a slot.
    /// The slot ends with the connection. The primary's daemon reports a receiver that got none.
    async fn temporary_slot(&mut self) -> Result<Option<String>, LinkError> {
        let has_failover_slots = self.major() >= Some(Feature::FailoverSlots.since());
        if !has_failover_slots || self.row("SHOW sync_replication_slots").await? != ["on"] {
            return Ok(None);
        }
        // The primary may still hold the slot of a connection that was lost.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let name = format!("pgfo_wal_store_{:x}", now.as_micros());
        match self.row(&format!("CREATE_REPLICATION_SLOT {name} TEMPORARY PHYSICAL")).await {
            Err(refused) if refused.by_server => Ok(None),
            created => created.map(|_| Some(name)),
        }
    }

    /// Waits for a message, and returns it with all others that have arrived. The WAL must begin at `from`. Cancelling the wait
    /// loses nothing.
    pub async fn receive(&mut self, from: Lsn) -> Result<WalBatch, LinkError> {
        while self.length_of_next()?.is_none() {
            self.fill().await?;
        }
        while self.input.len() - self.consumed < BATCH_BYTES {
            let mut filling = pin!(self.fill());
            // A closed connection is reported by the next call, after the WAL before it was stored.
            if !matches!(poll_fn(|cx| Poll::Ready(filling.as_mut().poll(cx))).await, Poll::Ready(Ok(()))) {
                break;
            }
        }
        let mut batch = WalBatch::default();
        while let Some(length) = self.length_of_next()? {
            let (tag, body) = (self.input[self.consumed], &self.input[self.consumed + 5..][..length]);
            match (tag, body.first()) {
                (b'd', Some(b'w')) => {
                    if u64::from_be_bytes(number(body, 1)?) != from.0 + batch.bytes.len() as u64 {
                        return Err(unexpected());
                    }
                    batch.bytes.extend_from_slice(body.get(25..).ok_or_else(unexpected)?);
                }
                (b'd', Some(b'k')) => batch.wants_reply |= body.get(17) == Some(&1),
                (b'c', _) => batch.ends_timeline = true,
                (b'N' | b'S', _) => {}
                _ if !batch.bytes.is_empty() => break,
                (b'E', _) => return Err(server_error(body)),
                (b'C', _) => return Err(LinkError::new(ProbeOutcome::ShuttingDown, "the WAL sender exited")),
                _ => return Err(unexpected()),
            }
            self.consumed += 5 + length;
        }
        Ok(batch)
    }

    /// Confirms that the WAL before this position is flushed. It is also reported as applied, because commits with
    /// `synchronous_commit = remote_apply` would otherwise wait forever while the WAL store is the only synchronous standby.
    pub async fn confirm(&mut self, flushed: Lsn) -> Result<(), LinkError> {
        self.send_status(flushed, flushed).await
    }

    /// Reports this position as received, but confirms no commit. The primary's shutdown then does not wait for a confirmation.
    pub async fn report_unconfirmed(&mut self, received: Lsn) -> Result<(), LinkError> {
        self.send_status(received, Lsn(0)).await
    }

    /// An idle server sends nothing unless it is asked to, and a firewall or a proxy may have forgotten the connection.
    async fn send_status(&mut self, received: Lsn, flushed: Lsn) -> Result<(), LinkError> {
        let (count, since) = self.unanswered.unwrap_or((0, Instant::now()));
        if count >= UNANSWERED_MAX && since.elapsed() >= SILENCE_MAX {
            return Err(LinkError::timed_out(Step::Query));
        }
        self.unanswered = Some((count + 1, since));
        let (lsn, now) = (flushed.0.to_be_bytes(), pgfo_system::os::wall_now().0 / 1_000 - EPOCH_MICROS);
        let wants_reply = u8::from(since.elapsed() >= SILENCE_MAX / 4);
        let status = [&b"r"[..], &received.0.to_be_bytes(), &lsn, &lsn, &now.to_be_bytes(), &[wants_reply]];
        self.send(Some(b'd'), &status.concat()).await
    }

    pub(crate) async fn row(&mut self, command: &str) -> Result<Vec<String>, LinkError> {
        self.send(Some(b'Q'), &terminated(command)).await?;
        self.results().await
    }

    /// Reads until the server is ready for a command, and returns the last row.
    async fn results(&mut self) -> Result<Vec<String>, LinkError> {
        let mut result = Ok(Vec::new());
        loop {
            match self.message().await {
                Ok((b'D', body)) => result = cells(&body),
                Ok((b'E', body)) => result = Err(server_error(&body)),
                Ok((b'S', body)) => {
                    if body.starts_with(b"in_hot_standby\0") {
                        self.is_standby = !body.ends_with(b"off\0");
                    }
                    self.parameters.push(body);
                }
                Ok((b'Z', _)) => return result,
                Ok(_) => {}
                Err(lost) => return Err(result.err().unwrap_or(lost)),
            }
        }
    }

    pub(super) async fn send(&mut self, tag: Option<u8>, body: &[u8]) -> Result<(), LinkError> {
        self.send_framed(&framed(tag, body)).await
    }

    pub(super) async fn send_framed(&mut self, messages: &[u8]) -> Result<(), LinkError> {
        self.stream.write_all(messages).await.map_err(|e| LinkError::io(&e))?;
        self.stream.flush().await.map_err(|e| LinkError::io(&e))
    }

    pub(super) async fn message(&mut self) -> Result<(u8, Vec<u8>), LinkError> {
        loop {
            if let Some(length) = self.length_of_next()? {
                let message = (self.input[self.consumed], self.input[self.consumed + 5..][..length].to_vec());
                self.consumed += 5 + length;
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Returns the length of the next message's body, if all of it has arrived.
    fn length_of_next(&self) -> Result<Option<usize>, LinkError> {
        let unread = &self.input[self.consumed..];
        if unread.len() < 5 {
            return Ok(None);
        }
        let length = (u32::from_be_bytes(number(unread, 1)?) as usize).checked_sub(4);
        let length = length.filter(|length| *length <= MESSAGE_BYTES_MAX).ok_or_else(unexpected)?;
        Ok((unread.len() >= 5 + length).then_some(length))
    }

    async fn fill(&mut self) -> Result<(), LinkError> {
        self.input.drain(..std::mem::take(&mut self.consumed));
        self.input.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.input).await {
            Ok(0) => Err(LinkError::io(&io::ErrorKind::UnexpectedEof.into())),
            Ok(_) => {
                self.unanswered = None;
                Ok(())
            }
            Err(error) => Err(LinkError::io(&error)),
        }
    }
}

impl Drop for ReplicationLink {
    /// Ends the session if that needs no wait, so that the server does not log a lost connection.
    fn drop(&mut self) {
        let (is_logged_in, stream) = (self.is_logged_in, &mut self.stream);
        let goodbye = pin!(async {
            stream.write_all(&framed(Some(b'X'), &[])).await?;
            stream.shutdown().await
        });
        let _closed_in_any_case = is_logged_in.then(|| goodbye.poll(&mut Context::from_waker(Waker::noop())));
    }
}

impl LinkError {
    /// Returns the error for a server that cannot be streamed from until the operator changes something.
    pub fn unusable(why: &str) -> Self {
        Self::new(ProbeOutcome::OtherServerError(SqlState(*b"08P01")), why)
    }

    /// Returns whether the server lacks a file, such as a WAL segment that it has removed.
    pub fn is_missing_file(&self) -> bool {
        self.sqlstate() == Some(SqlState(*b"58P01"))
    }
}

/// Returns whether clients can bind their logins to the certificate in this PEM file. With any other, libpq's logins fail.
pub fn allows_binding(file: &std::path::Path) -> bool {
    use rustls::pki_types::{CertificateDer, pem::PemObject as _};
    let pem = pgfo_system::limited::read(file).unwrap_or_default();
    CertificateDer::from_pem_slice(&pem).is_ok_and(|certificate| end_point(&certificate).is_some())
}

/// Returns the hash of a certificate that SCRAM binds to (`tls-server-end-point` in RFC 5929).
fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    // The identifiers are those of RSA and of ECDSA with each hash function. SHA-256 replaces SHA-1.
    match parsed.signature_algorithm.algorithm.to_id_string().strip_prefix("1.2.840.")? {
        "113549.1.1.5" | "113549.1.1.11" | "10045.4.3.2" => Some(Sha256::digest(certificate).to_vec()),
        "113549.1.1.12" | "10045.4.3.3" => Some(Sha384::digest(certificate).to_vec()),
        "113549.1.1.13" | "10045.4.3.4" => Some(Sha512::digest(certificate).to_vec()),
        _ => None,
    }
}

fn unexpected() -> LinkError {
    LinkError::unusable("the server sent an unexpected message on the replication connection")
}

fn server_error(body: &[u8]) -> LinkError {
    let field = |kind: u8| {
        let text = body.split(|b| *b == 0).find_map(|field| field.strip_prefix(&[kind]));
        String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
    };
    LinkError::of_server(&field(b'C'), &field(b'M'))
}

fn cells(row: &[u8]) -> Result<Vec<String>, LinkError> {
    let (mut cells, mut at) = (Vec::new(), 2);
    while at < row.len() {
        // NULL has a negative length.
        let length = usize::try_from(i32::from_be_bytes(number(row, at)?)).unwrap_or(0);
        let bytes = row.get(at + 4..at + 4 + length).ok_or_else(unexpected)?;
        cells.push(String::from_utf8_lossy(bytes).into_owned());
        at += 4 + length;
    }
    Ok(cells)
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], LinkError> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().ok_or_else(unexpected)
}

pub(super) fn terminated(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

fn length_of(bytes: &[u8], extra: usize) -> Vec<u8> {
    u32::try_from(bytes.len() + extra).unwrap_or(u32::MAX).to_be_bytes().to_vec()
}

pub(super) fn framed(tag: Option<u8>, body: &[u8]) -> Vec<u8> {
    [tag.as_slice(), &length_of(body, 4), body].concat()
}
