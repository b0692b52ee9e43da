//! Who reaches whom. `pgfo status --matrix --json` prints these types, so their keys are stable.

use super::call::{Access, Call};
use serde::{Deserialize, Serialize};

/// Makes a member ask every member for its row.
#[derive(Debug, Serialize, Deserialize)]
pub struct MeasureMatrix {}

impl Call for MeasureMatrix {
    const NAME: &'static str = "measure-matrix";
    const ACCESS: Access = Access::Open;
    type Reply = Matrix;
}

/// Makes a member try all daemons and all PostgreSQL instances.
#[derive(Debug, Serialize, Deserialize)]
pub struct MeasureRow {}

impl Call for MeasureRow {
    const NAME: &'static str = "measure-row";
    const ACCESS: Access = Access::Open;
    type Reply = Vec<Link>;
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matrix {
    pub cluster: String,
    /// The member that collected the rows.
    pub member: String,
    pub rows: Vec<Row>,
}

/// What one member reaches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub from: String,
    /// Why the member sent no measurements. It then has no links.
    pub unknown_because: Option<String>,
    pub links: Vec<Link>,
}

/// The ways from one member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub to: String,
    /// `None` for the member itself.
    pub daemon: Option<Measurement>,
    /// `None` for a witness.
    pub postgres: Option<Measurement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measurement {
    pub reachable: bool,
    /// One round trip to a daemon, or the time to connect to PostgreSQL and run a query. `None` if the attempt failed.
    pub time_us: Option<u64>,
    pub error: Option<String>,
}
