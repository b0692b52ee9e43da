//! The protocol of the control socket. New requests and reply lines may be added, but existing ones keep their names, so that
//! a command of the previous release can talk to the daemon.
//!
//! A request is one line of JSON, such as `{"request":"status"}`. The reply is a sequence of lines. `{"item":…}` is one of
//! several results. `{"chunk":n}` is followed by `n` raw bytes. The last line is either `{"done":…}` or
//! `{"error":{"code":…,"message":…,"remedy":…}}`.

use crate::control::command::{Adoption, Command};
use pgfo_events::loss::{Divergence, Interval, Limit};
use pgfo_events::{ClientAccess, Lsn, RequestId, rejoin};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The maximum length of a request line in bytes. It has room for the largest call, which carries a member's configuration.
pub const REQUEST_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The maximum length of a reply line in bytes. It is many times the size of the largest cluster's status. Larger replies are
/// sent as several lines or as chunks.
pub(crate) const REPLY_LINE_BYTES_MAX: usize = REQUEST_BYTES_MAX;

/// The maximum size of a chunk of raw bytes. Each side holds one chunk at a time.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// The requests that the daemon accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    /// Returns this member's view of itself and of the cluster.
    Status,
    /// Only release 0.6.0 sends this, for a dry run. The reply is the receipt of [`Command::Adopt`].
    Adoption(Adoption),
    /// Only release 0.6.0 sends this, for a dry run. The reply is the receipt of [`Command::Restart`].
    Restart { name: String, dry_run: bool },
    /// Asks a member to check whether its PostgreSQL would start with its current configuration (M8).
    CheckStart { name: String },
    /// A report from a rejoin of the local data.
    RejoinReport { report: Box<rejoin::RejoinReport> },
    /// Records the local WAL that the primary lacks. With a limit, the reply says whether it may be discarded (R4).
    Divergence {
        found: Divergence,
        limit: Option<Limit>,
        /// The longest interval between two commits.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        gap: Option<Interval>,
        /// The position of the last start of PostgreSQL as a primary that diverged commits follow.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        start: Option<Lsn>,
    },
    /// Returns the member list (M6).
    Members,
    /// Asks whether the local PostgreSQL may start unsealed (L9). Sent by `pgfo guard`.
    MayStart,
    /// Returns a consistent copy of the event log as chunks.
    Export {
        from: Seq,
        /// The last record to export. `None` means the current end of the log.
        to: Option<Seq>,
    },
    /// Submits a command. The reply has the request's ID. The outcome is unknown if there is none after `timeout_ms`.
    Submit { command: Command, timeout_ms: u64 },
    /// Awaits the outcome of a submitted command. Each item of the reply reports its progress, or is `null`.
    Outcome { id: RequestId },
    /// Passes a call to the daemon of the named member. The reply is that daemon's reply, or the reason why there is none.
    Call { member: String, name: String, body: Value, timeout_ms: u64 },
    /// Reloads the configuration file and the certificates. The reply has the changes, or the reason for a refusal.
    Reload,
    /// Subscribes to this member's role. Each item of the reply is the whole current state, and the reply never ends.
    Routing { subscriber: Subscriber },
    /// Returns what monitors show, from memory. Unlike [`Self::Status`], it starts no checks.
    Monitoring,
    /// Returns this member's recent events as items. With `follow`, later events follow and the reply never ends.
    Events { count: u32, since_ms: Option<u64>, follow: bool },
    /// Reports the problems that a subscriber has now. The report replaces its previous one.
    SubscriberReport {
        subscriber: Subscriber,
        problems: Vec<SubscriberProblem>,
        /// Only `pgfo vip` sends this field.
        #[serde(default, skip_serializing_if = "ClientAccess::is_unknown")]
        access: ClientAccess,
    },
}

/// A process that routes clients, and therefore subscribes to this member's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subscriber {
    /// The HTTP server.
    Http,
    /// The process that holds the virtual address.
    Vip,
}

/// A problem that keeps a subscriber from routing clients, now or after the next failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriberProblem {
    pub what: String,
    pub remedy: String,
}

/// A request failed. The code is stable, so scripts can rely on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}; {remedy}")]
pub struct ControlError {
    /// A stable identifier, such as `bad-request`.
    pub code: String,
    pub message: String,
    pub remedy: String,
}

impl ControlError {
    /// Creates an error from a code, a message and a remedy.
    pub fn new(code: &str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { code: code.to_owned(), message: message.into(), remedy: remedy.into() }
    }
}

/// One line of a reply.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ReplyLine {
    Item(Value),
    Chunk(usize),
    Done(Value),
    Error(ControlError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_form() {
        let forms = [
            (Request::Status, r#"{"request":"status"}"#),
            (
                Request::Restart { name: "a".to_owned(), dry_run: true },
                r#"{"request":"restart","name":"a","dry_run":true}"#,
            ),
            (
                Request::RejoinReport {
                    report: Box::new(rejoin::RejoinReport::new(
                        rejoin::RunId(7),
                        rejoin::News::Step(rejoin::Step::ReportLoss),
                    )),
                },
                r#"{"request":"rejoin-report","report":{"run":7,"news":{"step":"tell-loss"}}}"#,
            ),
            (Request::Members, r#"{"request":"members"}"#),
            (Request::MayStart, r#"{"request":"may-start"}"#),
            (Request::Export { from: Seq(1), to: None }, r#"{"request":"export","from":1,"to":null}"#),
            (
                Request::Submit { command: Command::Resume { confirmed: false }, timeout_ms: 5 },
                r#"{"request":"submit","command":{"resume":{"confirmed":false}},"timeout_ms":5}"#,
            ),
            (Request::Outcome { id: RequestId(7) }, r#"{"request":"outcome","id":7}"#),
        ];
        for (request, form) in forms {
            assert_eq!(serde_json::to_string(&request).unwrap(), form);
            assert_eq!(serde_json::from_str::<Request>(form).unwrap(), request);
        }
        assert!(serde_json::from_str::<Request>(r#"{"request":"check-start","name":"a","x":1}"#).is_err());
        assert!(serde_json::from_str::<Request>(r#"{"request":"shutdown"}"#).is_err());
    }
}
