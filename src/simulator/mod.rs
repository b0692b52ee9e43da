//! Simulates a cluster: PostgreSQL, disks, network, clocks, clients, faults and invariants. The members run the same roles as
//! in production, stepped by the same loop. No code here makes failover decisions.

mod catching_up;
mod clones;
mod course;
mod daemon;
mod delays;
mod discarding;
mod dispatcher;
mod disturbances;
mod draw;
mod fact;
mod fault;
mod faults;
mod frozen;
mod giving_over;
mod guard;
mod guard_dies;
mod invariants;
mod liveness_bound;
mod marks;
pub mod model;
mod narration;
mod network;
mod node;
mod operation_slot;
mod outcome_run;
mod postgres;
mod postgres_breaks;
mod postgres_events;
mod profile;
mod queue;
mod rare_faults;
mod rejoining;
mod role_faults;
mod run;
mod scenario;
mod serving;
mod shared_view;
mod shrink;
mod sight;
mod slab;
mod snapshots;
mod starting_again;
mod stray_timeline;
mod swarm;
mod swarm_copies;
mod swarm_rare;
mod time;
mod wishes;
mod world;

pub use course::Course;
pub use fact::Fact;
pub use fault::{
    CrashPoint, FailingRole, Fault, PromotionFault, Rejection, Report, TimedFault, Trait, Unserving,
};
pub use marks::{Mark, Marks};
pub use narration::{Told, named};
pub use node::Node;
pub use outcome_run::{Trial, trial};
pub use profile::{Passing, Profile, Struck};
pub use run::{Broken, Outcome, Runner, run, run_told, run_with_story};
pub use scenario::{Scenario, ScenarioMember, Timings};
pub use shrink::shrink_while;
pub use swarm::{swarm, swarm_lasting};
pub use time::SimNanos;
pub use world::World;
