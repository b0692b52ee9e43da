//! What pgfo does with one real PostgreSQL.

#[path = "../shared/once.rs"]
mod once;
mod postgres_archive;
mod postgres_control;
mod postgres_encoding;
mod postgres_import;
mod postgres_pressure;
mod postgres_probe;
mod postgres_process;
mod postgres_service;
mod postgres_start_check;
mod postgres_synchronous;
mod postgres_tls;
mod support_pg;
