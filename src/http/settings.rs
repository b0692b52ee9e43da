//! Applies `[http]` to the running server: its address, its certificate and its credentials. What cannot be applied is reported and
//! tried again. Files are read on another thread, so that a hung disk delays no response.

use super::authentication::Credentials;
use super::connection::Shared;
use super::handover;
use super::listener::Listener;
use super::origin::Origin;
use anyhow::Context as _;
use pgfo_config::Http;
use pgfo_host::http_files::{HttpFiles, HttpTls};
use pgfo_host::http_settings::{OwnAddresses, ServerSettings};
use pgfo_system::control::SubscriberProblem;
use pgfo_system::journal::{self, Priority};
use pgfo_system::names;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The interval at which renewed files are noticed.
const REREAD: Duration = Duration::from_secs(10);
/// The interval while there is a problem.
const RETRY: Duration = Duration::from_secs(1);
const RESOLVE_MAX: Duration = Duration::from_secs(2);

pub(super) struct Settings {
    shared: Rc<Shared>,
    http: Http,
    own: Option<OwnAddresses>,
    origin: Origin,
    detached: bool,
    /// The last certificate that was usable.
    tls: Option<HttpTls>,
    listener: Option<Listener>,
    /// The listeners for the member's other addresses. A new program opens them again.
    further: Vec<Listener>,
}

impl Settings {
    pub(super) fn new(
        shared: Rc<Shared>,
        (http, own): (Http, Option<OwnAddresses>),
        origin: Origin,
        detached: bool,
        inherited: Option<std::net::TcpListener>,
    ) -> anyhow::Result<Self> {
        let listener =
            inherited.map(Listener::of).transpose().context("could not use the inherited socket")?;
        Ok(Self { shared, http, own, origin, detached, tls: None, listener, further: Vec::new() })
    }

    /// Keeps the settings applied, and returns when a reload has removed `[http]`.
    pub(super) async fn keep(mut self, reload: &Notify, reported: &watch::Sender<Vec<SubscriberProblem>>) {
        loop {
            let problems = self.apply().await;
            let pause = if problems.is_empty() { REREAD } else { RETRY };
            reported.send_if_modified(|before| {
                for SubscriberProblem { what, remedy } in problems.iter().filter(|it| !before.contains(it)) {
                    journal::report(Priority::Error, format_args!("pgfo: {what}; {remedy}"));
                }
                std::mem::replace(before, problems) != *before
            });
            tokio::select! {
                () = sleep(pause) => continue,
                () = reload.notified() => {}
            }
            if handover::is_replaced() {
                let Err(why) =
                    handover::execute(&self.shared, self.listener.as_mut(), &self.origin, self.detached)
                        .await;
                let message = format!("pgfo: the HTTP server keeps running its previous program: {why:#}");
                journal::report(Priority::Warning, message);
            }
            match self.load().await {
                Ok(ServerSettings { http: Some(http), own, .. }) => (self.http, self.own) = (http, own),
                Ok(_) => return,
                // The daemon reports an invalid file in the status.
                Err(why) => {
                    let message = format!("pgfo: the HTTP server keeps its previous settings: {why:#}");
                    journal::report(Priority::Warning, message);
                }
            }
        }
    }

    async fn load(&self) -> anyhow::Result<ServerSettings> {
        let origin = self.origin.clone();
        spawn_blocking(move || origin.load()).await?
    }

    /// Applies the settings as far as possible, and returns what prevents the rest.
    async fn apply(&mut self) -> Vec<SubscriberProblem> {
        let (http, previous, origin) = (self.http.clone(), self.tls.clone(), self.origin.clone());
        self.shared.source.requires_login.set(http.has_authentication());
        let files = match http.has_tls() || http.has_authentication() {
            true => spawn_blocking(move || HttpFiles::of(&http, &origin.files(&http), previous)).await,
            false => Ok(HttpFiles::default()),
        };
        let files = files.unwrap_or_else(|why| std::panic::resume_unwind(why.into_panic()));
        let mut problems: Vec<SubscriberProblem> =
            files.errors.iter().chain(&files.warnings).map(Into::into).collect();

        // The previous certificate bridges a renewal that is half done. A secret has no such fallback, because its file may have been
        // removed to revoke it.
        self.tls = files.tls.or(self.tls.take()).filter(|_| self.http.has_tls());
        self.shared.tls.replace(self.tls.as_ref().map(|tls| tls.server.clone().into()));
        self.shared.credentials.replace(Credentials::new(&self.http, files.password, files.token));
        if self.http.has_tls() && self.tls.is_none() {
            (self.listener, self.further) = (None, Vec::new());
        } else {
            let (first, further) = self.addresses().await;
            self.further.retain(|listener| further.contains(&listener.address));
            problems.extend(self.bind(first).err().map(|why| cannot_listen(first, &why)));
            for address in further {
                if self.further.iter().all(|listener| listener.address != address) {
                    match Listener::bind(address, true) {
                        Ok(listener) => self.further.push(listener),
                        Err(why) => problems.push(cannot_listen(address, &why)),
                    }
                }
            }
        }
        for listener in self.listener.iter_mut().chain(&mut self.further) {
            listener.start(&self.shared);
        }
        problems
    }

    /// Returns the main address and the further ones. Like the daemon, the server listens on all addresses if the member's own is
    /// not one of this host, as behind NAT.
    async fn addresses(&self) -> (SocketAddr, Vec<SocketAddr>) {
        let Some(OwnAddresses { host, vip }) = &self.own else {
            return (self.http.listen.covering(), Vec::new());
        };
        let at = |ip: IpAddr| SocketAddr::new(ip, self.http.listen.port());
        let mut found = match host.parse() {
            Ok(ip) => vec![ip],
            // Debian gives the host's own name a loopback address, which the other hosts do not see.
            Err(_) => {
                let resolved = names::addresses(host, Instant::now() + RESOLVE_MAX).await.unwrap_or_default();
                resolved.into_iter().filter(|ip| !ip.is_loopback() || host == "localhost").collect()
            }
        };
        let everywhere = match found.iter().any(IpAddr::is_ipv6) {
            true => IpAddr::from(Ipv6Addr::UNSPECIFIED),
            false => Ipv4Addr::UNSPECIFIED.into(),
        };
        found.retain(|ip| std::net::TcpListener::bind((*ip, 0)).is_ok());
        let Some(first) = found.iter().min().copied() else { return (at(everywhere), Vec::new()) };
        found.extend(vip.iter().copied().chain((!first.is_loopback()).then_some(Ipv4Addr::LOCALHOST.into())));
        (at(first), found.into_iter().filter(|ip| *ip != first).map(at).collect())
    }

    /// Listens on the main address. The previous address stays in use until then, unless it occupies the port.
    fn bind(&mut self, address: SocketAddr) -> io::Result<()> {
        if self.listener.as_ref().is_some_and(|listener| listener.address == address) {
            return Ok(());
        }
        let mut bound = Listener::bind(address, false);
        let is_in_use = bound.as_ref().is_err_and(|why| why.kind() == ErrorKind::AddrInUse);
        if is_in_use && self.listener.as_ref().is_some_and(|it| it.address.port() == address.port()) {
            self.listener = None;
            bound = Listener::bind(address, false);
        }
        self.listener = Some(bound?);
        let protocol = if self.http.has_tls() { "HTTPS" } else { "HTTP" };
        journal::report(Priority::Info, format_args!("pgfo: serving {protocol} on {address}"));
        Ok(())
    }
}

fn cannot_listen(address: SocketAddr, why: &io::Error) -> SubscriberProblem {
    let remedy = match why.kind() {
        ErrorKind::AddrInUse => format!(
            "stop the process that has the port, such as Patroni (`ss -ltnp 'sport = {}'` names it), or change http.listen",
            address.port()
        ),
        ErrorKind::PermissionDenied => "set http.listen to port 1024 or higher".to_owned(),
        _ => format!("set http.listen to an address of that host, such as \"0.0.0.0:{}\"", address.port()),
    };
    SubscriberProblem { what: format!("the HTTP server cannot listen on {address}: {why}"), remedy }
}
