//! Configuration files, and the files that a package brings.

mod check_plugin;
mod command_docs;
mod config_docs;
mod config_effective;
mod config_errors;
mod config_units;
mod daemon_check;
mod hooks;
mod http_docs;
mod import;
mod runbook_docs;
mod systemd_services;
