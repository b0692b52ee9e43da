//! The result for one incident: what happened, what would have happened, and whether that is worse.

use super::changes::Changes;
use super::happened::Happened;
use super::modelled::{Model, Outcomes};
use super::recorded::{Recorded, recorded};
use super::struck::log_of;
use super::window::Window;
use pgfo_core::Nanos;
use pgfo_log::analysis::incidents::{Gathered, Incident, Kind, Page};
use pgfo_log::analysis::span;
use serde::Serialize;

/// A takeover counts as worse if it is later by both this time and this percentage. Smaller differences are simulation noise.
const LATER_NANOS: u64 = 100_000_000;
const LATER_PERCENT: u64 = 10;
/// The model does not match the record if its takeover time differs by more than both this time and this percentage. Smaller
/// differences depend on when the fault occurred within a heartbeat interval.
const ALIKE_NANOS: u64 = 1_000_000_000;
const ALIKE_PERCENT: u64 = 50;
/// An increase in lost bytes beyond this counts as worse. A difference of one write is simulation noise.
const MORE_BYTES: u64 = 65_536;

/// A way in which the changed configuration is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Worse {
    /// A member takes over less often, or never.
    NoTakeOver,
    /// The cluster ends up without a writable primary more often.
    NoPrimary,
    /// A member takes over although the primary had kept its role.
    FalseFailover,
    /// The primary is fenced although it had kept its role.
    Fenced,
    Later,
    /// More bytes are lost.
    MoreLost,
}

/// The result for one incident.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Asked {
    /// The incident's number among those of its logs.
    pub(super) number: usize,
    /// The time of the incident's first symptom on the common time scale, in nanoseconds since 1970.
    pub(super) began_ns: i64,
    /// The incident, in one sentence.
    pub(super) headline: String,
    pub(super) happened: Happened,
    /// The recorded part, with one entry per member.
    pub(super) recorded: Vec<Recorded>,
    /// Why the recorded part is missing.
    pub(super) not_replayed: Option<&'static str>,
    /// A description of the fault in the modelled part.
    pub(super) fault: Option<String>,
    /// The model's results with the recorded configuration. They show how far the model can be trusted.
    pub(super) modelled_as_recorded: Option<Outcomes>,
    /// The model's results with the changed configuration.
    pub(super) modelled_what_if: Option<Outcomes>,
    pub(super) not_modelled: Option<String>,
    /// Set if the model was run but does not reproduce the record, so that it says nothing about this incident. The text
    /// describes the mismatch.
    pub(super) not_reproduced: Option<String>,
    /// The ways in which the changed configuration is worse. The list is also empty if that is unknown.
    pub(super) worse: Vec<Worse>,
}

impl Asked {
    /// Returns whether there is no answer, because nothing was modelled or the model does not reproduce the record.
    pub(super) const fn is_unknown(&self) -> bool {
        self.modelled_what_if.is_none() || self.not_reproduced.is_some()
    }
}

/// Evaluates the changes for one incident.
pub(super) fn ask(
    logs: &[Gathered],
    incident: &Incident,
    window: Window,
    page: &Page,
    delay: Option<Nanos>,
    changes: &Changes,
    runs: u64,
) -> Result<Asked, String> {
    let model = match page.kind {
        Kind::FormerPrimaryRefused => Err("the incident only concerns a former primary".to_owned()),
        Kind::LogsEnd => Err("these logs end before the outcome of the incident".to_owned()),
        Kind::FailedOver if incident.taken_over_at(logs).is_none() => {
            Err("these logs do not show when another member took over".to_owned())
        }
        _ if page.quorum_commit.as_ref().is_some_and(|guarantee| guarantee.overridden) => {
            Err("the operator chose the new primary, and accepted the loss of commits".to_owned())
        }
        _ => Model::of(logs, incident, page.pause.as_ref(), delay),
    };
    let policies = model.as_ref().ok().map(|model| (model.policy, changes.policy(model.policy)));
    let changes_mode =
        policies.as_ref().is_some_and(|(old, new)| new.as_ref().is_ok_and(|new| !new.agrees_with(*old)));
    let is_quorum = policies.is_some_and(|(old, _)| old.is_quorum());
    let not_replayed =
        changes_mode.then_some("the recorded observations do not hold for other replication settings");
    let mut parts = Vec::new();
    // If a member has several logs, use the one that covers this incident.
    let reports = |log: &&Gathered| {
        log.audit().member().is_some_and(|member| {
            let own = log_of(logs, member, incident.began);
            !changes.removed.iter().any(|r| r == member) && own.is_some_and(|own| std::ptr::eq(own, *log))
        })
    };
    for log in logs.iter().filter(reports).filter(|log| window.touches(log) && not_replayed.is_none()) {
        parts.push(recorded(log, changes, window).map_err(|error| error.to_string())?);
    }
    let struck = model.as_ref().ok().map(|model| &model.struck);
    let happened = Happened::of(logs, incident, window, page, struck);
    let (fault, old, new, not_modelled) = match model {
        Err(why) => (None, None, None, Some(why)),
        Ok(model) => {
            let changed = model.changed(changes)?;
            let (old, new) = (model.play(runs), changed.play(runs));
            (Some(model.struck.description), Some(old), Some(new), None)
        }
    };
    let not_reproduced = old.as_ref().and_then(|old| differs_from_record(page.kind, &happened, old));
    let comparable = old.as_ref().zip(new.as_ref()).filter(|_| not_reproduced.is_none());
    let worse = comparable.map_or_else(Vec::new, |(old, new)| worse(page.kind, is_quorum, old, new));
    Ok(Asked {
        number: page.number,
        began_ns: page.began_ns,
        headline: page.headline.clone(),
        happened,
        recorded: parts,
        not_replayed,
        fault,
        modelled_as_recorded: old,
        modelled_what_if: new,
        not_modelled,
        not_reproduced,
        worse,
    })
}

/// Describes the mismatch if most runs of the model do not reproduce the record. Such a model says nothing about another
/// configuration.
fn differs_from_record(kind: Kind, happened: &Happened, old: &Outcomes) -> Option<String> {
    let took_over = kind == Kind::FailedOver;
    let (record, alike) = match kind {
        Kind::FailedOver => ("a member took over", old.promoted),
        Kind::PrimaryStayed => {
            ("the primary kept its role", old.runs.saturating_sub(old.promoted + old.without_primary))
        }
        _ => ("no member took over", old.runs.saturating_sub(old.promoted)),
    };
    let differs = if alike * 2 < old.runs {
        format!("{record}, but this happened in only {alike} of {} simulations", old.runs)
    } else if !took_over {
        return None;
    } else if old.who != happened.promoted {
        let name = |who: &Option<String>| who.clone().unwrap_or_else(|| "no member".to_owned());
        format!(
            "{} took over, but in the simulations it was mostly {}",
            name(&happened.promoted),
            name(&old.who)
        )
    } else {
        let (modelled, least) = old.median_ns.zip(happened.after_min_ns)?;
        let most = happened.after_max_ns.unwrap_or(least);
        let (recorded, off) = match modelled {
            early if early < least => (least, least - early),
            late => (most, late.saturating_sub(most)),
        };
        if off <= ALIKE_NANOS.max(recorded * ALIKE_PERCENT / 100) {
            return None;
        }
        let [recorded, modelled] = [recorded, modelled].map(length);
        format!("the takeover took {recorded}, but in the simulations it took {modelled}")
    };
    Some(format!("the model does not reproduce the recorded incident: {differs}"))
}

/// Formats a duration.
pub(super) fn length(nanos: u64) -> String {
    span(i64::try_from(nanos).unwrap_or(i64::MAX))
}

/// Compares like with like: two models with the same number of runs.
fn worse(kind: Kind, was_quorum: bool, old: &Outcomes, new: &Outcomes) -> Vec<Worse> {
    let mut worse = Vec::new();
    let stayed = kind == Kind::PrimaryStayed;
    if stayed && new.promoted > old.promoted {
        worse.push(Worse::FalseFailover);
    }
    if !stayed && new.promoted < old.promoted {
        worse.push(Worse::NoTakeOver);
    } else if new.without_primary > old.without_primary {
        worse.push(Worse::NoPrimary);
    }
    // A primary that is replaced, or that never accepts writes again, was also fenced. Do not report that twice.
    if stayed && worse.is_empty() && new.fenced > old.fenced {
        worse.push(Worse::Fenced);
    }
    if stayed {
        return worse;
    }
    let later = |old: u64, new: u64| new > old + LATER_NANOS && new > old + old * LATER_PERCENT / 100;
    if old.median_ns.zip(new.median_ns).is_some_and(|(old, new)| later(old, new)) {
        worse.push(Worse::Later);
    }
    let more = |old: u64, new: u64| new > old + MORE_BYTES;
    // Quorum commit promises that nothing is lost, so no loss is small enough to be noise.
    let loses_at_all = was_quorum && new.lost_most_bytes.unwrap_or(0) > old.lost_most_bytes.unwrap_or(0);
    if loses_at_all
        || old.lost_median_bytes.zip(new.lost_median_bytes).is_some_and(|(old, new)| more(old, new))
    {
        worse.push(Worse::MoreLost);
    }
    worse
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_that_is_not_like_the_record_reports_nothing() {
        let of = |promoted| Outcomes { runs: 20, promoted, ..Outcomes::default() };
        for (kind, promoted, is_alike) in [
            (Kind::FailedOver, 0, false),
            (Kind::FailedOver, 9, false),
            (Kind::FailedOver, 10, true),
            (Kind::FailedOver, 20, true),
            (Kind::PrimaryStayed, 0, true),
            (Kind::PrimaryStayed, 20, false),
            (Kind::NoNewPrimary, 11, false),
            (Kind::NoNewPrimary, 0, true),
        ] {
            let differs = differs_from_record(kind, &happened(None, 0, 0), &of(promoted));
            assert_eq!(differs.is_none(), is_alike, "{kind:?}, {promoted} of 20");
        }
    }

    #[test]
    fn a_primary_that_had_stayed_must_not_be_fenced_replaced_or_lost() {
        let of = |promoted, fenced, without_primary| Outcomes {
            runs: 20,
            promoted,
            fenced,
            without_primary,
            ..Outcomes::default()
        };
        for (kind, new, says) in [
            (Kind::PrimaryStayed, of(0, 2, 1), vec![]),
            (Kind::PrimaryStayed, of(0, 3, 1), vec![Worse::Fenced]),
            (Kind::PrimaryStayed, of(0, 20, 20), vec![Worse::NoPrimary]),
            (Kind::PrimaryStayed, of(20, 20, 0), vec![Worse::FalseFailover]),
            (Kind::NoNewPrimary, of(0, 20, 1), vec![]),
            (Kind::NoNewPrimary, of(0, 2, 20), vec![Worse::NoPrimary]),
        ] {
            assert_eq!(worse(kind, false, &of(0, 2, 1), &new), says, "{kind:?}: {new:?}");
        }
        assert!(differs_from_record(Kind::PrimaryStayed, &happened(None, 0, 0), &of(0, 11, 11)).is_some());
    }

    fn happened(promoted: Option<&str>, min_ms: u64, max_ms: u64) -> Happened {
        Happened {
            promoted: promoted.map(str::to_owned),
            after_min_ns: Some(min_ms * 1_000_000),
            after_max_ns: Some(max_ms * 1_000_000),
            lost_bytes_min: None,
            lost_bytes_max: None,
            fenced: None,
        }
    }

    #[test]
    fn a_model_with_another_winner_or_another_time_is_not_like_the_record() {
        for (who, median_ms, says) in [
            ("node2", 4_000, None),
            ("node2", 2_400, None),
            ("node2", 6_800, None),
            ("node3", 4_000, Some("node2 took over, but in the simulations it was mostly node3")),
            ("node2", 1_400, Some("the takeover took 3.500 s, but in the simulations it took 1.400 s")),
            ("node2", 7_000, Some("the takeover took 4.600 s, but in the simulations it took 7.000 s")),
        ] {
            let (who, median_ns) = (Some(who.to_owned()), Some(median_ms * 1_000_000));
            let old = Outcomes { runs: 20, promoted: 20, who, median_ns, ..Outcomes::default() };
            let differs = differs_from_record(Kind::FailedOver, &happened(Some("node2"), 3_500, 4_600), &old);
            let says = says.map(|says| format!("the model does not reproduce the recorded incident: {says}"));
            assert_eq!(differs, says);
        }
    }
}
