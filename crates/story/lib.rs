//! Describes events in sentences.

#[path = "../../src/story/mod.rs"]
pub mod story;

use pgfo_core::events;
