//! Peers: frames, handshake, mutual TLS and the link between members. This module decides nothing about failover. It carries
//! messages, reports which members are connected, and refuses other clients with a reason.

mod accept;
mod backoff;
mod call_frame;
mod claimant;
mod config;
mod dial;
mod directory;
mod event;
pub mod frame;
mod gate;
pub mod handshake;
mod hub;
mod hub_message;
mod key_list;
mod keys;
mod known_members;
mod limit;
mod link;
mod origins;
mod session;
mod silence;
mod stream;
pub mod tls;
mod tls_fault;
mod trial;
mod visit;

pub use call_frame::{CALL_FRAME_BYTES, CallFrame};
pub use claimant::Duplicate;
pub use config::{ConfigError, LinkConfig, LinkTiming, PeerMember, Security};
pub use event::{DisconnectReason, PeerEvent, RefusedReason};
pub use handshake::{Hello, HelloExtensions, ProcessNonce, Refusal};
pub use key_list::{Fingerprint, KeyList, KeyObjection};
pub use keys::unix_now;
pub use known_members::KnownMembers;
pub use link::{PeerHandle, PeerLink, PeerStatus, SendOutcome, StartError};
pub use tls::{TlsFileError, TlsMaterial, TlsPaths};
pub use tls_fault::{FaultSide, TlsFault, TlsFaultKind};
pub use trial::connect_to;
pub use visit::{ConfigurationRequest, Visitor, reply_to_question};
