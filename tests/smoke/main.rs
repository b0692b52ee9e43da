//! The tests on real clusters that `cargo test` runs. They need no root, and no program besides any supported PostgreSQL.

mod failover;
mod quorum_commit;
mod rejoin;
mod replay;
#[path = "../shared/slots.rs"]
mod slots;
#[path = "../cluster/support/mod.rs"]
mod support;
mod switchover;
