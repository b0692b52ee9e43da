//! What members observed in simulated clusters, once more, but disturbed: some of it is lost, comes twice, comes late, has a value of
//! something else, or was observed by another member. No role fails on it, and none decides what no decision may ever be.
//!
//! What is decided, and what a checkpoint would keep, is in `tests/golden/decisions/disturbed.txt` as digests: a rule that changes shows
//! there, however rarely it matters, and so does a record that comes to mean something else. Each line begins with what is played: a
//! seed or a kept scenario, the member, and the number of the disturbance. These were selected because
//! together they reach the most conditions of the rules. `UPDATE_GOLDEN=1` records their digests again.

use pgfo_core::{BootNanos, MemberView, Nanos, States, assert_allowed, roles};
use pgfo_events::{
    Actor, Deadline, Event, Fencing, GuardReport, Observation, OperatorRequest, Record, Settings,
};
use pgfo_replay::simulation::{Draws, TraceHash};
use pgfo_replay::{Batch, Seq};
use pgfo_simulator::{Scenario, run_with_story, swarm_mixed};
use serde_json::Value;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::path::{Path, PathBuf};

/// Of one log.
const RECORDS_MAX: usize = 3_000;
/// Values of one name that are remembered.
const REMEMBERED_MAX: usize = 8;

/// Disturbs what a member observes.
struct Disturbance {
    draws: Draws,
    count: u64,
    /// One observation in so many is changed.
    one_in: usize,
    /// Values that were observed, by the name of their field.
    known: BTreeMap<String, Vec<Value>>,
    /// What comes late.
    late: Vec<Observation>,
}

impl Disturbance {
    fn new(number: u64) -> Self {
        let (known, late) = (BTreeMap::new(), Vec::new());
        let mut made = Self { draws: Draws::new(number), count: 0, one_in: 0, known, late };
        made.one_in = [4, 10, 30, 100][made.below(4)];
        made
    }

    fn below(&mut self, end: usize) -> usize {
        self.count += 1;
        usize::try_from(self.draws.draw(0_u64, &[self.count]).below(end as u64)).unwrap()
    }

    /// Some settings that the swarm never draws.
    fn settings(&mut self, settings: &mut Settings) {
        match self.below(8) {
            0 => settings.fencing = Fencing::Off,
            1 => {
                let me = usize::from(settings.me.0);
                settings.members[me].votes = false;
            }
            2 => settings.lag_bytes_max = Some(self.below(100_000) as u64),
            3 => settings.automatic = false,
            _ => {}
        }
    }

    /// What arrives in place of an observation.
    fn disturb(&mut self, seen: &Observation, others: &[Record]) -> Vec<Observation> {
        let mut value = serde_json::to_value(seen).unwrap();
        self.remember("", &value);
        if self.below(self.one_in) > 0 {
            return vec![seen.clone()];
        }
        match self.below(12) {
            0 => vec![],
            1 => vec![seen.clone(), seen.clone()],
            2 => {
                self.late.push(seen.clone());
                vec![]
            }
            3 if !self.late.is_empty() => {
                let at = self.below(self.late.len());
                vec![seen.clone(), self.late.swap_remove(at)]
            }
            4 if !others.is_empty() => match &others[self.below(others.len())].event {
                Event::Observed(another) => vec![seen.clone(), another.clone()],
                Event::Decided(_) => vec![seen.clone()],
            },
            5 => vec![self.rare(), seen.clone()],
            _ => {
                let mut left = self.below(leaves(&value));
                self.change("", &mut value, &mut left);
                // What is nothing that could be observed is not.
                vec![serde_json::from_value(value).unwrap_or_else(|_| seen.clone())]
            }
        }
    }

    /// What a member observes seldom, at any moment.
    fn rare(&mut self) -> Observation {
        let member = pgfo_events::MemberId(u8::try_from(self.below(3)).unwrap());
        let asked = |request| Observation::OperatorRequested(request);
        match self.below(10) {
            0 => asked(OperatorRequest::Stop),
            1 => asked(OperatorRequest::SwitchOver { to: Some(member), drain: Nanos(0) }),
            2 => asked(OperatorRequest::Adopt { member }),
            3 => asked(OperatorRequest::AdoptConfirmed { member }),
            4 => Observation::LogStalled { why: "no room".to_owned() },
            5 => Observation::LogRecovered,
            6 => Observation::GuardReported(GuardReport::Lost),
            7 => Observation::GuardReported(GuardReport::StoodDown),
            8 => Observation::GuardReported(GuardReport::Present { armed: None }),
            _ => Observation::DeadlinePassed(
                [
                    Deadline::CandidacyEnds,
                    Deadline::PromotionEnds,
                    Deadline::PauseEnds,
                    Deadline::LeaseEnds,
                    Deadline::FreezeEnds,
                    Deadline::ElectionDue,
                ][self.below(6)],
            ),
        }
    }

    fn remember(&mut self, name: &str, value: &Value) {
        match value {
            Value::Object(parts) => parts.iter().for_each(|(name, value)| self.remember(name, value)),
            Value::Array(values) => values.iter().for_each(|value| self.remember(name, value)),
            other => {
                let known = self.known.entry(name.to_owned()).or_default();
                if !known.contains(other) {
                    known.push(other.clone());
                    known.drain(..known.len().saturating_sub(REMEMBERED_MAX));
                }
            }
        }
    }

    /// Gives the leaf of that number another value: one of the same name, or the next.
    fn change(&mut self, name: &str, value: &mut Value, left: &mut usize) {
        match value {
            Value::Object(parts) => parts.iter_mut().for_each(|(name, value)| self.change(name, value, left)),
            Value::Array(values) => values.iter_mut().for_each(|value| self.change(name, value, left)),
            leaf => {
                if *left == 0 {
                    *leaf = self.another(name, leaf);
                }
                *left = left.wrapping_sub(1);
            }
        }
    }

    fn another(&mut self, name: &str, leaf: &Value) -> Value {
        if let Value::Bool(is) = leaf {
            return Value::Bool(!is);
        }
        if let (Some(n), 0) = (leaf.as_u64(), self.below(3)) {
            return Value::from(if self.below(2) == 0 { n.saturating_sub(1) } else { n.saturating_add(1) });
        }
        match self.known.get(name).map_or(0, Vec::len) {
            0 => leaf.clone(),
            known => {
                let at = self.below(known);
                self.known[name][at].clone()
            }
        }
    }
}

fn leaves(value: &Value) -> usize {
    match value {
        Value::Object(parts) => parts.values().map(leaves).sum(),
        Value::Array(values) => values.iter().map(leaves).sum(),
        _ => 1,
    }
}

/// The logs that the members of a seed's, or a kept scenario's, cluster leave.
pub(crate) fn logs(play: &str) -> Vec<Vec<Record>> {
    let scenario: Scenario = match play.parse() {
        Ok(seed) => swarm_mixed(seed),
        Err(_) => serde_json::from_str(&std::fs::read_to_string(scenario(play)).unwrap()).unwrap(),
    };
    run_with_story(&scenario).1.nodes.into_iter().map(|node| node.log.records).collect()
}

fn scenario(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/scenarios").join(format!("{name}.json"))
}

/// Shows a member what its log has, disturbed; what it decides.
pub(crate) fn decisions(logs: &[Vec<Record>], member: usize, number: u64) -> String {
    let mut disturbance = Disturbance::new(number);
    let (log, others) = (&logs[member], &logs[(member + 1) % logs.len()]);
    let Some(Event::Observed(Observation::ProcessStarted(start))) = log.first().map(|r| &r.event) else {
        return "it never began".to_owned();
    };
    let mut settings = start.settings.clone();
    disturbance.settings(&mut settings);
    let (mut roles, mut states) = (roles(&settings), States::new(&settings));
    // What the member knows at each decision.
    let mut view = MemberView::new(settings.clone());
    let (mut digest, mut known) = (TraceHash::default(), TraceHash::default());
    let mut kinds = BTreeMap::new();
    let (mut next, mut later) = (Seq(1), 0);
    for record in log.iter().take(RECORDS_MAX) {
        let Event::Observed(seen) = &record.event else { continue };
        let arrives = match seen.clone() {
            Observation::ProcessStarted(mut start) => {
                start.settings = settings.clone();
                vec![Observation::ProcessStarted(start)]
            }
            // Settings are validated before they are taken over.
            Observation::SettingsChanged { .. } => vec![],
            other => disturbance.disturb(&other, others),
        };
        if disturbance.below(200) == 0 {
            later += disturbance.below(6_000) as u64 * 1_000_000;
        }
        for observation in arrives {
            if matches!(observation, Observation::ProcessStarted(_))
                && !matches!(seen, Observation::ProcessStarted(_))
            {
                continue;
            }
            let now = BootNanos(record.boot.0 + later);
            let actor = if matches!(observation, Observation::MessageReceived { .. }) {
                Actor::PeerLink.number()
            } else {
                record.actor
            };
            let batch = Batch::begin(next, now, record.wall, actor, Event::Observed(observation));
            let records = roles.step(batch);
            for record in &records {
                if let Event::Decided(decision) = &record.event {
                    let allowed = assert_allowed(&view, decision);
                    assert_eq!(
                        allowed,
                        Ok(()),
                        "member {member}, disturbance {number}, {now:?}: {decision:?}"
                    );
                    decision.hash(&mut digest);
                    let whole = format!("{decision:?}");
                    let name = whole.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
                    *kinds.entry(name.to_owned()).or_insert(0) += 1;
                }
                view.evolve(record);
                next = record.seq.next();
            }
            states.fold(&records);
            let States { escalation_tracker, voter, promoter, witness, .. } = &states;
            (escalation_tracker, voter, promoter, witness).hash(&mut known);
        }
    }
    let kinds: Vec<String> = kinds.iter().map(|(kind, n)| format!("{kind} {n}")).collect();
    format!("{:016x}, knows {:016x}, {}", digest.0, known.0, kinds.join(", "))
}

#[test]
fn whatever_arrives_no_role_fails_and_decisions_are_those_that_were_kept() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/decisions/disturbed.txt");
    let is_written = std::env::var_os("UPDATE_GOLDEN").is_some();
    let text = std::fs::read_to_string(&golden).unwrap();
    assert!(text.lines().count() > 50, "{} has nothing to play", golden.display());
    let (mut found, mut played) = (String::new(), (String::new(), Vec::new()));
    for kept in text.lines() {
        let (name, _) = kept.split_once(": ").unwrap_or((kept, ""));
        let [play, member, number] = name.split(' ').collect::<Vec<_>>()[..] else { panic!("{name}") };
        if played.0 != play {
            played = (play.to_owned(), logs(play));
        }
        let line =
            format!("{name}: {}", decisions(&played.1, member.parse().unwrap(), number.parse().unwrap()));
        assert!(
            is_written || line == kept,
            "UPDATE_GOLDEN=1 keeps what is meant to be so\n was {kept}\n is  {line}"
        );
        found += &(line + "\n");
    }
    if is_written {
        std::fs::write(&golden, &found).unwrap();
    }
}
