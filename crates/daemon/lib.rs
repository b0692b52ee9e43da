//! The service and its actors. Only the executable depends on this crate.

#[path = "../../src/actors/mod.rs"]
pub mod actors;
#[path = "../../src/daemon/mod.rs"]
pub mod daemon;

use pgfo_config::{config, set_up};
use pgfo_core::{core, events};
use pgfo_log::{analysis, log, retention};
use pgfo_member::{allocator, api, cluster_events, exit, host, peer};
use pgfo_postgres::{guard, pooler, postgres, rejoin};
use pgfo_story::story;
use pgfo_system::{control, finding, journal, limited, names, os, restore_command, runbook, text};
