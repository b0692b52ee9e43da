//! The event log: storage, retention and analysis.

#[path = "../../src/analysis/mod.rs"]
pub mod analysis;
#[path = "../../src/detection/mod.rs"]
pub mod detection;
#[path = "../../src/log/mod.rs"]
pub mod log;
#[path = "../../src/retention/mod.rs"]
pub mod retention;

use pgfo_core::{core, events};
use pgfo_story::story;
use pgfo_system::{control, limited, os, runbook};
