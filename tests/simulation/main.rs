//! Simulated clusters, and the model checker.

mod explain_truth;
mod membership;
mod model;
mod model_support;
mod planted_bugs;
mod scenario_check;
mod scenario_docs;
mod simulate_choice;
mod simulate_cli;
mod simulate_client_link;
mod simulate_copies;
mod simulate_courses;
mod simulate_faults;
mod simulate_guard;
mod simulate_lasting;
mod simulate_lines;
mod simulate_marks;
mod simulate_pause;
mod simulate_peers;
mod simulate_quorum_commit;
mod simulate_routing;
mod simulate_scenarios;
mod simulate_serving;
mod simulate_standbys;
mod simulate_support;
mod simulate_visibility;
