//! pgfo: automatic failover for PostgreSQL streaming replication, with a log that proves why.
//!
//! This library collects the modules of all crates for the executable and the integration tests. Each module is compiled by one crate
//! in `crates/`, whose manifest determines which other modules it can use.

pub use pgfo_cli::cli;
pub use pgfo_config::{config, import, set_up};
pub use pgfo_core::{core, events, planted};
pub use pgfo_daemon::{actors, daemon};
pub use pgfo_http::http;
pub use pgfo_lab::lab;
pub use pgfo_log::{analysis, detection, log, retention};
pub use pgfo_member::{allocator, api, cluster_events, exit, host, peer, subscription};
pub use pgfo_postgres::{guard, pooler, postgres, rejoin};
pub use pgfo_simulator::simulator;
pub use pgfo_story::story;
pub use pgfo_system::{
    control, control_file, finding, journal, limited, names, os, restore_command, runbook, tcp, text,
};
pub use pgfo_vip::vip;
