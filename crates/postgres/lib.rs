//! Operates PostgreSQL and PgBouncer: probes, the guard, promotion and rejoin.

#[path = "../../src/guard/mod.rs"]
pub mod guard;
#[path = "../../src/pooler/mod.rs"]
pub mod pooler;
#[path = "../../src/postgres/mod.rs"]
pub mod postgres;
#[path = "../../src/rejoin/mod.rs"]
pub mod rejoin;

use pgfo_core::{core, events};
use pgfo_story::story;
use pgfo_system::{
    control, control_file, finding, journal, limited, names, os, raw_text, restore_command, tcp, text,
};
