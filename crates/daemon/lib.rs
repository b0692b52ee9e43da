//! The service: actors, connections between members, and the API.

#[path = "../../src/actors/mod.rs"]
pub mod actors;
#[path = "../../src/allocator.rs"]
pub mod allocator;
#[path = "../../src/daemon/mod.rs"]
pub mod daemon;
#[path = "../../src/exit.rs"]
pub mod exit;
#[path = "../../src/peer/mod.rs"]
pub mod peer;
#[path = "../../src/subscription.rs"]
pub mod subscription;

use pgfo_config::{config, set_up};
use pgfo_core::{core, events};
use pgfo_log::{analysis, detection, log, retention};
use pgfo_postgres::{guard, pooler, postgres, rejoin};
use pgfo_story::story;
use pgfo_system::{control, control_file, journal, limited, names, os, restore_command, runbook, tcp, text};
