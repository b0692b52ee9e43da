//! The core revision, and the table of the rules that this release changes. A build has the rules of its own revision and of the last
//! release, so the code keeps that release's behavior and asks whether a [`Change`] applies. Older state arrives in a checkpoint, and
//! `inherit.rs` folds the records after it.
//!
//! The revision rises once per release, with the first changed rule. The next release raises the baseline, and deletes every row.

use core::fmt;

/// The revision of the decision code in this build.
pub const CORE_REVISION: u32 = 20;
/// The revision of the last release, which is the oldest one whose rules this build has.
pub const BASELINE_REVISION: u32 = 19;

/// The core revision whose rules apply to a record. It has no order, so that code has to name the [`Change`] that it depends on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Revision(u32);

impl Revision {
    /// The revision of this build, in which every change applies.
    pub const CURRENT: Self = Self(CORE_REVISION);

    /// Returns the revision that a record or a checkpoint names.
    pub const fn new(stored: u32) -> Self {
        Self(stored)
    }

    /// Returns the number to store in a record or a checkpoint. Rules use [`Self::applies`] instead.
    pub const fn to_stored(self) -> u32 {
        self.0
    }

    /// Returns whether this build has the rules of this revision, and can derive its decisions again.
    pub const fn has_rules(self) -> bool {
        BASELINE_REVISION <= self.0 && self.0 <= CORE_REVISION
    }

    /// Only code that reads the records of a release before the baseline may ask this, and it must state its reason.
    pub const fn predates(self, revision: u32) -> bool {
        self.0 < revision
    }

    /// Returns whether a change is part of this revision's rules.
    pub const fn applies(self, change: Change) -> bool {
        self.0 >= change.first_revision()
    }
}

/// A revision is printed as the plain number that the log stores.
impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// Defines [`Change`] from rows of the form `Name = first revision`.
macro_rules! changes {
    ($($(#[$doc:meta])+ $name:ident = $first:literal,)*) => {
        /// A change of the rules. Each variant states the behavior from its first revision on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Change {
            $($(#[$doc])+ $name,)*
        }

        impl Change {
            const fn first_revision(self) -> u32 {
                match self {
                    $(Self::$name => $first,)*
                }
            }
        }

        const _: () = {
            $(assert!(
                Revision::CURRENT.applies(Change::$name),
                concat!(stringify!($name), " is later than CORE_REVISION"),
            );)*
        };
    };
}

changes! {
    /// I2: the members remember that their primary is unidentified when its heartbeats stop.
    UnidentifiedPrimaryIsRemembered = 20,
    /// O6: the operator's confirmation or acceptance of a loss does not apply to a later primary.
    ConfirmationEndsWithTerm = 20,
    /// Q3: a former primary reports no position while it hears of a copy that is ahead of it.
    FormerPrimaryHeedsCopies = 20,
    /// E16: a member with its own promotions reports their fork to the candidates after a later primary.
    ForkBoundsConfirmedCommits = 20,
    /// V8: a member whose promotion forked too early reports how far it has the announced history.
    ShortForkIsReported = 20,
    /// O5: the commits of repeated promotions after the last takeover are not those of the other location.
    RepeatedPromotionsFollowTakeover = 20,
    /// G7: a candidate fetches the WAL of a passive primary whose log is new.
    PassivePrimaryWithNewLogIsSource = 20,
    /// G4: an unannounced winner does not wait for the successor of a switchover.
    WinnerGivesNoHeadStart = 20,
    /// E7: a primary that failed to serve sends a heartbeat when its instance answers during a freeze.
    FailedWinnerOffersTimelineInTime = 20,
    /// M7: heartbeats carry no position from a period of isolation, which therefore continues after a crash.
    IsolationOutlastsCrash = 20,
    /// M5: a member forgets the plan of a pause that it does not hold when the primary's heartbeat reports its end.
    UnheldPlanEndsWithHeartbeat = 20,
    /// E3: a member that reports another timeline with the ID of the newest one is not a source of the newest.
    TwinOfNewestTimelineIsNoSource = 20,
    /// E12: the shortest loss of the quorum counts as an outage while the restarting former primary has more WAL.
    OutageDuringRestartCounts = 20,
    /// H4: a timer that fires early ends no pre-vote.
    PreVoteOutlastsEarlyTimer = 20,
    /// E12, E3, R6: a replaced primary starts, follows and rejoins without the waits that protect other cases.
    ReplacedPrimaryReturnsAtOnce = 20,
    /// R4: a member remembers how far its WAL had got while an elected primary wrote it.
    ElectedPositionIsRemembered = 20,
    /// R4: a pause explains commits only once the running daemon has had a lease.
    OnlyWatchedPauseElects = 20,
}
