//! The calls with which `pgfo member` tries an address or a connection string before it takes effect.

use super::call::{Access, Call};
use pgfo_postgres::Instance;
use serde::{Deserialize, Serialize};

/// Returns the PostgreSQL instance that a member operates, if it is running.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnInstance {}

impl Call for OwnInstance {
    const NAME: &'static str = "own-instance";
    const ACCESS: Access = Access::Open;
    type Reply = Option<Instance>;
}

/// Returns the instance to which a connection string leads from a member, or why it leads to none.
#[derive(Debug, Serialize, Deserialize)]
pub struct TryConninfo {
    pub conninfo: String,
}

impl Call for TryConninfo {
    const NAME: &'static str = "try-conninfo";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Result<Instance, String>;
}

/// Makes a member listen on its future address for a few seconds. It sends the returned token to each client. There is no
/// token if the daemon has to answer at that address itself.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfferAddress {
    pub address: String,
}

impl Call for OfferAddress {
    const NAME: &'static str = "offer-address";
    const ACCESS: Access = Access::Change;
    type Reply = Option<u64>;
}

/// Checks from a member whether an address leads to the daemon of `member`.
#[derive(Debug, Serialize, Deserialize)]
pub struct TryAddress {
    pub member: String,
    pub address: String,
    /// The reply to [`OfferAddress`].
    pub token: Option<u64>,
    /// Whether the daemon also counts if another one of the same name is connected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_clone: bool,
}

impl Call for TryAddress {
    const NAME: &'static str = "try-address";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Tried;
}

/// Where an address or a connection string leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tried {
    /// It leads to the member.
    Right,
    /// Nothing that could be identified answers, for this reason.
    Unreachable(String),
    /// It leads to what the text describes.
    Wrong(String),
}
