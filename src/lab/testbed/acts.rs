//! The demo. Each act builds a new cluster, injects a fault, waits for the takeover and audits the logs. The verdict is based
//! on what the client, PostgreSQL and `pgfo` report, and never on the daemons' own reports alone.

pub use super::act::{Act, DemoFault};
use super::audience::{Audience, AudienceOutput};
use super::client::Client;
use super::client_shared::ClientOptions;
use super::cluster::{Cluster, ReplayOutcome};
use super::error::{DemoError, Result};
use super::narrator::Narrator;
use super::networks::networks_possible;
use super::node::Node;
use super::postgres_bin::PostgresBin;
use super::report::{ActReport, DemoReport, ReplayReport};
use super::sandbox::SandboxOptions;
use super::styles::{BAD, BOLD, DIM, GOOD};
use super::summary;
use super::takeover_page::TakeoverPage;
use super::wait::Deadline;
use super::web::Web;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// The timeout from the start until the members agree on a primary. It covers the startup grace period and the first election.
const HEALTHY_WITHIN_SECS: u64 = 60;
/// The timeout for a takeover. It covers a lease, the escalation, an election and a promotion.
const TAKEOVER_WITHIN_SECS: u64 = 60;
/// The number of commits, at 200 per second, that must succeed both before the fault and after it.
const UNDISTURBED_COMMITS: usize = 200;
/// The timeout for those commits.
const COMMITS_WITHIN_SECS: u64 = 30;

/// The timeout for `pgfo explain` on a log of half a minute.
const EXPLAIN_WITHIN: Duration = Duration::from_secs(30);

/// The settings of an act with quorum commit. The act ends before a rejoin would.
const QUORUM: &str = "[replication]\nmode = \"quorum\"\n[rejoin]\nmode = \"manual\"";

/// The options of the demo.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct DemoOptions {
    /// Prints each step that the members log, and the audit of the new primary's event log.
    #[arg(long)]
    pub verbose: bool,
    /// Keeps the members' directories, including the logs.
    #[arg(long)]
    pub keep: bool,
    /// Shows the failovers on the live page: prints its address, waits for a browser, and slows the acts down.
    #[arg(long)]
    pub web: bool,
    /// Uses the PostgreSQL installation in this bin directory.
    #[arg(long, value_name = "DIR")]
    pub postgres_bin: Option<PathBuf>,
    /// The program to run as the daemon. The default is the current executable.
    #[arg(skip)]
    pub pgfo: Option<PathBuf>,
}

/// The demo's acts, in order.
pub const ACTS: [Act; 5] = [
    Act { data: 3, witness: 0, fault: DemoFault::PostmasterKilled },
    Act { data: 3, witness: 0, fault: DemoFault::NodeKilled },
    Act { data: 2, witness: 1, fault: DemoFault::PostmasterKilled },
    Act { data: 2, witness: 1, fault: DemoFault::NodeKilled },
    Act { data: 2, witness: 1, fault: DemoFault::Isolated },
];

/// Runs every act and returns the results. The demo succeeded if [`DemoReport::good`] is set. If there is an audience, it
/// receives the output line by line.
///
/// # Errors
/// Returns an error if PostgreSQL or the daemon's executable cannot be found. A failure within an act is recorded in that act's
/// report.
pub fn run(options: &DemoOptions, audience: Option<Arc<dyn Audience>>) -> Result<DemoReport> {
    super::interrupt::clean_up_on_interrupt()?;
    run_acts(options, &ACTS, audience)
}

/// Runs the given acts like [`run`], but leaves signal handling to the caller.
pub fn run_acts(
    options: &DemoOptions,
    acts: &[Act],
    audience: Option<Arc<dyn Audience>>,
) -> Result<DemoReport> {
    let postgres = PostgresBin::find(options.postgres_bin.as_deref())?;
    let own = std::env::current_exe()
        .map_err(|e| DemoError::State(format!("could not find the pgfo executable: {e}")));
    let pgfo = options.pgfo.clone().map_or_else(|| own, Ok)?;
    let output = AudienceOutput { audience, verbose: options.verbose };
    let web = options.web.then(Web::start).transpose()?;
    let stage = Stage { options, postgres, pgfo, acts: acts.len(), output, web };
    let reports = acts.iter().enumerate().map(|(index, act)| stage.play(index + 1, *act)).collect();
    let report = DemoReport::new(reports);
    stage.output.line(&report.verdict());
    if let Some(web) = &stage.web {
        web.end(&report.verdict());
    }
    Ok(report)
}

struct Stage<'a> {
    options: &'a DemoOptions,
    postgres: PostgresBin,
    pgfo: PathBuf,
    acts: usize,
    output: AudienceOutput,
    web: Option<Web>,
}

impl Stage<'_> {
    fn play(&self, number: usize, act: Act) -> ActReport {
        let mut report = ActReport::new(act);
        let title = format!("Act {number} of {}: {}", self.acts, describe(act));
        if let Some(web) = &self.web {
            web.begin(&title);
        }
        self.output.line(&format!("{BOLD}{title}{BOLD:#}"));
        if let Err(error) = self.perform(act, &mut report) {
            report.error = Some(error.to_string());
            self.output.failure(&error.to_string());
        }
        report.lines(self.output.verbose).iter().for_each(|line| self.output.line(line));
        report
    }

    fn perform(&self, act: Act, report: &mut ActReport) -> Result<()> {
        let started = Instant::now();
        if let Some(audience) = self.output.short() {
            audience.glimpse("building the cluster");
        }
        let cluster = self.build(act)?;
        if self.options.keep {
            report.logs =
                cluster.nodes().iter().map(|node| (node.name().to_owned(), node.event_log())).collect();
        }
        let deadline = Deadline::secs(HEALTHY_WITHIN_SECS);
        let before = match act.is_quorum() {
            true => cluster.wait_quorum(usize::from(act.data) - 1, deadline)?,
            false => cluster.wait_healthy(deadline)?,
        };
        let old_name = before.primary.unwrap_or_default();
        let old = cluster.node(&old_name);
        report.failed.clone_from(&old_name);
        let seconds = started.elapsed().as_secs_f64();
        self.output.detail(&format!(
            "  {DIM}built and healthy after {seconds:.1} s; {old_name} is the primary{DIM:#}"
        ));

        let client = Client::start(&cluster, ClientOptions::default())?;
        client.wait_acks(UNDISTURBED_COMMITS, Deadline::secs(COMMITS_WITHIN_SECS))?;
        let done = act.fault.describe(&cluster, &old_name);
        if let Some(web) = &self.web {
            web.before_fault(&cluster, old, &done)?;
        }
        let fault_time = SystemTime::now();
        let is_heard = self.output.audience.is_some();
        let narrator = is_heard.then(|| Narrator::start(&cluster, fault_time, self.output.clone()));
        let fault = Instant::now();
        self.output.line(&match self.output.verbose {
            true => format!("  {DIM}+  0.000 s{DIM:#}  {BAD}{done}{BAD:#}"),
            false => format!("  {BAD}{done}{BAD:#}"),
        });
        act.fault.inject(&cluster, old)?;

        let taken_over = await_takeover(&cluster, act.fault, old);
        let settled = taken_over.and_then(|new| {
            client.wait_acks(UNDISTURBED_COMMITS, Deadline::secs(COMMITS_WITHIN_SECS))?;
            Ok(new)
        });
        let outage = client.outage(fault);
        drop(narrator);
        report.outage_ms = Some(outage.client.as_millis());
        report.service_outage_ms = Some(outage.service.as_millis());
        report.acked = client.acked();
        let new = settled?;

        report.promoted = Some(new.name().to_owned());
        report.term = Some(new.status()?.term.0);
        report.lost = Some(client.lost(new)?.len());
        report.split_brain = client.split_brain(new)?.len();
        report.primaries = cluster.writable_nodes().len();
        report.ended = outage.ended;
        drop(client);
        if let Some(web) = &self.web {
            web.after_failover(&cluster, new, report)?;
        }
        self.audit(&cluster, new, report)?;
        if self.output.short().is_some() {
            let page = explain(&cluster, new, report, fault_time);
            summary::lines(report, &page).iter().for_each(|line| self.output.line(line));
        }
        Ok(())
    }

    fn build(&self, act: Act) -> Result<Cluster> {
        let sandbox = SandboxOptions {
            keep: self.options.keep,
            postgres_bin: Some(self.postgres.dir().to_path_buf()),
            user: None,
        };
        let builder =
            Cluster::builder().data(act.data).witness(act.witness).sandbox(sandbox).pgfo(&self.pgfo);
        let builder = match act.is_quorum() {
            true if networks_possible() => builder.toml(QUORUM).networks(),
            true => builder.toml(QUORUM),
            false => builder,
        };
        // Only a member with `[http]` asks the standbys which server they stream from.
        if self.web.is_some() { builder.http() } else { builder }.build()
    }

    fn audit(&self, cluster: &Cluster, primary: &Node, report: &mut ActReport) -> Result<()> {
        // Stop the primary's daemon first. It gets the other members to agree to a pause, so that no failover starts.
        let others = cluster.nodes().iter().filter(|node| node.name() != primary.name());
        for node in std::iter::once(primary).chain(others).filter(|node| node.daemon_pid().is_some()) {
            if let Err(error) = node.stop_daemon() {
                self.output.detail(&format!("  {DIM}{error}; killing the daemon{DIM:#}"));
                node.kill_daemon()?;
            }
        }
        let outcomes = cluster.replay_all()?;
        let story = outcomes.iter().find(|outcome| outcome.node == primary.name());
        if let Some(story) = story.filter(|_| self.output.verbose) {
            self.print_story(story);
        }
        report.replay = outcomes.into_iter().map(ReplayReport::from).collect();
        Ok(())
    }

    fn print_story(&self, story: &ReplayOutcome) {
        self.output.line(&format!("  {BOLD}pgfo replay{BOLD:#} {DIM}(event log of {}){DIM:#}", story.node));
        let style = if story.exit_code == 0 { GOOD } else { BAD };
        for line in story.output.lines() {
            self.output.line(&format!("  {style}│{style:#} {line}"));
        }
    }
}

/// Waits until another member has taken over from `old`, and returns it once all running daemons agree.
fn await_takeover<'a>(cluster: &'a Cluster, fault: DemoFault, old: &Node) -> Result<&'a Node> {
    let deadline = Deadline::secs(TAKEOVER_WITHIN_SECS);
    cluster.wait_until("a standby to be promoted", deadline, || {
        let mut others = cluster.data_nodes().filter(|node| node.name() != old.name());
        let is_promoted = others.any(|node| matches!(node.is_in_recovery(), Ok(false)));
        if is_promoted { Ok(()) } else { Err("all standbys are in recovery".to_owned()) }
    })?;
    fault.heal(cluster, old)?;
    cluster.wait_primary(Some(old.name()), deadline)
}

/// Runs `pgfo explain` on the logs of all members, and returns its report on the takeover.
fn explain(cluster: &Cluster, new: &Node, report: &ActReport, fault: SystemTime) -> Result<TakeoverPage> {
    let term = report.term.unwrap_or_default().to_string();
    let mut arguments = vec!["explain".to_owned(), "--json".to_owned(), "--term".to_owned(), term];
    arguments.extend(cluster.nodes().iter().map(|node| node.event_log().to_string_lossy().into_owned()));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    TakeoverPage::parse(&new.pgfo(&arguments, EXPLAIN_WITHIN)?, fault)
}

fn describe(act: Act) -> String {
    let witnesses = match act.witness {
        0 => String::new(),
        1 => " and a witness".to_owned(),
        count => format!(" and {count} witnesses"),
    };
    format!(
        "{} data members{witnesses}{}",
        act.data,
        if act.is_quorum() { ", with quorum commit" } else { "" }
    )
}
