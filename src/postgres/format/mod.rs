//! The one reader of each of PostgreSQL's formats. This module opens no connections and runs no programs.

pub mod auth_file;
pub mod control_data;
pub mod files;
pub mod shell;
pub mod values;
pub(crate) mod wal;
