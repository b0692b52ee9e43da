//! The service: actors, connections between members, and the API.

#[path = "../../src/actors/mod.rs"]
pub mod actors;
#[path = "../../src/allocator.rs"]
pub mod allocator;
#[path = "../../src/peer/mod.rs"]
pub mod peer;

use pgfo_config::config;
use pgfo_core::{core, events};
use pgfo_log::{log, retention};
use pgfo_postgres::{guard, pooler, postgres};
use pgfo_story::story;
use pgfo_system::{control_file, names, os, restore_command, tcp, text};
