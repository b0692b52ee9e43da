//! The parts that a member's processes and the commands share. They are not in the daemon's crate, so that a change to the service
//! recompiles no command.

#[path = "../../src/allocator.rs"]
pub mod allocator;
#[path = "../../src/api/mod.rs"]
pub mod api;
#[path = "../../src/cluster_events/mod.rs"]
pub mod cluster_events;
#[path = "../../src/exit.rs"]
pub mod exit;
#[path = "../../src/host/mod.rs"]
pub mod host;
#[path = "../../src/peer/mod.rs"]
pub mod peer;
#[path = "../../src/subscription.rs"]
pub mod subscription;

use pgfo_config::{config, set_up};
use pgfo_core::{core, events};
use pgfo_log::{analysis, detection, log};
use pgfo_postgres::{guard, postgres, rejoin};
use pgfo_story::story;
use pgfo_system::{control, finding, journal, limited, names, os, runbook, tcp, text};
