//! Simulated clusters, and the model checker.

mod changing_members;
mod model;
mod model_support;
mod planted_bugs;
mod scenario_check;
mod scenario_docs;
mod simulate_choice;
mod simulate_cli;
mod simulate_copies;
mod simulate_courses;
mod simulate_faults;
mod simulate_guard;
mod simulate_lasting;
mod simulate_lines;
mod simulate_marks;
mod simulate_pauses;
mod simulate_peers;
mod simulate_scenarios;
mod simulate_serving;
mod simulate_sight;
mod simulate_support;
