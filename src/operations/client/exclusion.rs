//! Keeps commits from waiting for a standby while a command works on it (Q7). The exclusion expires unless the command extends
//! it, so a command that is interrupted or killed leaves none behind. In asynchronous mode, nothing is excluded.

use super::request::submit;
use anyhow::Context as _;
use pgfo_api::exclusion::{EXCLUDED_FOR, Impact};
use pgfo_api::requests::Submitted;
use pgfo_config::Config;
use pgfo_core::Nanos;
use pgfo_host::exit::Refusal;
use pgfo_system::control::{CONTROL_SOCKET, Client, ClientError, Command, Request};
use serde::de::IgnoredAny;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// How long the daemon may take to respond. A command that repairs a member must not hang with that member's daemon.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the primary may take to change its setting.
const APPLIED_WITHIN: Duration = Duration::from_secs(30);
const EXTENSION_INTERVAL: Duration = Duration::from_nanos(EXCLUDED_FOR.0 / 3);
/// The primary has seen after this many heartbeats that a member no longer streams.
const NOTICED_HEARTBEATS: u64 = 3;

/// Whether a member can confirm commits again after the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    Temporary,
    Permanent,
}

/// The exclusion of one member. It ends when this value is dropped.
pub struct Exclusion<'a> {
    config: &'a Config,
    name: &'a str,
    pub impact: Impact,
    /// The thread that extends the exclusion, and the channel that ends it. `None` if nothing is excluded.
    extender: Option<(Sender<()>, JoinHandle<()>)>,
    /// How long the exclusion outlasts this value.
    lingers: Nanos,
}

/// Returns what the work would mean for the commits, or the reason why it must not be done. It changes nothing.
pub fn check(config: &Config, name: &str, absence: Absence) -> Result<Impact, Refusal> {
    match send(config, command(name, absence, true)) {
        Ok(answer) => {
            let submitted: Submitted<Impact> =
                serde_json::from_value(answer).context("could not read the daemon's reply")?;
            Ok(submitted.receipt)
        }
        // A shadow has no quorum commit.
        Err(ClientError::Refused(why)) if why.code == "shadow" => Ok(Impact::default()),
        Err(why @ ClientError::Refused(_)) => Err(Refusal::from(&why)),
        // PostgreSQL can be stopped without the daemon. The primary then treats the standby as failed.
        Err(why) => {
            let warning = is_quorum_mode(config).then(|| {
                format!("commits may wait for {name}, because it could not be excluded from the synchronous standbys: {why}")
            });
            Ok(Impact { warning, ..Impact::default() })
        }
    }
}

fn is_quorum_mode(config: &Config) -> bool {
    config.settings().extensions.sync_policy.is_quorum()
}

/// Waits until a member is a synchronous standby again.
pub fn await_confirming(config: &Config, name: &str, timeout: Duration) -> Result<(), Refusal> {
    let (IgnoredAny, submission) =
        submit(config, Command::AwaitConfirming { name: name.to_owned() }, timeout)?;
    submission.outcome().map(|IgnoredAny| ())
}

impl<'a> Exclusion<'a> {
    /// Excludes a member, and waits until commits no longer wait for it.
    pub fn begin(config: &'a Config, name: &'a str, absence: Absence) -> Result<Self, Refusal> {
        let impact = check(config, name, absence)?;
        let mut exclusion = Self { config, name, impact, extender: None, lingers: Nanos(0) };
        if !exclusion.impact.excludes {
            return Ok(exclusion);
        }
        let (impact, submission) = submit::<Impact>(config, command(name, absence, false), APPLIED_WITHIN)?;
        exclusion.impact = impact;
        if !exclusion.impact.excludes {
            return Ok(exclusion);
        }
        exclusion.extender = Some(keep_extending(config.clone(), name.to_owned()));
        match submission.outcome() {
            Ok(IgnoredAny) => Ok(exclusion),
            // The exclusion ends here, and the work has not begun.
            Err(Refusal { why, .. }) => {
                Err(Refusal::refused(format!("{name} was left as it is: {why}; see `pgfo status`")))
            }
        }
    }

    /// Ends the exclusion of a member that has stopped streaming, or is about to. The primary must notice that first, or it would
    /// name the member again.
    pub fn end_when_noticed(mut self) {
        self.lingers = Nanos(NOTICED_HEARTBEATS * self.config.heartbeat.interval.0);
    }
}

impl Drop for Exclusion<'_> {
    fn drop(&mut self) {
        let Some((running, extender)) = self.extender.take() else { return };
        drop(running);
        // An extension must not overtake the end.
        let _ended = extender.join();
        extend(self.config, self.name, self.lingers);
    }
}

fn keep_extending(config: Config, name: String) -> (Sender<()>, JoinHandle<()>) {
    let (running, ended) = channel::<()>();
    let extender = std::thread::spawn(move || {
        while ended.recv_timeout(EXTENSION_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            extend(&config, &name, EXCLUDED_FOR);
        }
    });
    (running, extender)
}

/// This request is lost if the daemon restarts. The next extension then replaces it, or the exclusion expires.
fn extend(config: &Config, name: &str, lasts: Nanos) {
    let _may_be_lost =
        send(config, Command::ExtendExclusion { name: name.to_owned(), lasts_ms: lasts.as_millis() });
}

fn command(name: &str, absence: Absence, dry_run: bool) -> Command {
    Command::ExcludeFromSync { name: name.to_owned(), permanent: absence == Absence::Permanent, dry_run }
}

fn send(config: &Config, command: Command) -> Result<serde_json::Value, ClientError> {
    let socket = config.node.run_directory.join(CONTROL_SOCKET);
    let request = Request::Submit { command, timeout_ms: EXCLUDED_FOR.as_millis() };
    Client::connect_with(&socket, REPLY_TIMEOUT)?.call(&request)
}
