//! The model under stateright: every invariant must hold always, every mark must be reached sometimes.
#![allow(dead_code, unreachable_pub)]

pub mod planted;
pub mod quorum;

use pgfo_model::{Action, Bounds, ClusterModel, Marks, PASSING, State};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::time::{Duration, Instant};

/// A model as stateright takes it.
struct Explored {
    cluster: ClusterModel,
    marks: &'static [&'static str],
    may: fn(&Action) -> bool,
}

fn reached<const I: usize>(_: &Explored, s: &State) -> bool {
    (Marks::ALL[I].1)(s)
}

/// Every invariant: a state on the way to which one broke has no future.
const HOLDS: &str = "every invariant holds";

type Condition = fn(&Explored, &State) -> bool;

/// stateright takes no closures as conditions.
const REACHED: [Condition; Marks::ALL.len()] = [
    reached::<0>,
    reached::<1>,
    reached::<2>,
    reached::<3>,
    reached::<4>,
    reached::<5>,
    reached::<6>,
    reached::<7>,
    reached::<8>,
    reached::<9>,
    reached::<10>,
    reached::<11>,
    reached::<12>,
    reached::<13>,
    reached::<14>,
    reached::<15>,
    reached::<16>,
    reached::<17>,
    reached::<18>,
    reached::<19>,
];

impl Model for Explored {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.cluster.first()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.cluster.actions(state, actions);
        actions.retain(self.may);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.cluster.next(state, &action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::always(HOLDS, |_: &Self, s: &State| s.broken().is_none());
        let marks = Marks::ALL.iter().zip(REACHED).filter(|(m, _)| self.marks.contains(&m.0));
        std::iter::once(always).chain(marks.map(|(m, reached)| Property::sometimes(m.0, reached))).collect()
    }
}

/// How far to explore.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// Every sequence of so many actions.
    pub depth: usize,
    /// At most about so many states are generated.
    pub generated_max: usize,
    /// With one thread, nothing within the depth is left out, and the way to what breaks is the shortest.
    pub threads: usize,
    /// What may happen, of what could.
    pub may: fn(&Action) -> bool,
    /// Depth first, which takes far less memory; the way to what breaks is not the shortest then.
    pub deep: bool,
}

impl Reach {
    /// Everything, one state after the other, up to a number of states.
    pub const fn all(generated_max: usize) -> Self {
        Self { depth: usize::MAX, generated_max, threads: 1, may: |_| true, deep: true }
    }
}

/// What an exploration found.
#[derive(Debug)]
pub struct Exploration {
    pub name: &'static str,
    pub distinct: usize,
    pub generated: usize,
    pub depth: usize,
    pub took: Duration,
    /// Whether it ended before the bound on states.
    pub complete: bool,
    /// The broken invariant, how, and the way there.
    pub broken: Option<(&'static str, String, Vec<Action>)>,
    pub missed: Vec<&'static str>,
}

/// Explores a model breadth first, until something breaks or all is seen.
pub fn explore(cluster: ClusterModel, marks: &'static [&'static str], reach: Reach) -> Exploration {
    for mark in marks {
        let unseen = PASSING.contains(mark);
        assert!(unseen || Marks::named(mark).is_some(), "no mark {mark:?}");
    }
    let name = cluster.bounds().name;
    let begun = Instant::now();
    let builder = Explored { cluster, marks, may: reach.may }
        .checker()
        .threads(reach.threads)
        .finish_when(HasDiscoveries::AnyFailures)
        // A state that no action led to has depth 1 there, and those of the last depth are not judged.
        .target_max_depth(reach.depth.saturating_add(2))
        .target_state_count(reach.generated_max);
    if reach.deep {
        Exploration::of(name, begun, marks, reach, &builder.spawn_dfs().join())
    } else {
        Exploration::of(name, begun, marks, reach, &builder.spawn_bfs().join())
    }
}

impl Exploration {
    fn of(
        name: &'static str,
        begun: Instant,
        marks: &'static [&'static str],
        reach: Reach,
        checker: &impl Checker<Explored>,
    ) -> Self {
        let found = checker.discoveries();
        let broken = found.get(HOLDS).and_then(|path| {
            let (id, how) = path.last_state().broken()?;
            Some((id, how.to_owned(), path.clone().into_actions()))
        });
        let reached = |mark: &str| found.contains_key(mark) || checker.model().cluster.passed(mark);
        Self {
            name,
            distinct: checker.unique_state_count(),
            generated: checker.state_count(),
            depth: checker.max_depth().saturating_sub(1).min(reach.depth),
            took: begun.elapsed(),
            complete: broken.is_none() && checker.state_count() < reach.generated_max,
            broken,
            missed: marks.iter().copied().filter(|m| !reached(m)).collect(),
        }
    }

    /// Prints what was explored, and the way to what broke.
    pub fn print(&self) {
        let seconds = self.took.as_secs_f64();
        println!(
            "{}: {} distinct states, {} generated, depth {}, {seconds:.1} s, {:.0} generated/s, {}",
            self.name,
            self.distinct,
            self.generated,
            self.depth,
            self.generated as f64 / seconds,
            if self.complete { "all of it, to the depth asked for" } else { "not all of it" }
        );
        for mark in &self.missed {
            println!("  never reached: {mark}");
        }
        if let Some((id, how, actions)) = &self.broken {
            println!("  {id} broke after {} actions: {how}", actions.len());
            for action in actions {
                println!("    {action:?}");
            }
        }
    }
}

/// The primary's postmaster died, and everybody knows: two candidates, two terms, one crash.
pub fn killed() -> Bounds {
    use pgfo_model::Start;
    Bounds {
        name: "killed",
        start: Start::Killed,
        candidates: 0b0110,
        beating: 0b0110,
        blind: 0,
        deaths: 0,
        ..Bounds::default()
    }
}

/// The primary was cut off until its guard fenced it.
pub fn cut_off() -> Bounds {
    Bounds { name: "cut off", start: pgfo_model::Start::CutOff, ..killed() }
}

/// The primary's host is gone for good: three members must find a winner, and every one of them must vote.
pub fn gone() -> Bounds {
    Bounds { name: "the primary's host is gone", gone: 0b0001, ..cut_off() }
}

/// The same, small enough to be explored to its end: two terms, one crash of anybody, a promotion that goes wrong.
pub fn failover() -> Bounds {
    Bounds {
        name: "a failover, and a crash of anybody",
        terms: 2,
        promotion_faults: 1,
        hasty: true,
        ..gone()
    }
}

/// The primary leads, the others lose sight of it, and its lease is renewed or runs out: the clock moves.
pub fn leases() -> Bounds {
    Bounds {
        name: "leases",
        start: pgfo_model::Start::Adopted,
        data: 2,
        terms: 2,
        candidates: 0b010,
        beating: 0b011,
        blind: 0b110,
        outages: 1,
        mortal: 0b100,
        deaths: 0,
        ticks: 3,
        ..Bounds::default()
    }
}

/// The lease ends, and the suspended primary's requests race with an election.
pub fn suspension() -> Bounds {
    Bounds {
        name: "suspension",
        suspends: true,
        leaps: true,
        ticks: 2,
        beats: 1,
        hasty: true,
        crashes: 0,
        ..leases()
    }
}

/// The primary and the standby reach only the witness, so neither learns what the other does.
pub fn raced_at_the_witness(action: &Action) -> bool {
    matches!(action, Action::Does(..)) || paused_at_the_witness(action)
}

/// A log is lost, and the member comes back with another one.
pub fn log_lost() -> Bounds {
    Bounds { name: "log lost", crashes: 0, log_losses: 1, candidates: 0b0010, beating: 0b0010, ..killed() }
}

/// The operator has the primary alone vote, while the others lose sight of it.
pub fn voters() -> Bounds {
    Bounds { name: "voters change", voter_requests: vec![0b001], beats: 1, ticks: 1, crashes: 0, ..leases() }
}

/// Of two standbys, the one that may not be promoted has more WAL.
pub fn catching_up() -> Bounds {
    let (reluctant, candidates) = (0b0100, 0b0010);
    Bounds {
        name: "catching up",
        reluctant,
        candidates,
        beating: candidates,
        behind: vec![0, 1],
        hasty: true,
        ..gone()
    }
}

/// The primary gives over while clients write, and its daemon may crash at any step.
pub fn switchover() -> Bounds {
    Bounds {
        name: "a switchover",
        switchovers: 1,
        writes: 1,
        ticks: 0,
        outages: 0,
        blind: 0,
        beating: 0b010,
        mortal: 0b001,
        hasty: true,
        ..leases()
    }
}

/// The operator pauses the cluster and ends the pause, while the others lose sight of the primary, and its lease runs out.
pub fn pause() -> Bounds {
    Bounds { name: "a pause", pauses: 1, beats: 1, ticks: 3, crashes: 0, hasty: true, ..leases() }
}

/// Of a pause, the witness alone hears: so the standby may stand, and needs its vote.
pub fn paused_at_the_witness(action: &Action) -> bool {
    use pgfo_events::{MemberId, Message};
    match action {
        Action::Arrives(e) => match &e.message {
            Message::PauseRequested(_)
            | Message::Resumed(_)
            | Message::VoteRequested(_)
            | Message::RenewalRequested(_) => e.to == MemberId(2),
            Message::PauseAgreed(_) | Message::VoteGranted(_) | Message::LeaseGranted(_) => true,
            _ => false,
        },
        Action::Does(member, _) => *member == MemberId(1),
        Action::Beats(member) => *member == MemberId(0),
        Action::Streams(_) | Action::ProbesOwn(_) | Action::Hears(..) => false,
        _ => true,
    }
}

/// The old primary has WAL that its successor lacks, and is to rejoin; its daemon, and the successor, may die at any step of that.
pub fn rejoin() -> Bounds {
    Bounds {
        name: "a rejoin",
        data: 2,
        behind: vec![0, 1],
        rejoins: 1,
        deaths: 1,
        mortal: 0b001,
        candidates: 0b011,
        beating: 0b011,
        hasty: true,
        ..killed()
    }
}

/// The witness alone is asked for votes, and gets the operator's word.
pub fn rejoined_at_the_witness(action: &Action) -> bool {
    use pgfo_events::{MemberId, Message};
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(_) => e.to == MemberId(2),
            Message::VoteGranted(_)
            | Message::PrimaryAnnounced(_)
            | Message::ConfirmedDown { .. }
            | Message::LeaseReleased { .. }
            | Message::Request(_) => true,
            _ => false,
        },
        Action::WantsRejoin { at, .. } => *at == MemberId(2),
        _ => true,
    }
}
