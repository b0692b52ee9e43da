//! System calls, the control socket, and the files of PostgreSQL that several layers read.

pub mod advice;
pub mod allocator;
pub mod blocking;
pub mod control;
pub mod control_file;
pub mod crypto;
pub mod finding;
pub mod foreign_file;
pub mod journal;
pub mod limited;
pub mod links;
pub mod names;
pub mod os;
pub mod page_cache;
pub mod proc;
pub mod program;
pub mod raw_text;
pub mod restore_command;
pub mod runbook;
pub mod tcp;
pub mod text;
pub mod wait;
