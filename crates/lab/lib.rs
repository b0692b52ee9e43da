//! The commands that simulate, demonstrate and measure failovers.

#[path = "../../src/lab/mod.rs"]
pub mod lab;

use pgfo_cli::cli;
use pgfo_config::{config, set_up};
use pgfo_core::{core, events};
use pgfo_http::http;
use pgfo_log::{analysis, detection, log};
use pgfo_member::exit;
use pgfo_postgres::postgres;
use pgfo_simulator::simulator;
use pgfo_story::story;
use pgfo_system::{limited, os, text};
