//! Reads, writes and imports the configuration, and sets up a host.

#[path = "../../src/config/mod.rs"]
pub mod config;
#[path = "../../src/import/mod.rs"]
pub mod import;
#[path = "../../src/set_up/mod.rs"]
pub mod set_up;

use pgfo_core::{core, events};
use pgfo_postgres::{guard, pooler, postgres, rejoin};
use pgfo_system::{limited, os, raw_text, restore_command, runbook, text};
