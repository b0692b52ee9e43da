//! Sets up a host for a member: examines the PostgreSQL instance that runs there, changes its configuration in lines marked as
//! pgfo's, and manages pgfo's own files. It also asks systemd which units start that instance. This module makes no failover
//! decisions.

pub mod access;
pub mod boot;
pub mod conf_file;
pub mod files;
pub mod instance;
pub mod invitation;
pub mod layout;
mod login;
pub mod manager_files;
pub mod managers;
pub mod marked;
pub mod migration;
pub mod neighbors;
pub mod network;
pub mod no_archive;
pub mod own_settings;
pub mod role;
pub mod service;
pub mod settings;
pub mod sources;
pub mod ssl;
pub mod starters;
pub mod systemd;
pub mod transfer;
pub mod witness;
