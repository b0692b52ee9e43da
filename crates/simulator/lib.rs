//! Simulates clusters that run the real roles, and checks the invariants.

#[path = "../../src/simulator/mod.rs"]
pub mod simulator;

use pgfo_core::{core, events};
use pgfo_story::story;
