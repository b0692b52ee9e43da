//! The commands: they parse arguments, call the daemon and print.

#[path = "../../src/cli/mod.rs"]
pub mod cli;

use pgfo_config::{config, import, set_up};
use pgfo_core::{core, events};
use pgfo_http::http;
use pgfo_log::{analysis, detection, log, retention};
use pgfo_member::{api, cluster_events, exit, host, peer};
use pgfo_postgres::{guard, postgres, rejoin};
use pgfo_story::story;
use pgfo_system::{control, control_file, finding, journal, limited, os, runbook, text};
use pgfo_vip::vip;
