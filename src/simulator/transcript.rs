//! The typed counterpart of a run's machine-readable story. Tests match it with patterns, so that the compiler notices a
//! renamed variant. This module must never affect the run.

use super::time::SimNanos;
use super::world::World;
use pgfo_events::{Decision, MemberId, Observation};

/// One entry of a run's transcript.
#[derive(Clone, Debug)]
pub struct TranscriptEntry {
    pub at: SimNanos,
    /// The member that recorded the event, or on whose host it happened.
    pub member: MemberId,
    pub event: TranscriptEvent,
}

/// What happened. As in the story, routine decisions and observations, such as heartbeats and renewals, are omitted.
#[derive(Clone, Debug)]
pub enum TranscriptEvent {
    Decided(Decision),
    Observed(Observation),
    Host(HostEvent),
}

/// An event on a member's host, whether or not its daemon notices it.
#[derive(Clone, Copy, Debug)]
pub enum HostEvent {
    PostgresStarted { as_primary: bool },
    PostgresExited,
    Promoted,
    FenceBegan { by_guard: bool },
}

impl World {
    /// Adds an event to the transcript, if the story of the run was requested.
    pub(super) fn transcribe(&mut self, member: MemberId, event: impl FnOnce() -> TranscriptEvent) {
        if self.story.is_some() {
            self.transcript.push(TranscriptEntry { at: self.now(), member, event: event() });
        }
    }

    pub(super) fn transcribe_host(&mut self, member: MemberId, event: HostEvent) {
        self.transcribe(member, || TranscriptEvent::Host(event));
    }
}
