//! Keeps the list of known differences. One is forgotten only when its place has been found equal.

use super::calls::PrimaryDaemon;
use super::{REPORTED_MAX, Situation, Verifier};
use crate::tasks::runner::Context;
use pgfo_api::verify::{DataReport, MemberOrigin};
use pgfo_events::{Term, printable};
use pgfo_peer::unix_now;
use pgfo_verify::{Comparison, Examined, Extent, merge};
use std::time::Duration;
use tokio::time::Instant;

/// Known differences are compared again in the first round after this time.
const RECHECK_AFTER: Duration = Duration::from_secs(50);

/// The last comparison of the places at which any member has a difference.
pub(super) struct Recheck {
    at: Instant,
    pub(super) term: Term,
    /// The places of the other members, and those of them that are equal here.
    places: Vec<Extent>,
    pub(super) cleared: Vec<Extent>,
}

impl Verifier {
    /// Compares the places of all members' differences again. A former primary learns of its own differences in this way.
    pub(super) async fn recheck(
        &mut self,
        context: &Context,
        comparison: &Comparison<PrimaryDaemon>,
        term: Term,
    ) -> anyhow::Result<()> {
        let (places, mut extents) = (self.places_of_others(), Vec::<Extent>::new());
        for extent in self.saved.differences.iter().map(|it| &it.extent).chain(&places) {
            if !extents.iter().any(|it| it.overlaps(extent)) {
                extents.push(*extent);
            }
        }
        extents.sort_unstable();
        // After a failure, the pause before the next attempt applies.
        self.rechecked = None;
        let examined = comparison.examine(&extents).await?;
        let cleared = places.iter().copied().filter(|it| examined.clears(it)).collect();
        self.note(context, comparison, examined).await;
        self.rechecked = Some(Recheck { at: Instant::now(), term, places, cleared });
        Ok(())
    }

    pub(super) fn is_recheck_due(&self) -> bool {
        self.rechecked
            .as_ref()
            .is_some_and(|it| it.at.elapsed() >= RECHECK_AFTER || it.places != self.places_of_others())
    }

    fn places_of_others(&self) -> Vec<Extent> {
        self.reports_of_others()
            .iter()
            .flatten()
            .flat_map(|report| &report.differences)
            .map(|it| it.extent)
            .collect()
    }

    /// Returns when the reports of the other members call for a round.
    pub(super) async fn await_news(&self) {
        let mut changes = self.reports.changes();
        while changes.changed().await.is_ok() {
            if self.is_recheck_due() || !self.resolved().is_empty() || self.is_overflow_resolved() {
                return;
            }
        }
        std::future::pending().await
    }

    pub(super) async fn note(
        &mut self,
        context: &Context,
        comparison: &Comparison<PrimaryDaemon>,
        examined: Examined,
    ) {
        let known = &mut self.saved.differences;
        if let Some(new) =
            examined.differences.first().filter(|new| !known.iter().any(|it| it.extent.overlaps(&new.extent)))
        {
            slog::warn!(context.logger, "the data differs from the primary's"; "difference" => printable(new.to_string()));
        }
        let is_found = !examined.differences.is_empty();
        if merge(known, &examined.extents, examined.differences) {
            self.saved.overflowed_at = Some(unix_now());
        }
        // The difference counts even if the primary does not say where its data came from.
        if is_found && let Ok(origin) = comparison.primary_origin().await {
            let own = MemberOrigin { member: comparison.member.clone(), origin: self.saved.origin() };
            self.saved.origins = vec![own, MemberOrigin { member: comparison.primary.name.clone(), origin }];
        }
    }

    /// Returns the differences of a promoted member at whose places every standby is now equal to it.
    pub(super) fn resolved(&self) -> Vec<Extent> {
        let is_resolved = |place: &Extent| {
            self.all_standbys(|report, term| {
                report.cleared.as_ref().is_some_and(|it| it.0 == term.0 && it.1.contains(place))
            })
        };
        self.saved.differences.iter().take(REPORTED_MAX).map(|it| it.extent).filter(is_resolved).collect()
    }

    pub(super) fn is_overflow_resolved(&self) -> bool {
        let since = self.saved.overflowed_at;
        since.is_some()
            && self.all_standbys(|report, _| report.compared_at > since && report.differences.is_empty())
    }

    /// Returns whether this member is the primary and has standbys, all of whose reports satisfy a condition.
    fn all_standbys(&self, holds: impl Fn(&DataReport, Term) -> bool) -> bool {
        let (Situation::Primary(term), reports) = (self.situation, self.reports_of_others()) else {
            return false;
        };
        !reports.is_empty() && reports.iter().all(|report| report.as_ref().is_some_and(|it| holds(it, term)))
    }

    fn reports_of_others(&self) -> Vec<Option<std::rc::Rc<DataReport>>> {
        let view = self.view.borrow();
        let others =
            view.settings.others().filter(|it| !view.settings.is_witness(*it) && !view.has_left(*it));
        others.map(|member| self.reports.of(member).data.get().cloned()).collect()
    }
}
