//! Shows the demo in a browser, at a pace that a viewer can follow.

use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::node::Node;
use super::report::ActReport;
use pgfo_http::demo::{DemoServer, SceneReport};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long the viewer sees the healthy cluster before the fault, and the cluster after the failover.
const BEFORE_FAULT: Duration = Duration::from_secs(6);
const AFTER_FAILOVER: Duration = Duration::from_secs(12);
/// How long the page may be closed at the end before the demo exits. A reload takes less.
const CLOSED_FOR: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXPLAIN_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Web(DemoServer);

impl Web {
    /// Starts the server, and prints its address on standard error, where it does not disturb `--json`.
    pub(super) fn start() -> Result<Self> {
        let server = DemoServer::start();
        let server = server.map_err(|e| DemoError::State(format!("could not start the web server: {e}")))?;
        anstream::eprintln!("Open {} in a browser on this machine. The demo waits for you.", server.url());
        Ok(Self(server))
    }

    /// Announces an act, once a browser shows the page.
    pub(super) fn begin(&self, title: &str) {
        self.0.show(|scene| {
            title.clone_into(&mut scene.title);
            "A temporary PostgreSQL cluster is being built on this machine.".clone_into(&mut scene.caption);
            scene.member = None;
        });
        while !self.0.is_watched() {
            sleep(POLL_INTERVAL);
        }
    }

    /// Shows the healthy cluster through a standby, which the fault spares, and then announces the fault.
    pub(super) fn before_fault(&self, cluster: &Cluster, primary: &Node, fault: &str) -> Result<()> {
        let standby = cluster.data_nodes().find(|node| node.name() != primary.name()).unwrap_or(primary);
        let config = pgfo_cli::load(&standby.config_file()).map_err(|e| DemoError::State(e.to_string()))?;
        self.0.show(|scene| scene.member = Some(config));
        let seconds = BEFORE_FAULT.as_secs();
        self.caption(format!("A client is writing to {}. In {seconds} seconds: {fault}.", primary.name()));
        sleep(BEFORE_FAULT);
        self.caption(format!("Now: {fault}."));
        Ok(())
    }

    /// Shows the result, and keeps the act's incident report for the rest of the demo.
    pub(super) fn after_failover(&self, cluster: &Cluster, new: &Node, report: &ActReport) -> Result<()> {
        let (outage, lost) = (report.outage_ms.unwrap_or_default(), report.lost.unwrap_or_default());
        self.caption(format!(
            "{} took over from {}. The client could not write for {outage} ms, and lost {lost} of its {} commits \
             ({}).",
            new.name(),
            report.failed,
            report.acked,
            report.replication()
        ));
        sleep(AFTER_FAILOVER);
        // The daemons are stopped next, which is not part of the act.
        self.0.show(|scene| scene.member = None);
        let logs: Vec<String> =
            cluster.nodes().iter().map(|node| node.event_log().display().to_string()).collect();
        let arguments = ["explain", "--html", "-"].into_iter().chain(logs.iter().map(String::as_str));
        let html = new.pgfo(&arguments.collect::<Vec<_>>(), EXPLAIN_WITHIN)?.stdout;
        self.0
            .show(|scene| scene.reports.push(SceneReport { title: scene.title.clone(), html: html.into() }));
        Ok(())
    }

    /// Shows the verdict, and serves the reports until the viewer closes the page.
    pub(super) fn end(&self, verdict: &str) {
        self.0.show(|scene| {
            "The demo has ended".clone_into(&mut scene.title);
            scene.caption = anstream::adapter::strip_str(verdict).to_string();
            scene.member = None;
        });
        anstream::eprintln!("The reports stay at {} until you close the page or press Ctrl-C.", self.0.url());
        let mut watched_at = Instant::now();
        while watched_at.elapsed() < CLOSED_FOR {
            sleep(POLL_INTERVAL);
            if self.0.is_watched() {
                watched_at = Instant::now();
            }
        }
    }

    fn caption(&self, caption: String) {
        self.0.show(|scene| scene.caption = caption);
    }
}
