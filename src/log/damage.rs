//! The kinds of damage to a log, each reported with the first affected record number.

use super::hash::Hash;
use pgfo_replay::Seq;
use thiserror::Error;

/// The log cannot be trusted from record `seq` on. Everything before that record was verified.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("damaged from record {seq} on: {what}")]
pub struct Damage {
    pub seq: Seq,
    pub what: DamageKind,
}

/// The kind of damage to a record, or to the log after it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DamageKind {
    /// The record's bytes do not match its hash.
    #[error("the record does not match its hash; it was altered")]
    Altered,
    /// Another record is in this record's position.
    #[error("found record {found} in its place; records were moved or removed")]
    OutOfPlace { found: Seq },
    /// Records are missing before the next existing record.
    #[error("records are missing; the next existing record is {until}")]
    Missing {
        /// The next existing record.
        until: Seq,
    },
    /// The record cannot be split from the surrounding bytes, or cannot be decoded.
    #[error("could not decode the record: {0}")]
    Undecodable(String),
    /// A stored batch or packed block is invalid.
    #[error("the record's block is damaged: {0}")]
    Block(String),
    /// The store itself cannot be opened or read.
    #[error(
        "could not read the store: {0}; use another copy of it, the files in incidents/ next to it, or the other \
         members' event logs"
    )]
    Store(String),
    /// The header, which records where the chain begins, is damaged.
    #[error("the log's header is damaged: {0}")]
    Header(String),
    /// The log's oldest records were removed, and its initial state is damaged or missing.
    #[error("the log's initial checkpoint is damaged: {0}")]
    Checkpoint(String),
    /// According to the head, more records were flushed than exist.
    #[error(
        "the tail is lost: this record and all later ones are missing, although the head file shows that record {head} was flushed"
    )]
    TailLost {
        /// The last record that was flushed.
        head: Seq,
    },
    /// The head has a different hash for this record number, so this log's history is not the one that was flushed.
    #[error(
        "the record has hash {found}, but the head file shows that {flushed} was flushed; the log was replaced"
    )]
    HeadMismatch {
        /// The record's hash in the log.
        found: Hash,
        /// The hash that the head holds.
        flushed: Hash,
    },
    /// The head belongs to another log.
    #[error("the head file belongs to another log")]
    HeadForeign,
    /// There is no usable head, so a lost tail cannot be distinguished from the real end.
    #[error("the head file is missing or damaged, so the end of the log cannot be verified")]
    HeadMissing,
    /// The store was copied without its head, so damage at its end looks like the real end.
    #[error(
        "the end of the log cannot be verified, because this copy lacks the `head` file of the original; copy the \
         whole log directory"
    )]
    HeadNotCopied,
    /// Like `HeadNotCopied`, but the store also contains more data than could be read.
    #[error(
        "records are missing: the store contains more data after the last readable record; use another copy of it \
         together with its `head` file, the files in incidents/, or the other members' event logs"
    )]
    MoreBehind,
    /// An exported file ends without its trailer.
    #[error("records are missing: the exported file is truncated and ends here without its trailer")]
    Cut,
    /// An exported file's trailer disagrees with its records.
    #[error("the exported file's trailer does not match its records")]
    Trailer,
}
