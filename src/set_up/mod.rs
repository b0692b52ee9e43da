//! Sets up a host for a member: looks at the PostgreSQL that runs there, changes its configuration in lines that say whose they are,
//! and keeps pgfo's own files. It also asks systemd which units start that PostgreSQL. It decides nothing about failover.

pub mod files;
pub mod instance;
pub mod invitation;
pub mod marked;
pub mod role;
pub mod service;
pub mod settings;
pub mod sources;
pub mod starters;
pub mod systemd;
