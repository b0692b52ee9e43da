//! The HTTP server: health checks, metrics and pages.

#[path = "../../src/http/mod.rs"]
pub mod http;

use pgfo_config::config;
use pgfo_core::{core, events};
use pgfo_member::{api, exit, host, subscription};
use pgfo_system::{control, journal, os, runbook};
