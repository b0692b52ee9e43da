//! Owns the answer about one incident: what happened, what would have, and whether that is worse.

use super::changes::Changes;
use super::happened::Happened;
use super::modelled::{Model, Outcomes};
use super::recorded::{Recorded, recorded};
use super::struck::log_of;
use super::window::Window;
use crate::analysis::incidents::{Gathered, Incident, Kind, Page};
use crate::analysis::span;
use crate::core::Nanos;
use serde::Serialize;

/// A take-over this much later, and by this share, counts as worse: less is the simulator's noise.
const LATER_NANOS: u64 = 100_000_000;
const LATER_PERCENT: u64 = 10;
/// A model whose take-over comes so much earlier or later than the recorded one, and by more than this share of it, is not
/// like the record: less is when in a heartbeat the fault struck.
const ALIKE_NANOS: u64 = 1_000_000_000;
const ALIKE_PERCENT: u64 = 50;
/// More bytes at risk than this count as worse: a write more or less is the simulator's noise.
const MORE_BYTES: u64 = 65_536;

/// In what the changed configuration does worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Worse {
    /// Nobody, or more seldom somebody, takes over.
    NoTakeOver,
    /// Nobody can write any more, or more seldom somebody.
    NoPrimary,
    /// Somebody takes over where the primary had stayed.
    FalseFailover,
    /// The primary is fenced where it had stayed.
    Fenced,
    Later,
    /// More bytes are lost.
    MoreLost,
}

/// The answer.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Asked {
    /// The incident's number among those of its logs.
    pub(super) number: usize,
    /// Common time of its first sign, nanoseconds since 1970.
    pub(super) began_ns: i64,
    /// The incident, in one sentence.
    pub(super) headline: String,
    pub(super) happened: Happened,
    /// Recorded part, one member after the other.
    pub(super) recorded: Vec<Recorded>,
    /// The fault of the modelled part, in words.
    pub(super) fault: Option<String>,
    /// Modelled, under the configuration of the record: shows how far the model is to be trusted.
    pub(super) modelled_as_recorded: Option<Outcomes>,
    /// Modelled, under the changed one.
    pub(super) modelled_what_if: Option<Outcomes>,
    pub(super) not_modelled: Option<String>,
    /// Why the model tells nothing of this incident, though it was played: it does not come out as the record.
    pub(super) not_reproduced: Option<String>,
    /// In what the changed configuration does worse; empty too where that is not known.
    pub(super) worse: Vec<Worse>,
}

impl Asked {
    /// Returns whether there is no answer: nothing was modelled, or the model is not like the record.
    pub(super) const fn is_unknown(&self) -> bool {
        self.modelled_what_if.is_none() || self.not_reproduced.is_some()
    }
}

/// Answers.
pub(super) fn ask(
    logs: &[Gathered],
    incident: &Incident,
    window: Window,
    page: &Page,
    delay: Option<Nanos>,
    changes: &Changes,
    runs: u64,
) -> Result<Asked, String> {
    let mut parts = Vec::new();
    // Of several logs of one member, the one that tells of this incident.
    let tells = |log: &&Gathered| {
        log.audit().member().is_some_and(|member| {
            let own = log_of(logs, member, incident.began);
            !changes.removed.iter().any(|r| r == member) && own.is_some_and(|own| std::ptr::eq(own, *log))
        })
    };
    for log in logs.iter().filter(tells).filter(|log| window.touches(log)) {
        parts.push(recorded(log, changes, window).map_err(|error| error.to_string())?);
    }
    let model = match page.kind {
        Kind::FormerPrimaryRefused => Err("it tells of a former primary only".to_owned()),
        Kind::LogsEnd => Err("these logs end before it was decided".to_owned()),
        Kind::FailedOver if incident.taken_over_at(logs).is_none() => {
            Err("when another took over is not in these logs".to_owned())
        }
        _ => Model::of(logs, incident, page.pause.as_ref(), delay),
    };
    let struck = model.as_ref().ok().map(|model| &model.struck);
    let happened = Happened::of(logs, incident, window, page, struck);
    let (fault, old, new, not_modelled) = match model {
        Err(why) => (None, None, None, Some(why)),
        Ok(model) => {
            let changed = model.changed(changes)?;
            let (old, new) = (model.play(runs), changed.play(runs));
            (Some(model.struck.told), Some(old), Some(new), None)
        }
    };
    let not_reproduced = old.as_ref().and_then(|old| differs_from_record(page.kind, &happened, old));
    let comparable = old.as_ref().zip(new.as_ref()).filter(|_| not_reproduced.is_none());
    let worse = comparable.map_or_else(Vec::new, |(old, new)| worse(page.kind, old, new));
    Ok(Asked {
        number: page.number,
        began_ns: page.began_ns,
        headline: page.headline.clone(),
        happened,
        recorded: parts,
        fault,
        modelled_as_recorded: old,
        modelled_what_if: new,
        not_modelled,
        not_reproduced,
        worse,
    })
}

/// Says how the model comes out, if not mostly as the record: then it tells nothing of another configuration.
fn differs_from_record(kind: Kind, happened: &Happened, old: &Outcomes) -> Option<String> {
    let took_over = kind == Kind::FailedOver;
    let (record, alike) = match kind {
        Kind::FailedOver => ("somebody took over", old.promoted),
        Kind::PrimaryStayed => {
            ("the primary stayed", old.runs.saturating_sub(old.promoted + old.without_primary))
        }
        _ => ("nobody took over", old.runs.saturating_sub(old.promoted)),
    };
    let differs = if alike * 2 < old.runs {
        format!("{record}, modelled as it was in {alike} of {} simulations", old.runs)
    } else if !took_over {
        return None;
    } else if old.who != happened.promoted {
        let name = |who: &Option<String>| who.clone().unwrap_or_else(|| "nobody".to_owned());
        format!("{} took over, modelled as it was mostly {}", name(&happened.promoted), name(&old.who))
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
        format!("it took {recorded}, modelled as it was {modelled}")
    };
    Some(format!("the model does not come out as the record: there {differs}"))
}

/// A length of time in words.
pub(super) fn length(nanos: u64) -> String {
    span(i64::try_from(nanos).unwrap_or(i64::MAX))
}

/// Like is compared with like: model with model, in as many runs.
fn worse(kind: Kind, old: &Outcomes, new: &Outcomes) -> Vec<Worse> {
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
    // Who is replaced, or never writes again, was fenced, too.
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
    if old.lost_median_bytes.zip(new.lost_median_bytes).is_some_and(|(old, new)| more(old, new)) {
        worse.push(Worse::MoreLost);
    }
    worse
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_that_is_not_like_the_record_tells_nothing() {
        let of = |promoted| Outcomes { runs: 20, promoted, ..Outcomes::default() };
        for (kind, promoted, is_alike) in [
            (Kind::FailedOver, 0, false),
            (Kind::FailedOver, 9, false),
            (Kind::FailedOver, 10, true),
            (Kind::FailedOver, 20, true),
            (Kind::PrimaryStayed, 0, true),
            (Kind::PrimaryStayed, 20, false),
            (Kind::NobodyTookOver, 11, false),
            (Kind::NobodyTookOver, 0, true),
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
            (Kind::NobodyTookOver, of(0, 20, 1), vec![]),
            (Kind::NobodyTookOver, of(0, 2, 20), vec![Worse::NoPrimary]),
        ] {
            assert_eq!(worse(kind, &of(0, 2, 1), &new), says, "{kind:?}: {new:?}");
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
            ("node3", 4_000, Some("there node2 took over, modelled as it was mostly node3")),
            ("node2", 1_400, Some("there it took 3.500 s, modelled as it was 1.400 s")),
            ("node2", 7_000, Some("there it took 4.600 s, modelled as it was 7.000 s")),
        ] {
            let (who, median_ns) = (Some(who.to_owned()), Some(median_ms * 1_000_000));
            let old = Outcomes { runs: 20, promoted: 20, who, median_ns, ..Outcomes::default() };
            let differs = differs_from_record(Kind::FailedOver, &happened(Some("node2"), 3_500, 4_600), &old);
            let says = says.map(|says| format!("the model does not come out as the record: {says}"));
            assert_eq!(differs, says);
        }
    }
}
