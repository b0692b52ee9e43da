//! Re-exports the simulated time and the host clocks of the simulation engine.

pub(super) use pgfo_replay::simulation::HostClock;
pub use pgfo_replay::simulation::SimNanos;
