//! What is said over the control socket. Requests and the kinds of reply lines grow; what is there
//! keeps its name, so that an old command line can talk to a new daemon.
//!
//! A request is one line of JSON, `{"request":"status"}`. The reply is a sequence of lines:
//! `{"item":…}`, one of several results; `{"chunk":n}`, after which `n` raw bytes follow; and at
//! the end either `{"done":…}` or `{"error":{"code":…,"message":…,"remedy":…}}`.

use crate::events::loss::{Divergence, Limit};
use crate::events::{ListedMember, rejoin};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Longest request line, in bytes; requests carry a name or two numbers.
pub const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Longest reply line, in bytes: the status of the largest cluster fits many times. What is larger
/// goes in several lines or as chunks.
pub(crate) const REPLY_LINE_BYTES_MAX: usize = 1024 * 1024;

/// Largest chunk of raw bytes; both sides hold one at a time.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// What can be asked of the daemon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    /// What this member knows of itself and of the cluster.
    Status,
    /// Makes the named member the primary of the first, or next, term (E10).
    Adopt {
        name: String,
        /// The operator has made sure that nothing is left of the paused primary (M3).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        vouched: bool,
    },
    /// A forced adoption (O1, O2), or the dry run of any adoption.
    Adoption(Adoption),
    /// Has the primary give over (G1); with `dry_run` it is only looked whether it could.
    Switchover { to: Option<String>, drain_ms: u64, dry_run: bool },
    /// Has the cluster paused for planned work (M5).
    Pause { lasts_ms: u64, by: String, reason: String },
    /// Ends a pause.
    Resume {
        /// The operator has made sure that nothing is left of the paused primary (M3).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        vouched: bool,
    },
    /// Has a member's PostgreSQL started anew; with `dry_run` it is only told which run of it is the current one.
    Restart { name: String, dry_run: bool },
    /// Has a member check whether its PostgreSQL would start with its current configuration (M8).
    CheckStart { name: String },
    /// Has another member make its data whole; each item is one thing that it tells.
    Rejoin { name: String, dry_run: bool, rebuild: bool, timeout_ms: u64 },
    /// What a rejoin of the local data tells.
    RejoinReport { report: Box<rejoin::Report> },
    /// Records the local WAL that the primary lacks. With a limit, the reply says whether it may be discarded (R4).
    Divergence { found: Divergence, limit: Option<Limit> },
    /// Acknowledges the lost commits that the status shows, and lists them (R5).
    AcknowledgeLosses { dry_run: bool },
    /// Who the members are (M6).
    Members,
    /// Has the members agree that this one is as it is given, new or changed.
    ChangeMember {
        member: Box<ListedMember>,
        /// Which edition of the members this is a change of.
        edition: u32,
    },
    /// Withdraws the pending membership change (M9).
    WithdrawChange,
    /// May the local PostgreSQL start unsealed (L9)? Asked by `pgfo guard`.
    MayStart,
    /// A consistent copy of the event log, as chunks.
    Export {
        from: Seq,
        /// Last record; `None`: up to the last one now.
        to: Option<Seq>,
    },
    /// Version of the daemon's software.
    Version,
}

/// The options of `pgfo adopt`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Adoption {
    pub name: String,
    /// The operator has made sure that nothing is left of the paused primary (M3).
    pub vouched: bool,
    pub others_gone: bool,
    pub replace_history: bool,
    pub dry_run: bool,
}

/// A request was not fulfilled. The code is stable, for machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}; {remedy}")]
pub struct ControlError {
    /// Stable word, such as `bad-request`.
    pub code: String,
    pub message: String,
    pub remedy: String,
}

impl ControlError {
    /// Returns an error of these three parts.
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
            (Request::Adopt { name: "a".to_owned(), vouched: false }, r#"{"request":"adopt","name":"a"}"#),
            (
                Request::Adopt { name: "a".to_owned(), vouched: true },
                r#"{"request":"adopt","name":"a","vouched":true}"#,
            ),
            (
                Request::Switchover { to: None, drain_ms: 5, dry_run: true },
                r#"{"request":"switchover","to":null,"drain_ms":5,"dry_run":true}"#,
            ),
            (
                Request::Pause { lasts_ms: 5, by: "a".to_owned(), reason: String::new() },
                r#"{"request":"pause","lasts_ms":5,"by":"a","reason":""}"#,
            ),
            (
                Request::Restart { name: "a".to_owned(), dry_run: true },
                r#"{"request":"restart","name":"a","dry_run":true}"#,
            ),
            (
                Request::Rejoin { name: "a".to_owned(), dry_run: true, rebuild: false, timeout_ms: 5 },
                r#"{"request":"rejoin","name":"a","dry_run":true,"rebuild":false,"timeout_ms":5}"#,
            ),
            (
                Request::RejoinReport {
                    report: Box::new(rejoin::Report::new(
                        rejoin::RunId(7),
                        rejoin::News::Step(rejoin::Step::TellLoss),
                    )),
                },
                r#"{"request":"rejoin-report","report":{"run":7,"news":{"step":"tell-loss"}}}"#,
            ),
            (Request::Members, r#"{"request":"members"}"#),
            (Request::Resume { vouched: false }, r#"{"request":"resume"}"#),
            (Request::MayStart, r#"{"request":"may-start"}"#),
            (Request::Export { from: Seq(1), to: None }, r#"{"request":"export","from":1,"to":null}"#),
            (Request::Version, r#"{"request":"version"}"#),
        ];
        for (request, form) in forms {
            assert_eq!(serde_json::to_string(&request).unwrap(), form);
            assert_eq!(serde_json::from_str::<Request>(form).unwrap(), request);
        }
        assert!(serde_json::from_str::<Request>(r#"{"request":"adopt","name":"a","x":1}"#).is_err());
        assert!(serde_json::from_str::<Request>(r#"{"request":"shutdown"}"#).is_err());
    }
}
