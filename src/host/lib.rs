//! The files and services of a member's host that the daemon shares with the commands and with the member's other processes.

pub mod credential_files;
pub mod exit;
pub mod http_files;
pub mod http_lock;
pub mod http_settings;
pub mod last_role;
pub mod local_postgres;
mod lock_files;
pub mod restore;
pub mod start_guard;
pub mod subscription;
pub mod unit;
pub mod upgrade;
