//! The model checker, over the roles themselves: models that are explored to their end, models that are complete
//! to a depth, and whether what is taken for one state has one future. The larger models are `make model`'s.

use crate::model_support;

use model_support::quorum::{degraded, essentials, stored, three, unconfirmed, without_renewals};
use model_support::{
    Exploration, Reach, catching_up, explore, failover, gone, killed, leases, log_lost, pause,
    paused_at_the_witness, raced_at_the_witness, rejoin, rejoined_at_the_witness, suspension, switchover,
    voters,
};
use pgfo_model::{Action, Bounds, ClusterModel, LOST, REFUSED, RESTARTED, RESUMED, State, UNREGISTERED};
use std::collections::{BTreeMap, HashMap, VecDeque};

/// More states than any of these models has.
const GENERATED_MAX: usize = 5_000_000;

fn check(bounds: Bounds, reach: Reach, distinct_min: usize, marks: &'static [&'static str]) {
    let found = explore(ClusterModel::new(bounds), marks, reach);
    found.print();
    assert!(found.broken.is_none(), "{:?}", found.broken);
    assert!(found.missed.is_empty(), "never reached: {:?}", found.missed);
    assert!(found.complete, "{} states are too many", found.generated);
    assert!(found.distinct >= distinct_min, "{} distinct states", found.distinct);
}

/// It ends by itself: no state within the bounds is left out.
fn check_all(bounds: Bounds, distinct_min: usize, marks: &'static [&'static str]) {
    check(bounds, Reach::all(GENERATED_MAX), distinct_min, marks);
}

/// No sequence of so many actions is left out.
fn check_to(bounds: Bounds, depth: usize, distinct_min: usize, marks: &'static [&'static str]) {
    let reach = Reach { depth, deep: false, ..Reach::all(GENERATED_MAX) };
    check(bounds, reach, distinct_min, marks);
}

/// Three data members and a witness, two terms, one crash of anybody, a promotion that goes wrong.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_failover_with_a_crash_of_anybody_comes_to_its_end() {
    let marks = &[
        "two members ran for election in the same term",
        "a standby was elected",
        "a standby was promoted",
        "a standby followed the winner",
        "the outcome of a promotion was unknown",
        RESTARTED,
        LOST,
        REFUSED,
    ];
    check_all(failover(), 230_000, marks);
}

#[test]
fn a_killed_primary_is_replaced_by_one() {
    let marks = &["two members ran for election in the same term", RESTARTED, LOST];
    check_to(killed(), KILLED_DEPTH, 30_000, marks);
}

#[test]
fn who_lost_its_log_binds_itself_to_nothing() {
    check_to(log_lost(), LOG_LOST_DEPTH, 14_000, &[UNREGISTERED]);
}

/// M6: of two lists that follow each other, never each has a primary of its own.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn voters_change_while_the_primary_is_lost_from_sight() {
    check_all(voters(), 50_000, &["a change of voters was settled"]);
}

fn check_suspension(bounds: Bounds, distinct_min: usize) {
    let reach = Reach { may: raced_at_the_witness, ..Reach::all(GENERATED_MAX) };
    check(bounds, reach, distinct_min, &[RESUMED, "a standby was promoted"]);
}

/// L14.
#[test]
fn a_suspended_primary_is_resumed_or_replaced_but_never_both() {
    check_suspension(suspension(), 1_000);
}

/// With four steps of the clock, the promises to the successor end too.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_suspended_primary_is_not_resumed_after_a_crash_of_the_voter_or_the_lease_of_its_successor() {
    check_suspension(Bounds { crashes: 1, ticks: 3, ..suspension() }, 100_000);
    check_suspension(Bounds { ticks: 4, ..suspension() }, 100_000);
}

/// E7.
#[test]
fn what_only_an_unelectable_member_has_is_streamed_first() {
    check_all(catching_up(), 50_000, &["a candidate streamed its missing WAL", "a standby was promoted"]);
}

/// G1 to G5.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_switchover_leaves_one_primary_wherever_its_daemon_dies() {
    check_all(switchover(), 200_000, &["the primary was stopped for a switchover", "a standby was promoted"]);
}

/// M3, M5: nobody fences within it, so nobody may be elected.
#[test]
fn a_pause_leaves_one_primary_though_the_standby_never_hears_of_it() {
    let marks = &[
        "the guard stood down for a pause",
        "a pause was ended under a new lease",
        "a standby was promoted",
    ];
    check(pause(), Reach { may: paused_at_the_witness, ..Reach::all(GENERATED_MAX) }, 150_000, marks);
}

/// R1, E3: its log stays, and speaks of data that is gone.
#[test]
fn a_rejoin_leaves_one_primary_whenever_its_source_dies() {
    let marks = &["the former primary was rewound", "the former primary was promoted after its rewind"];
    check(rejoin(), Reach { may: rejoined_at_the_witness, ..Reach::all(GENERATED_MAX) }, 70_000, marks);
}

/// Explores a model of quorum commit completely, apart from the actions that `may` excludes.
fn check_quorum(
    bounds: Bounds,
    may: fn(&Action) -> bool,
    distinct_min: usize,
    marks: &'static [&'static str],
) {
    check(bounds, Reach { may, ..Reach::all(GENERATED_MAX) }, distinct_min, marks);
}

/// Q2, Q4.
#[test]
fn no_commit_is_lost_at_any_step_of_a_change_of_the_synchronous_standbys() {
    let marks = &[
        "a primary went on alone",
        "a standby became synchronous again",
        "a new primary acknowledged a commit",
    ];
    check_quorum(degraded(), without_renewals, 15_000, marks);
    check_quorum(Bounds { sync_faults: 1, ..degraded() }, essentials, 9_000, marks);
}

/// Q3.
#[test]
fn no_commit_is_lost_whichever_standby_has_confirmed_it() {
    check_quorum(three(), without_renewals, 9_000, &["a new primary acknowledged a commit"]);
}

/// Q9.
#[test]
fn no_commit_is_lost_that_only_a_witness_has_confirmed() {
    let marks = &["a candidate fetched WAL from a witness", "a new primary acknowledged a commit"];
    check_quorum(stored(), without_renewals, 5_000, marks);
}

/// Q2, Q8.
#[test]
fn no_commit_disappears_that_a_failed_promotion_has_shown() {
    let marks = &["a commit was read that was never acknowledged", "the outcome of a promotion was unknown"];
    check_quorum(unconfirmed(), without_renewals, 15_000, marks);
}

/// Actions of each sequence that is explored.
const KILLED_DEPTH: usize = 7;
const LOG_LOST_DEPTH: usize = 8;

// ---- what is taken for one state ---------------------------------------------------------------

/// Takes pairs of states that differ but are taken for one, and compares what may become of each: the
/// successors must be taken for one again. Returns the number of pairs, or the first that differs.
fn merged_again(bounds: Bounds, left_out: Option<&'static str>, states: usize) -> Result<usize, String> {
    let model = ClusterModel::with(bounds, left_out, || {});
    let futures = |s: &State| {
        let mut actions = Vec::new();
        model.actions(s, &mut actions);
        let after = actions.into_iter().filter_map(|a| model.next(s, &a).map(|next| (next, a)));
        after.collect::<Vec<(State, Action)>>()
    };
    // What stays as it is has nothing to compare.
    let shapes = |s: &State| {
        let others = futures(s).into_iter().filter(|(next, _)| next.shape() != s.shape());
        others.map(|(next, action)| (next.shape(), format!("{action:?}"))).collect::<BTreeMap<u64, String>>()
    };
    let first = model.first();
    let mut seen = HashMap::from([(first.shape(), first.clone())]);
    let mut waiting = VecDeque::from([first]);
    let mut pairs = 0;
    while let Some(state) = waiting.pop_front() {
        if seen.len() > states {
            break;
        }
        assert!(state.roles_agree(), "the roles hold different views: {state:?}");
        for (next, _) in futures(&state) {
            match seen.get(&next.shape()) {
                None => {
                    seen.insert(next.shape(), next.clone());
                    waiting.push_back(next);
                }
                Some(other) if other.identity() != next.identity() => {
                    pairs += 1;
                    let (one, two) = (shapes(other), shapes(&next));
                    let only = |a: &BTreeMap<u64, String>, b: &BTreeMap<u64, String>| {
                        let of_a = a.iter().filter(|(shape, _)| !b.contains_key(shape));
                        of_a.map(|(_, action)| action.clone()).collect::<Vec<String>>()
                    };
                    if one.keys().ne(two.keys()) {
                        let (one, two) = (only(&one, &two), only(&two, &one));
                        return Err(format!("{other:?}\nand\n{next:?}\ndiffer after {one:?} and {two:?}"));
                    }
                }
                Some(_) => {}
            }
        }
    }
    Ok(pairs)
}

/// The models in which states are compared, small ones of each kind.
fn compared() -> [Bounds; 9] {
    [
        failover(),
        Bounds { mortal: 0b1000, ticks: 1, leaps: true, ..gone() },
        leases(),
        voters(),
        Bounds { promotion_faults: 1, crashes: 0, candidates: 0b0010, beating: 0b0010, ..killed() },
        switchover(),
        pause(),
        degraded(),
        stored(),
    ]
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn states_that_are_taken_for_one_have_one_future() {
    for bounds in compared() {
        let name = bounds.name;
        let pairs = merged_again(bounds, None, 4_000).unwrap_or_else(|e| panic!("{name}: {e}"));
        println!("{name}: {pairs} pairs");
        assert!(pairs >= 200, "{name}: {pairs} pairs show little");
    }
}

/// Each of these is left out of what tells states apart, and the comparison notices.
#[test]
fn what_is_left_out_of_a_state_is_noticed() {
    let [failover, gone, leases, ..] = compared();
    let parts = [
        ("phase_ends", &failover),
        ("silent_until", &leases),
        ("promise_until", &gone),
        ("verdict", &leases),
        ("freeze_answers", &failover),
    ];
    for (part, bounds) in parts {
        let found = merged_again(bounds.clone(), Some(part), 12_000);
        assert!(found.is_err(), "left out without being noticed: {part}");
    }
}

mod planted {
    use super::*;
    use model_support::planted::{Case, cases};
    use pgfo_core::{Plant, Planting};
    use pgfo_model::INVARIANTS;

    /// The switch belongs to the thread: each step sets it in whatever thread the checker takes, and the whole
    /// exploration has threads of its own.
    fn explored(plant: Option<Plant>, bounds: Bounds, depth: usize, may: fn(&Action) -> bool) -> Exploration {
        std::thread::spawn(move || {
            let model = ClusterModel::with(bounds, None, move || std::mem::forget(Planting::of(plant)));
            explore(model, &[], Reach { depth, generated_max: 200_000, threads: 1, may, deep: false })
        })
        .join()
        .unwrap()
    }

    /// Each bug is caught by its invariant alone. Without the bug, every invariant holds in the same model, for as
    /// many actions.
    fn caught(by: &[&str]) {
        for Case { plant, by, bounds, may } in cases().into_iter().filter(|c| by.contains(&c.by)) {
            println!("{} ({})", plant.name(), plant.rule());
            let found = explored(Some(plant), Bounds { judged: vec![by], ..bounds.clone() }, 40, may);
            found.print();
            let Some((id, _, way)) = found.broken else { panic!("{} is not caught", plant.name()) };
            assert_eq!(id, by, "{}", plant.name());
            let sound = explored(None, bounds, way.len(), may);
            sound.print();
            assert!(sound.broken.is_none() && sound.complete, "without {}: {:?}", plant.name(), sound.broken);
        }
    }

    #[test]
    fn each_invariant_has_a_bug_that_breaks_it() {
        let broken = |id: &str| cases().iter().any(|c| c.by == id);
        let never: Vec<&str> = INVARIANTS.iter().map(|i| i.0).filter(|id| !broken(id)).collect();
        assert!(never.is_empty(), "no bug breaks {never:?}");
    }

    #[test]
    fn bugs_that_bring_two_primaries_are_caught() {
        caught(&["S1", "S2"]);
    }

    #[test]
    fn bugs_of_votes_are_caught() {
        caught(&["S3", "S4", "S5", "S6", "S7", "S8"]);
    }

    #[test]
    fn bugs_of_leases_are_caught() {
        caught(&["L1", "L3", "L8", "L14", "H1"]);
    }

    #[test]
    fn a_rejoin_of_who_leads_is_caught() {
        caught(&["R1"]);
    }

    #[test]
    fn bugs_of_quorum_commit_are_caught() {
        caught(&["Q3", "Q8"]);
    }

    #[test]
    fn bugs_of_elections_are_caught() {
        caught(&["E1", "E2", "E11"]);
    }
}
