//! One connection to one PostgreSQL instance, with a deadline on every step. This module must never wait without a deadline,
//! and must never report more about a failure than it observed.

mod driver;
mod relay;
mod renewal;
mod replication;
mod rows;
mod socket;
mod stand_in;

pub use relay::Relay;
pub use replication::{ReplicationLink, ServerIdentity, WalBatch, allows_binding};
pub use stand_in::StandIn;

use super::answer::{ProbeOutcome, SqlState, Step};
use super::passwords::Passwords;
use super::scram_only::{NoScram, ScramOnly};
use super::tls::{StepCell, Traced};
use crate::conninfo::{ConnInfo, ConnInfoError, Host, SslMode};
use crate::format::version::{Unsupported, leading_major};
use crate::format::version_table::{Feature, Version};
use driver::Driver;
use pgfo_system::names;
use pgfo_system::os::is_short;
use renewal::{LastUsable, Login};
use stand_in::Place;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::config::{ChannelBinding, SslMode as WireSslMode};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, Connection, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// How long to wait for the reason of a lost connection. The reason arrives together with the loss, or never.
const REASON_WAIT: Duration = Duration::from_millis(5);
/// The keepalive settings if the connection string sets none. An unresponsive peer is dropped after roughly this time.
const KEEPALIVE: Duration = Duration::from_secs(2);
const KEEPALIVE_COUNT: u32 = 3;
/// Of the settings that each session is opened with, the one that PostgreSQL introduced last.
const NEWEST_OPTION: &str = "idle_session_timeout";
/// The options that switch off the server's timeouts. Those are meant for its clients: pgfo's requests have their own deadlines, and
/// must not be cancelled halfway. `transaction_timeout` is missing, because a server before version 17 would refuse the login.
pub const NO_TIMEOUT_OPTIONS: &str = "-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 -c idle_session_timeout=0";
/// Switches off all timeouts of any version in a session that was opened without those options. It returns no row.
pub const NO_TIMEOUTS: &str = "SELECT n FROM pg_catalog.unnest(ARRAY['statement_timeout', 'lock_timeout', \
 'idle_in_transaction_session_timeout', 'idle_session_timeout', 'transaction_timeout']) n WHERE CASE WHEN \
 pg_catalog.current_setting(n, true) IS NOT NULL THEN pg_catalog.set_config(n, '0', false) IS NULL END";
/// Without these options, each network outage would leave the probes' sessions on the server for hours.
const PROBE_OPTIONS: &str = "-c tcp_keepalives_idle=10 -c tcp_keepalives_interval=5 -c tcp_keepalives_count=2 \
 -c tcp_user_timeout=20000 -c client_connection_check_interval=1000 ";

/// A connection failure: the outcome for the protocol, and the message for the operator.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{outcome}: {detail}")]
pub struct LinkError {
    /// The kind of failure. Never `Answered`.
    pub outcome: ProbeOutcome,
    /// The message from the library or the server. It contains no password.
    pub detail: String,
    /// Whether the server rejected the request, so that the request had no effect.
    pub(crate) by_server: bool,
    /// Whether a retry may succeed with TLS switched on or off.
    pub(crate) wants_other_tls: bool,
}

impl LinkError {
    pub(crate) fn new(outcome: ProbeOutcome, detail: impl Into<String>) -> Self {
        Self { outcome, detail: detail.into(), by_server: false, wants_other_tls: false }
    }

    /// Returns the error for a request that could not be sent. It says nothing about the server.
    pub fn unasked(why: &str) -> Self {
        Self::new(ProbeOutcome::NotAsked, why)
    }

    pub(crate) fn timed_out(step: Step) -> Self {
        Self::new(ProbeOutcome::TimedOut { step }, "no response before the deadline")
    }

    /// Replaces this error with the error of the next attempt, unless this attempt could not be made. Its result then stays
    /// unknown.
    fn follow(&mut self, next: Self) {
        if self.outcome != ProbeOutcome::NotAsked {
            *self = next;
        }
    }

    pub fn sqlstate(&self) -> Option<SqlState> {
        match self.outcome {
            ProbeOutcome::OtherServerError(state) => Some(state),
            _ => None,
        }
    }

    /// Returns the SQLSTATE if it is in one of PostgreSQL's classes for insufficient resources, system errors or internal errors,
    /// which include data corruption. A lack of connections does not count.
    pub fn server_failure(&self) -> Option<SqlState> {
        self.sqlstate().filter(|state| [b"53", b"58", b"XX"].iter().any(|class| state.0.starts_with(*class)))
    }

    /// Returns whether the server refused a statement because the role lacks a privilege.
    pub fn is_denied(&self) -> bool {
        self.sqlstate() == Some(SqlState(*b"42501"))
    }

    fn io(error: &io::Error) -> Self {
        let outcome = match error.kind() {
            _ if is_short(error) => ProbeOutcome::NotAsked,
            // For a Unix socket, a missing file is the equivalent of a refused connection.
            ErrorKind::ConnectionRefused | ErrorKind::NotFound => ProbeOutcome::Refused,
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::ConnectionAborted => {
                ProbeOutcome::Reset
            }
            ErrorKind::UnexpectedEof => ProbeOutcome::Closed,
            // `WouldBlock` means that the backlog of a Unix socket is full, because the server accepts no connections.
            ErrorKind::TimedOut | ErrorKind::WouldBlock => ProbeOutcome::TimedOut { step: Step::Connect },
            ErrorKind::HostUnreachable => ProbeOutcome::Unreachable,
            // I3: a missing route, port or permission on this host says nothing about the server. Invalid data from the server
            // does.
            _ if error.raw_os_error().is_some() => ProbeOutcome::NotAsked,
            _ => ProbeOutcome::Unreachable,
        };
        Self::new(outcome, error.to_string())
    }

    pub(crate) fn of(error: &tokio_postgres::Error, step: Step) -> Self {
        if let Some(db) = error.as_db_error() {
            // For an invalid parameter value, only the hint lists the valid units or values.
            let message = db.hint().filter(|_| db.code().code() == "22023").map_or_else(
                || db.message().to_owned(),
                |hint| format!("{}. {}", db.message(), hint.trim_end_matches('.')),
            );
            return Self::of_server(db.code().code(), &message);
        }
        let source = std::error::Error::source(error);
        let detail = source.map_or_else(|| error.to_string(), |s| format!("{error}: {s}"));
        // The library does not expose the error kind, so only the text distinguishes it.
        let in_tls = step == Step::Tls || error.to_string().contains("TLS handshake");
        if let Some(cause) = source.and_then(|s| s.downcast_ref::<io::Error>()) {
            if cause.get_ref().is_some_and(|inner| inner.is::<NoScram>()) {
                return Self::new(ProbeOutcome::AuthenticationFailed, NoScram.to_string());
            }
            if let Some(alert) = cause.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                // rustls would print the reason from our own verifier as debug output.
                let detail = match alert {
                    rustls::Error::InvalidCertificate(rustls::CertificateError::Other(why)) => {
                        format!("{error}: {why}")
                    }
                    _ => detail,
                };
                return Self { wants_other_tls: true, ..Self::new(ProbeOutcome::TlsFailed, detail) };
            }
            return Self { detail, ..Self::io(cause) };
        }
        match (error.is_closed(), in_tls) {
            (true, _) => Self::new(ProbeOutcome::Closed, detail),
            (_, true) => Self { wants_other_tls: true, ..Self::new(ProbeOutcome::TlsFailed, detail) },
            // The library itself aborts the startup only for a missing password or an unsupported authentication mechanism.
            _ if step == Step::Authenticate => Self::new(ProbeOutcome::AuthenticationFailed, detail),
            _ => Self::new(ProbeOutcome::OtherServerError(SqlState(*b"XX000")), detail),
        }
    }

    pub(crate) fn of_server(code: &str, message: &str) -> Self {
        let outcome = match code {
            "53300" => ProbeOutcome::TooManyClients,
            "28P01" | "28000" => ProbeOutcome::AuthenticationFailed,
            // Both states use this code. A translated message counts as starting up, which is also a sign of life.
            "57P03" if message.contains("shutting down") => ProbeOutcome::ShuttingDown,
            "57P03" => ProbeOutcome::StartingUp,
            // The last message of an orphaned session whose postmaster was killed. It is not a sign of life.
            "57P01" if message.contains("postmaster exit") => ProbeOutcome::Closed,
            "57P01" | "57P02" => ProbeOutcome::ShuttingDown,
            other => ProbeOutcome::OtherServerError(SqlState::from_code(other)),
        };
        // The settings that a session is opened with require version 14.
        let too_old = code == "42704" && message.contains(NEWEST_OPTION);
        let mut error = match too_old {
            true => Self::new(outcome, "the server is PostgreSQL 13 or older, but pgfo requires 14 or later"),
            false => Self::new(outcome, format!("{message} (SQLSTATE {code})")),
        };
        error.by_server = true;
        error.wants_other_tls = code == "28000";
        error
    }
}

/// Opens connections to one PostgreSQL instance. It is cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Connector({conninfo})")]
pub struct Connector {
    conninfo: Arc<ConnInfo>,
    login: LastUsable,
    passwords: Passwords,
    /// Whether sessions are opened without session-level settings.
    plain: bool,
    is_probing: bool,
    /// Whether another database may replace the one in the connection string (E24).
    may_stand_in: bool,
    /// That database, in a connector for one attempt.
    database: Option<Arc<str>>,
    /// Whether an earlier session has shown that the role may skip the login triggers. One that fails or hangs would otherwise look like
    /// a failure of this server, although every member has it.
    skips_triggers: Arc<AtomicBool>,
}

impl Connector {
    /// Returns a connector for `conninfo`, after reading its certificates and checking its password file. It reads all files
    /// again for each connection.
    pub fn new(conninfo: ConnInfo) -> Result<Self, ConnInfoError> {
        let latest = conninfo.latest();
        let passwords = Passwords::read(&latest)?;
        let login = Arc::new(Login::read(latest)?.into());
        let (may_stand_in, conninfo) = (!conninfo.needs_its_database(), Arc::new(conninfo));
        Ok(Self {
            conninfo,
            login,
            passwords,
            plain: false,
            is_probing: false,
            may_stand_in,
            database: None,
            skips_triggers: Arc::default(),
        })
    }

    /// Returns the same connector for a server that is not PostgreSQL. PgBouncer rejects clients that pass settings.
    pub fn without_settings(self) -> Self {
        Self { plain: true, ..self.exact() }
    }

    /// Returns the same connector for probes, whose sessions the server ends once their client is gone.
    pub(crate) fn probing(self) -> Self {
        Self { is_probing: true, ..self }
    }

    /// Returns why the password file could not be read the last time it was needed. Its previous contents were used instead.
    pub fn password_trouble(&self) -> Option<String> {
        self.passwords.trouble()
    }

    /// Caches the addresses of the connector's hosts, in case no name server responds when they are needed.
    pub fn remember_names(&self) {
        let named = |h: &&Host| !h.is_socket() && h.address.is_none() && h.name.parse::<IpAddr>().is_err();
        self.conninfo.hosts().iter().filter(named).for_each(|host| names::remember(&host.name));
    }

    pub fn conninfo(&self) -> &ConnInfo {
        &self.conninfo
    }

    /// Opens a connection to the first host that accepts it. With `statement_timeout`, the server itself cancels a statement
    /// that runs longer, so that abandoned statements do not pile up. Without it, the server never cancels a statement,
    /// whatever its configuration says.
    pub async fn open(
        &self,
        statement_timeout: Option<Duration>,
        deadline: Instant,
    ) -> Result<Link, LinkError> {
        let skips_triggers = self.skips_triggers.load(Ordering::Relaxed);
        let mut opened = Box::pin(self.open_usable(statement_timeout, deadline)).await;
        // The role may no longer be a superuser.
        if skips_triggers && opened.as_ref().is_err_and(LinkError::is_denied) {
            self.skips_triggers.store(false, Ordering::Relaxed);
            opened = Box::pin(self.open_usable(statement_timeout, deadline)).await;
        }
        match &opened {
            Ok(link) => self.skips_triggers.store(link.may_skip_triggers, Ordering::Relaxed),
            // The server's version may have changed.
            Err(why) if why.sqlstate().is_some() => self.skips_triggers.store(false, Ordering::Relaxed),
            Err(_) => {}
        }
        opened
    }

    async fn open_first(
        &self,
        statement_timeout: Option<Duration>,
        deadline: Instant,
    ) -> Result<Link, LinkError> {
        let mut last = LinkError::new(ProbeOutcome::Unreachable, "no address");
        for host in self.conninfo.hosts() {
            let limit =
                self.conninfo.connect_timeout().map_or(deadline, |t| deadline.min(Instant::now() + t));
            for &mode in self.modes(host) {
                match self.open_host(host, mode, statement_timeout, limit).await {
                    Ok(link) => return self.finish_opening(link, deadline).await,
                    Err(error) => {
                        let go_on = error.wants_other_tls;
                        last.follow(error);
                        if !go_on {
                            break;
                        }
                    }
                }
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        Err(last)
    }

    /// Sets what the options of the login cannot, because the server's version and encoding are not known before.
    async fn finish_opening(&self, link: Link, deadline: Instant) -> Result<Link, LinkError> {
        if !self.plain && link.has(Feature::TransactionTimeout) {
            link.within(link.client.batch_execute("SET transaction_timeout = 0"), deadline).await?;
        }
        // Such a database converts nothing, but would refuse to send a setting that is not UTF-8.
        if link.is_sql_ascii {
            link.within(link.client.batch_execute("SET client_encoding = 'SQL_ASCII'"), deadline).await?;
        }
        Ok(link)
    }

    /// Returns the TLS modes to try in turn, as libpq does.
    fn modes(&self, host: &Host) -> &'static [WireSslMode] {
        use WireSslMode::{Disable, Prefer, Require};
        match self.conninfo.sslmode() {
            _ if host.is_socket() => &[Disable],
            SslMode::Disable => &[Disable],
            SslMode::Allow => &[Disable, Require],
            SslMode::Prefer => &[Prefer, Disable],
            SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull => &[Require],
        }
    }

    async fn open_host(
        &self,
        host: &Host,
        mode: WireSslMode,
        statement_timeout: Option<Duration>,
        limit: Instant,
    ) -> Result<Link, LinkError> {
        let (config, is_watching) = (self.config(host, mode, statement_timeout), self.conninfo.needs_scram());
        if host.is_socket() {
            let path = format!("{}/.s.PGSQL.{}", host.name, host.port);
            let stream = timeout_at(limit, UnixStream::connect(path)).await;
            let stream = stream.map_err(|_| LinkError::timed_out(Step::Connect))?;
            return self.handshake(stream.map_err(|e| LinkError::io(&e))?, host, &config, limit).await;
        }
        let mut last = LinkError::new(ProbeOutcome::Unreachable, "the host name has no address");
        for address in resolve(host, limit).await? {
            let stream = timeout_at(limit, pgfo_system::tcp::connect(address)).await;
            let stream = stream.map_err(|_| LinkError::timed_out(Step::Connect))?;
            match stream.and_then(|s| self.tune(&s).map(|()| s)) {
                Ok(stream) => {
                    let stream = ScramOnly { stream: socket::Socket::new(stream), is_watching };
                    return self.handshake(stream, host, &config, limit).await;
                }
                Err(error) => last.follow(LinkError::io(&error)),
            }
        }
        Err(last)
    }

    /// Returns the settings that a session is opened with. Of two values for one setting, the later one counts.
    fn options(&self, timeout: Option<Duration>) -> String {
        let own = self.conninfo.get("options").unwrap_or_default();
        let timeout = timeout.map_or(0, |t| t.as_millis().max(1));
        let probing = if self.is_probing { PROBE_OPTIONS } else { "" };
        let triggers =
            if self.skips_triggers.load(Ordering::Relaxed) { "-c event_triggers=off " } else { "" };
        // Only the built-in functions must be used, whatever else the database contains. A standby refuses serializable transactions.
        let fixed = r"-c search_path=pg_catalog -c default_transaction_isolation=read\ committed";
        // The owner of a database can make every session there assume another role.
        format!(
            "-c role=none {probing}{triggers}{own} {fixed} {NO_TIMEOUT_OPTIONS} -c statement_timeout={timeout}"
        )
    }

    fn application_name(&self) -> &str {
        let info = &self.conninfo;
        info.get("application_name").or_else(|| info.get("fallback_application_name")).unwrap_or("pgfo")
    }

    fn config(&self, host: &Host, mode: WireSslMode, timeout: Option<Duration>) -> Config {
        let info = &self.conninfo;
        let mut config = Config::new();
        config.user(info.user()).dbname(self.dbname()).ssl_mode(mode);
        if !self.plain {
            config.options(self.options(timeout));
        }
        config.application_name(self.application_name());
        config.channel_binding(match info.get("channel_binding") {
            Some("disable") => ChannelBinding::Disable,
            Some("require") => ChannelBinding::Require,
            _ => ChannelBinding::Prefer,
        });
        if let Some(password) = self.passwords.for_host(info, host) {
            config.password(password);
        }
        config
    }

    /// Lets the kernel detect a vanished peer, even while the connection is idle.
    fn tune(&self, stream: &TcpStream) -> io::Result<()> {
        use rustix::net::sockopt;
        let number =
            |key: &str| self.conninfo.get(key).and_then(|v| v.parse::<u32>().ok()).filter(|n| *n > 0);
        let secs = |key: &str| number(key).map_or(KEEPALIVE, |n| Duration::from_secs(u64::from(n)));
        stream.set_nodelay(true)?;
        pgfo_system::tcp::resend_steadily(stream)?;
        let mut unanswered_max = number("tcp_user_timeout");
        if self.conninfo.get("keepalives") != Some("0") {
            let (idle, interval) = (secs("keepalives_idle"), secs("keepalives_interval"));
            let count = number("keepalives_count").unwrap_or(KEEPALIVE_COUNT);
            sockopt::set_socket_keepalive(stream, true)?;
            sockopt::set_tcp_keepidle(stream, idle)?;
            sockopt::set_tcp_keepintvl(stream, interval)?;
            sockopt::set_tcp_keepcnt(stream, count)?;
            // The kernel sends no keepalives while data is unacknowledged, and would repeat that data for a quarter of an hour.
            unanswered_max = unanswered_max.or(u32::try_from((idle + interval * count).as_millis()).ok());
        }
        if let Some(millis) = unanswered_max {
            sockopt::set_tcp_user_timeout(stream, millis)?;
        }
        Ok(())
    }

    async fn handshake<S>(
        &self,
        stream: S,
        host: &Host,
        config: &Config,
        limit: Instant,
    ) -> Result<Link, LinkError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        MakeRustlsConnect: MakeTlsConnect<S>,
        <MakeRustlsConnect as MakeTlsConnect<S>>::TlsConnect: Send,
        <<MakeRustlsConnect as MakeTlsConnect<S>>::TlsConnect as tokio_postgres::tls::TlsConnect<S>>::Future:
            Send + 'static,
        <<MakeRustlsConnect as MakeTlsConnect<S>>::TlsConnect as tokio_postgres::tls::TlsConnect<S>>::Error:
            'static,
        <MakeRustlsConnect as MakeTlsConnect<S>>::Stream: Send + 'static,
    {
        let Some(tls) = self.last_usable().tls.filter(|_| config.get_ssl_mode() != WireSslMode::Disable)
        else {
            let opened = timeout_at(limit, config.connect_raw(stream, NoTls)).await;
            let opened = opened.map_err(|_| LinkError::timed_out(Step::Authenticate))?;
            let (client, connection) = opened.map_err(|e| LinkError::of(&e, Step::Authenticate))?;
            return Ok(Link::drive(client, connection));
        };
        let (mut tls, step) = (MakeRustlsConnect::new((*tls).clone()), StepCell::default());
        let inner = match MakeTlsConnect::<S>::make_tls_connect(&mut tls, &host.name) {
            Ok(inner) => inner,
            Err(_) => {
                return Err(LinkError::new(ProbeOutcome::TlsFailed, "the host name is not valid for TLS"));
            }
        };
        let connect = config.connect_raw(
            stream,
            Traced { inner, step: step.clone(), needs_scram: self.conninfo.needs_scram() },
        );
        let opened = timeout_at(limit, connect).await;
        let opened = opened.map_err(|_| LinkError::timed_out(step.get()))?;
        let (client, connection) = opened.map_err(|e| LinkError::of(&e, step.get()))?;
        Ok(Link::drive(client, connection))
    }
}

async fn resolve(host: &Host, limit: Instant) -> Result<Vec<SocketAddr>, LinkError> {
    if let Some(ip) = host.address.or_else(|| host.name.parse().ok()) {
        return Ok(vec![SocketAddr::new(ip, host.port)]);
    }
    match names::addresses(&host.name, limit).await {
        Ok(found) => Ok(found.into_iter().map(|ip| SocketAddr::new(ip, host.port)).collect()),
        // I3: only the server's own answers and refusals are evidence about the server.
        Err(why) => Err(LinkError::new(
            ProbeOutcome::NotAsked,
            format!("could not resolve host name {}: {why}", host.name),
        )),
    }
}

/// An open connection. Dropping it ends the session at once, whatever the server does.
#[derive(Debug)]
pub struct Link {
    pub(crate) client: Client,
    _driver: Driver,
    end: watch::Receiver<Option<LinkError>>,
    pub(crate) opened: Instant,
    /// The major version of the server.
    pub(crate) major: Option<u32>,
    /// Whether the encoding of the database is `SQL_ASCII`.
    is_sql_ascii: bool,
    may_skip_triggers: bool,
    /// Present if the session runs through a WAL sender.
    relay: Option<Relay>,
    place: Place,
    statements: std::sync::Mutex<std::collections::BTreeMap<&'static str, tokio_postgres::Statement>>,
}

impl Link {
    fn drive<S, T>(client: Client, connection: Connection<S, T>) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let version = connection.parameter("server_version").unwrap_or_default();
        let major = leading_major(version);
        let is_sql_ascii = connection.parameter("server_encoding") == Some("SQL_ASCII");
        let may_skip_triggers = major.is_some_and(|it| Feature::LoginTriggers.is_in(it))
            && connection.parameter("is_superuser") == Some("on");
        let (_driver, end) = Driver::start(Box::pin(connection));
        Self {
            client,
            _driver,
            end,
            opened: Instant::now(),
            major,
            is_sql_ascii,
            may_skip_triggers,
            relay: None,
            place: Place::default(),
            statements: Default::default(),
        }
    }

    /// Returns the server's row in the table of versions.
    pub fn version(&self) -> Result<&'static Version, Unsupported> {
        Version::of(self.major.unwrap_or(0))
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.major >= Some(feature.since())
    }

    /// Returns whether the session occupies a WAL sender instead of an ordinary connection.
    pub const fn is_relayed(&self) -> bool {
        self.relay.is_some()
    }

    /// Waits until the connection is lost, and returns the reason. An idle client detects a killed postmaster this way within
    /// milliseconds.
    pub async fn closed(&self) -> LinkError {
        let mut end = self.end.clone();
        match end.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_else(|| LinkError::new(ProbeOutcome::Closed, "closed")),
            Err(_) => LinkError::new(ProbeOutcome::Closed, "closed"),
        }
    }

    /// Returns a channel that holds the reason for this connection's end, once it has ended.
    pub(crate) fn end(&self) -> watch::Receiver<Option<LinkError>> {
        self.end.clone()
    }

    /// Returns whether the connection has ended, or has to be replaced by one to another database.
    pub fn is_closed(&self) -> bool {
        self.client.is_closed() || self.end.borrow().is_some() || self.place.is_outdated()
    }

    /// Returns whether the session is in another database than the one in the connection string.
    pub const fn is_in_stand_in(&self) -> bool {
        matches!(self.place, Place::StandIn(_))
    }

    /// Waits for one request of this connection, until `deadline`.
    pub(crate) async fn within<T>(
        &self,
        request: impl Future<Output = Result<T, tokio_postgres::Error>>,
        deadline: Instant,
    ) -> Result<T, LinkError> {
        let answer = tokio::select! {
            biased;
            answer = timeout_at(deadline, request) => answer,
            () = self.place.locked() => return Err(LinkError::timed_out(Step::Query)),
        };
        match answer {
            Ok(Ok(value)) => Ok(value),
            Err(_) => Err(LinkError::timed_out(Step::Query)),
            Ok(Err(error)) => {
                let error = LinkError::of(&error, Step::Query);
                if error.by_server {
                    return Err(error);
                }
                // The request only knows that the connection is gone. The driver knows the reason.
                let mut reason = tokio::time::timeout(REASON_WAIT, self.closed()).await.unwrap_or(error);
                reason.by_server = false;
                Err(reason)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conninfo::Environment;
    use pgfo_system::program::{Limit, Run as _};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use std::os::fd::AsRawFd;

    /// D4: without a free file descriptor the server was not contacted, and the result must not look like a server that is
    /// down.
    #[test]
    fn too_many_open_files_say_nothing_of_the_other() {
        const CHILD: &str = "PGFO_TEST_SHORT_OF_FILES";
        if std::env::var_os(CHILD).is_some() {
            return short_of_files();
        }
        let name = "connection::link::tests::too_many_open_files_say_nothing_of_the_other";
        let short = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--test-threads", "1"])
            .env(CHILD, "1")
            .run(Limit::BRIEF)
            .unwrap();
        assert!(short.status.success(), "{}", String::from_utf8_lossy(&short.stdout));
        assert!(String::from_utf8_lossy(&short.stdout).contains("1 passed"));
    }

    fn short_of_files() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let ask = |conninfo: &str| {
            let info = ConnInfo::parse(conninfo, &Environment::of("u", None, &[])).unwrap();
            let connector = Connector::new(info).unwrap();
            let within = Instant::now() + Duration::from_secs(10);
            runtime.block_on(connector.open(None, within)).unwrap_err().outcome
        };
        // No server listens at these addresses.
        let (tcp, socket) = ("host=127.0.0.1 port=1 sslmode=disable", "host=/nowhere sslmode=disable");
        assert_eq!((ask(tcp), ask(socket)), (ProbeOutcome::Refused, ProbeOutcome::Refused));
        let free = std::fs::File::open("/").unwrap();
        let none = u64::try_from(free.as_raw_fd()).unwrap();
        drop(free);
        let limits = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(none), ..limits }).unwrap();
        for one in [tcp, socket, "host=127.0.0.1,127.0.0.2 port=1 sslmode=disable"] {
            assert_eq!(ask(one), ProbeOutcome::NotAsked, "{one}");
        }
    }
}
