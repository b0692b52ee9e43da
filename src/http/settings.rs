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
use pgfo_system::control::SubscriberProblem;
use pgfo_system::journal::{self, Priority};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The interval at which renewed files are noticed.
const REREAD: Duration = Duration::from_secs(10);
/// The interval while there is a problem.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Settings {
    shared: Rc<Shared>,
    http: Http,
    origin: Origin,
    detached: bool,
    /// The last certificate that was usable.
    tls: Option<HttpTls>,
    listener: Option<Listener>,
}

impl Settings {
    pub(super) fn new(
        shared: Rc<Shared>,
        http: Http,
        origin: Origin,
        detached: bool,
        inherited: Option<std::net::TcpListener>,
    ) -> anyhow::Result<Self> {
        let listener =
            inherited.map(Listener::of).transpose().context("could not use the inherited socket")?;
        Ok(Self { shared, http, origin, detached, tls: None, listener })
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
                Ok(Some(http)) => self.http = http,
                Ok(None) => return,
                // The daemon reports an invalid file in the status.
                Err(why) => {
                    let message = format!("pgfo: the HTTP server keeps its previous settings: {why:#}");
                    journal::report(Priority::Warning, message);
                }
            }
        }
    }

    async fn load(&self) -> anyhow::Result<Option<Http>> {
        let origin = self.origin.clone();
        Ok(spawn_blocking(move || origin.load()).await??.http)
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
            self.listener = None;
        } else if let Err(why) = self.bind() {
            problems.push(cannot_listen(self.http.listen, &why));
        }
        if let Some(listener) = &mut self.listener {
            listener.start(&self.shared);
        }
        problems
    }

    /// Listens on the configured address. The previous address stays in use until then, unless it occupies the port.
    fn bind(&mut self) -> io::Result<()> {
        let address = self.http.listen;
        if self.listener.as_ref().is_some_and(|listener| listener.address == address) {
            return Ok(());
        }
        let mut bound = Listener::bind(address);
        let is_in_use = bound.as_ref().is_err_and(|why| why.kind() == ErrorKind::AddrInUse);
        if is_in_use && self.listener.as_ref().is_some_and(|it| it.address.port() == address.port()) {
            self.listener = None;
            bound = Listener::bind(address);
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
