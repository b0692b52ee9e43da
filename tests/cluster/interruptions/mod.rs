//! The matrix of interruptions: each step of a rejoin, of a promotion with a WAL fetch and of a switchover meets a stall, a killed
//! process and a power cut. The cluster must then heal, keep every acknowledged commit, and have the same contents everywhere.
//!
//! The steps are the variants of the product's own enumerations. A new variant does not compile until it is listed here.

mod cell;
mod operations;
mod sources;

use cell::{Fault, Row, Work};
use operations::Operation;
use pgfo_core::Effect;
use pgfo_events::rejoin::Step;

/// Makes a module of three tests for each row. A row has the operation, the member that performs the step, the work that is
/// interrupted, and the seconds of a stall.
macro_rules! matrix {
    ($steps:ident { $($step:ident { $($name:ident: $operation:ident, $member:ident, $work:expr, $stall:expr;)+ })+ }
     $(except $($other:ident)|+)?) => {
        const _: fn($steps) = |step| match step {
            $($steps::$step { .. } => {})+
            $($($steps::$other { .. } => {})+)?
        };
        $($(mod $name {
            use super::*;

            pub(super) const ROW: Row = Row {
                operation: Operation::$operation,
                step: concat!(stringify!($steps), "::", stringify!($step)),
                member: stringify!($member),
                work: $work,
                stall_secs: $stall,
            };
            matrix!(stall: Stall, kill: Kill, power_cut: PowerCut);
        })+)+
    };
    ($($name:ident: $fault:ident),+) => {
        $(#[test]
        #[ignore = "takes long: run `make test-long`"]
        fn $name() {
            ROW.play(Fault::$fault);
        })+
    };
}

/// Outlasts a rejoin's timeouts for a query, a stop and a start. Only its limit of ten minutes without progress is longer.
const REJOIN: u64 = 65;
/// Outlasts the lease, and the timeouts in [`operations::TIMING`].
const FAILOVER: u64 = 20;
/// Outlasts the timeouts of a switchover's checkpoint and shutdown.
const SHUTDOWN: u64 = 45;

matrix! {
    Step {
        Stop {
            rewind_stop: Rewind, node2, Work::Writes(0), REJOIN;
            rewind_replay: RewindOfRows, node2, Work::Replay, REJOIN;
            rebuild_stop: Rebuild, node2, Work::Writes(0), REJOIN;
        }
        Settle { rewind_settle: RewindAfterCrash, node2, Work::Writes(50), REJOIN; }
        Save { rewind_save: Rewind, node2, Work::Writes(1), REJOIN; }
        ReportLoss { rewind_report_loss: Rewind, node2, Work::Writes(0), REJOIN; }
        Rewind { rewind_copy: Rewind, node2, Work::Writes(200), REJOIN; }
        BaseBackup { rebuild_copy: Rebuild, node2, Work::Writes(100), REJOIN; }
        PutBack {
            rewind_put_back: Rewind, node2, Work::Writes(3), REJOIN;
            rebuild_put_back: Rebuild, node2, Work::Writes(3), REJOIN;
        }
        Start { rewind_start: Rewind, node2, Work::Writes(50), REJOIN; }
    }
    // Only some rewinds need this step. It changes nothing on the member, and precedes another rewind.
    except Checkpoint
}

matrix! {
    Effect {
        Freeze {
            promotion_freeze: Promotion, node2, Work::Writes(0), FAILOVER;
            switchover_freeze: Switchover, node2, Work::Writes(0), FAILOVER;
        }
        WalStore { promotion_stop_store: Promotion, witness1, Work::Own, FAILOVER; }
        CatchUp { promotion_fetch: Promotion, node2, Work::Writes(2), FAILOVER; }
        Salvage { promotion_salvage: Salvage, node2, Work::Writes(2), FAILOVER; }
        ArmGuard { promotion_arm_guard: Promotion, node2, Work::Own, FAILOVER; }
        Replay { promotion_replay: Backlog, node2, Work::Writes(10), FAILOVER; }
        Synchronize { promotion_synchronize: Promotion, node2, Work::Own, FAILOVER; }
        Promote {
            promotion_promote: Promotion, node2, Work::Writes(10), FAILOVER;
            switchover_promote: Switchover, node2, Work::Writes(10), FAILOVER;
        }
        WatchPrimary { promotion_announce: Promotion, node2, Work::Own, FAILOVER; }
        PrepareSwitchover { switchover_prepare: Switchover, node1, Work::Writes(10), SHUTDOWN; }
        SwitchOver { switchover_shut_down: Switchover, node1, Work::Writes(3), SHUTDOWN; }
        Fence { switchover_fence: Switchover, node1, Work::Own, FAILOVER; }
        ReleaseGuard { switchover_release: Switchover, node1, Work::Own, FAILOVER; }
        Start { switchover_start: Switchover, node1, Work::Writes(0), FAILOVER; }
        Follow { switchover_follow: Switchover, node1, Work::Writes(0), FAILOVER; }
        AnswerRejoin { rewind_verdict: Rewind, node2, Work::Own, REJOIN; }
    }
    // Messages and probes change nothing on a member, and `Step` covers the run of a rejoin. The rest belongs to other operations.
    except Send | Massage | Rejoin | RunRejoinJob | KeepSuspended | Resume | StandDownGuard | Restart | Stop | StayRunning
        | RestartWithNewLog | ChangeMembers | Repoint
}

#[test]
fn a_short_stall_of_the_replay_in_a_rejoin_leaves_the_right_contents() {
    Row { stall_secs: 14, ..rewind_replay::ROW }.play(Fault::Stall);
}

#[test]
fn a_rewind_continues_after_a_power_cut() {
    rewind_copy::ROW.play(Fault::PowerCut);
}

#[test]
fn a_rejoin_that_is_killed_during_its_crash_recovery_is_repeated() {
    rewind_settle::ROW.play(Fault::Kill);
}

#[test]
fn a_wal_fetch_continues_after_a_power_cut() {
    promotion_fetch::ROW.play(Fault::PowerCut);
}

#[test]
fn a_switchover_survives_a_killed_daemon() {
    switchover_shut_down::ROW.play(Fault::Kill);
}
