//! Interprets one log: which action each record shows, and which primary the record is about.

use super::actions::{MemberAction, What, action_of};
use super::inferred::Unsaid;
use pgfo_events::{Announcement, Decision, Event, MemberId, Observation, Record, Settings, Term};

/// What a record shows.
#[derive(Clone, Debug)]
pub struct Shown {
    pub action: MemberAction,
    /// The primary that the record is about: the one that it names, else the latest primary that this member knew, which may be
    /// this member.
    pub known: Option<(MemberId, Term)>,
    /// A text that replaces the record's standard line.
    pub words: Option<String>,
}

/// Reads one log, record by record.
#[derive(Debug, Default)]
pub struct Reading {
    settings: Option<Settings>,
    known: Option<(MemberId, Term)>,
    unsaid: Unsaid,
}

impl Reading {
    /// Starts after a checkpoint, at which `announced` was the latest known winner.
    pub fn behind(settings: &Settings, announced: Option<&Announcement>) -> Self {
        let known = announced.map(|a| (a.primary, a.term));
        Self { settings: Some(settings.clone()), known, unsaid: Unsaid::default() }
    }

    /// Returns the most recently recorded settings.
    pub const fn settings(&self) -> Option<&Settings> {
        self.settings.as_ref()
    }

    /// Returns the latest primary that this member knows, and its term.
    pub const fn known(&self) -> Option<(MemberId, Term)> {
        self.known
    }

    /// Returns what the next record shows, or `None` if the record is irrelevant to a failover.
    pub fn see(&mut self, record: &Record) -> Option<Shown> {
        match &record.event {
            Event::Observed(Observation::ProcessStarted(start)) => {
                self.settings = Some(start.settings.clone());
            }
            Event::Observed(Observation::SettingsChanged { settings, .. }) => {
                self.settings = Some((**settings).clone());
            }
            Event::Observed(_) | Event::Decided(_) => {}
        }
        let settings = self.settings.as_ref()?;
        let unsaid = self.unsaid.see(record, settings);
        let shown = unsaid.or_else(|| Some((action_of(record, settings.me)?, None)));
        let known = named(&record.event).or(self.known);
        if let Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) =
            &record.event
        {
            self.learn((a.primary, a.term));
        }
        let (action, words) = shown?;
        if let (What::Promoted { done: true }, false, Some(term)) = (action.what, action.heard, action.term) {
            self.learn((action.who, term));
        }
        Some(Shown { action, known, words })
    }

    fn learn(&mut self, primary: (MemberId, Term)) {
        if self.known.is_none_or(|(_, term)| term < primary.1) {
            self.known = Some(primary);
        }
    }
}

/// Returns the primary that a verdict is about. A member may report a primary as down even after replacing that primary itself.
const fn named(event: &Event) -> Option<(MemberId, Term)> {
    match event {
        Event::Decided(
            Decision::SuspicionRaised { primary, term, .. } | Decision::VerdictChanged { primary, term, .. },
        ) => Some((*primary, *term)),
        _ => None,
    }
}

/// Returns whether a record counts, given the next relevant record. The exit of a process is a sign of failure only if a role
/// drew a conclusion from it.
pub fn is_drawn_on(record: &Record, action: &MemberAction, next: Option<&Record>) -> bool {
    action.what != What::Sign
        || record.cause.is_some()
        || next.is_some_and(|next| next.cause == Some(record.seq))
}
