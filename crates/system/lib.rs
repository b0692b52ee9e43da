//! System calls, the control socket, and the files of PostgreSQL that several layers read.

#[path = "../../src/control/mod.rs"]
pub mod control;
#[path = "../../src/control_file.rs"]
pub mod control_file;
#[path = "../../src/finding/mod.rs"]
pub mod finding;
#[path = "../../src/journal.rs"]
pub mod journal;
#[path = "../../src/limited.rs"]
pub mod limited;
#[path = "../../src/names.rs"]
pub mod names;
#[path = "../../src/os.rs"]
pub mod os;
#[path = "../../src/raw_text.rs"]
pub mod raw_text;
#[path = "../../src/restore_command.rs"]
pub mod restore_command;
#[path = "../../src/runbook.rs"]
pub mod runbook;
#[path = "../../src/tcp.rs"]
pub mod tcp;
#[path = "../../src/text.rs"]
pub mod text;

use pgfo_core::events;
