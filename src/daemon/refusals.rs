//! Words the refusals of `pgfo_operator::check`. Each has a stable code, the reason, and a way out.

use pgfo_config::{Config, members_file};
use pgfo_core::{LossRisk, MemberView, Quorum};
use pgfo_events::{MemberId, NoAdoption, Unelectable};
use pgfo_operator::{Gap, NoChange, NoRejoin, Refusal, Unprovable};
use pgfo_story::{listed, no_adoption, no_switchover, sync_state, unelectable};
use pgfo_system::control::ControlError;
use pgfo_system::runbook::Heading;

pub(crate) const MAY_LOSE_COMMITS: &str = "may-lose-commits";
const PRIMARY_IS_GONE: &str = "if that is not possible, make sure that no PostgreSQL process remains there and that none will start, then add --paused-primary-is-gone";

pub(crate) fn refusal(view: &MemberView, config: &Config, why: Refusal) -> ControlError {
    let name = |member| view.settings.name(member);
    let me = name(view.me());
    let (code, why, remedy) = match why {
        Refusal::OtherData(member) => (
            "data-changed",
            format!(
                "the data of {} has a different system identifier or history than the cluster, as happens after pg_upgrade or a restore",
                name(member)
            ),
            format!(
                "to make it the cluster's data, run `pgfo adopt {0} --replace-history` on {0}; to keep the cluster's history, stop PostgreSQL \
                 there and let another member take over; see {1}",
                name(member),
                Heading::OtherHistory
            ),
        ),
        Refusal::PrimaryLives { primary, named } => (
            "primary-lives",
            format!(
                "{} is the primary of term {} and is reachable, so the members will not vote for another primary",
                name(primary),
                view.announced_term()
            ),
            format!("for a planned change of primary, run `pgfo switchover --to {}`", name(named)),
        ),
        Refusal::PlannedPause => ("paused", "the cluster is paused".to_owned(), "end the pause with `pgfo resume`".to_owned()),
        Refusal::PausedByStop(primary) => (
            "paused",
            format!("the cluster is paused while the daemon of its primary {} is stopped", name(primary)),
            format!("start the daemon of {}; {PRIMARY_IS_GONE}", name(primary)),
        ),
        Refusal::UnidentifiedPrimary(primary) => (
            "unidentified",
            format!("the primary {} was last heard as unidentified, so it may still accept writes", name(primary)),
            format!("repair {}; {PRIMARY_IS_GONE}", name(primary)),
        ),
        Refusal::PausedPrimaryUnreachable(primary) => (
            "paused",
            format!("the cluster is paused, and the daemon of its primary {} is unreachable", name(primary)),
            format!("start the daemon of {}; {PRIMARY_IS_GONE}", name(primary)),
        ),
        Refusal::ResumeUnconfirmed(primary) => (
            "primary-not-heard",
            format!("the daemon of {} is unreachable, and its PostgreSQL may still accept writes", name(primary)),
            format!("start the daemon of {}; {PRIMARY_IS_GONE}", name(primary)),
        ),
        Refusal::VotersMissing => (
            "voters-missing",
            "too few voters are running to grant the primary's lease".to_owned(),
            "start the daemons of the other members; the pause then ends by itself".to_owned(),
        ),
        Refusal::MayRemember(member) => (
            "not-all-heard",
            format!("{} is unreachable, and may have a record of a primary that the other event logs have lost", name(member)),
            format!(
                "start the daemon of {}, which does not need PostgreSQL for this; if its host is lost permanently, start a daemon under that \
                 name on another host, with an empty event log. The first primary can be adopted only when all members are reachable and \
                 none has a record of an earlier primary",
                name(member)
            ),
        ),
        Refusal::HistoryExists => (
            "history-exists",
            "this member's event log has no record of a primary, but another member's log has one".to_owned(),
            format!(
                "wait until the primary has registered this member's new event log (`pgfo status`), or adopt a member that has that record; see {}",
                Heading::LogsLost
            ),
        ),
        Refusal::MembersDiffer(other) => (
            "members-differ",
            format!("{me} and {} have different member lists, and no event log shows which one is correct", name(other)),
            format!(
                "copy {} from the member with the complete list to the other member, owned by postgres; if the member with the complete list \
                 has no such file, remove it on the other member; then restart pgfo there and repeat the command",
                members_file(&config.log.directory).display()
            ),
        ),
        Refusal::PostgresUnknown(member) => (
            "postgres-unknown",
            format!("it is not known yet whether PostgreSQL on {} accepts writes", name(member)),
            format!("wait until `pgfo status` shows the state of {}, or stop PostgreSQL there", name(member)),
        ),
        Refusal::Unidentified(member) => (
            "postgres-not-shown",
            format!("{} cannot verify that the PostgreSQL it connects to runs in `data_directory`", name(member)),
            format!("run `pgfo status` on {} for the cause and the remedy", name(member)),
        ),
        Refusal::Behind { named, best, gap } => return behind(name(named), name(best), gap),
        Refusal::SystemsDiffer { named, other } => (
            MAY_LOSE_COMMITS,
            format!(
                "{} and {} have different system identifiers, so one of them has the data of another cluster",
                name(named),
                name(other)
            ),
            format!("check their databases, and add --accept-data-loss if {} has the right ones", name(named)),
        ),
        Refusal::Unprovable(member) => (
            MAY_LOSE_COMMITS,
            format!("{} may lack acknowledged commits", name(member)),
            "add --accept-data-loss to give up those commits".to_owned(),
        ),
        Refusal::NotLocal(member) => (
            "not-local",
            format!("only the daemon of {} can examine the data that is to be adopted", name(member)),
            format!("run the command on {}", name(member)),
        ),
        Refusal::Forced(why) => return of_forced(view, why),
        Refusal::MayLoseCommits(risk) => (
            MAY_LOSE_COMMITS,
            format!("{me} may lack acknowledged commits: {}", loss_risk(view, risk)),
            "bring the other members back, so that an election can decide; or add --accept-data-loss to give up those commits".to_owned(),
        ),
        Refusal::DataDiffers(member) => (
            "data-differs",
            format!("a comparison has found a difference in the data of {}", name(member)),
            format!(
                "adopt another member, and then run `pgfo verify {0}`; or add --accept-data-difference to \
                 promote {0} as it is",
                name(member)
            ),
        ),
        Refusal::PrimaryDiffers { primary, member } => (
            "primary-differs",
            primary_differs(name(primary), name(member)),
            format!("run `pgfo rejoin {} --rebuild`, which keeps the old data", name(member)),
        ),
        Refusal::NoRejoin(member, why) => return no_rejoin(name(member), why),
        Refusal::NoPrimaryToSwitch => (
            "no-primary",
            "cannot switch over, because there is no primary".to_owned(),
            "`pgfo status` shows why; electing a new primary does not require a switchover".to_owned(),
        ),
        Refusal::NoSwitchover(why) => {
            ("no-switchover", no_switchover(&view.settings, &why), "see `pgfo switchover --dry-run`".to_owned())
        }
        Refusal::NoChange(why) => return no_change(why, name),
        Refusal::NoSurvivor => ("no-standby", "no standby is running".to_owned(), "start PostgreSQL on a member of the active location".to_owned()),
    };
    ControlError::new(code, why, remedy)
}

/// R8: says why a member's data is not rewound.
pub(crate) fn primary_differs(primary: &str, member: &str) -> String {
    format!(
        "a comparison has found a difference in the data of the primary {primary}, so a rewind of {member} could destroy the only good copy"
    )
}

fn behind(name: &str, best: &str, gap: Gap) -> ControlError {
    let why = match gap {
        Gap::Timeline(own, other) => format!("it is on timeline {own}, and {best} is on timeline {other}"),
        Gap::Wal(own, other) => format!("its WAL ends at {own}, and {best} has reached {other}"),
    };
    ControlError::new(
        MAY_LOSE_COMMITS,
        format!("{name} may lack commits: {why}"),
        format!(
            "adopt {best} as `pgfo status` advises, or give up those commits with `pgfo adopt {name} --accept-data-loss`"
        ),
    )
}

fn no_rejoin(name: &str, why: NoRejoin) -> ControlError {
    let (why, remedy) = match why {
        NoRejoin::Removed => {
            (format!("{name} was removed from the cluster"), "add it again with `pgfo member add`")
        }
        NoRejoin::Witness => (format!("{name} is a witness: it has no PostgreSQL"), "specify another member"),
        NoRejoin::NoPrimary => ("there is no primary to follow".to_owned(), "`pgfo status` shows why"),
        NoRejoin::IsPrimary => (format!("{name} is the primary"), "specify another member"),
        NoRejoin::Unreachable => (format!("the daemon of {name} is unreachable"), "start that daemon"),
    };
    ControlError::new("no-rejoin", why, remedy)
}

/// `name` also has to know a member that the change would add.
pub(crate) fn no_change<'a>(why: NoChange, name: impl Fn(MemberId) -> &'a str) -> ControlError {
    let (code, why, remedy) = match why {
        NoChange::NoPrimary => (
            "no-primary",
            "a membership change requires a reachable primary, and there is none".to_owned(),
            "see `pgfo status`",
        ),
        NoChange::IsPrimary(member) => {
            ("is-primary", format!("{} is the primary", name(member)), "run `pgfo switchover` first")
        }
        NoChange::Paused => {
            ("paused", "the cluster is paused".to_owned(), "end the pause with `pgfo resume`")
        }
        NoChange::NoQuorum { voters, reachable } => (
            "no-quorum",
            format!(
                "of the {voters} members that would vote, only {reachable} are reachable, and an election requires {}",
                Quorum { voters }.needed()
            ),
            "start the daemons of the unreachable members, or remove their votes first",
        ),
        NoChange::NotJoined(member) => (
            "not-joined",
            format!("{} would have a vote, but has not joined yet", name(member)),
            "start pgfo there first; the member joins within seconds",
        ),
    };
    ControlError::new(code, why, remedy)
}

/// Returns where the acknowledged commits are.
fn known_commits(view: &MemberView) -> String {
    view.binding_sync_state().map(|state| sync_state(&view.settings, state)).unwrap_or_default()
}

/// Describes why a forced adoption of this member may lose an acknowledged commit.
pub(crate) fn loss_risk(view: &MemberView, risk: LossRisk) -> String {
    let me = view.settings.name(view.me());
    match risk {
        LossRisk::OtherData => {
            "its data was restored, upgraded or replaced, so pgfo cannot compare it with the cluster's"
                .to_owned()
        }
        LossRisk::NoState => "its event log does not say where the acknowledged commits are".to_owned(),
        LossRisk::GoneBack => "its data or event log was replaced, or another member has more WAL".to_owned(),
        LossRisk::NotPrimary => {
            format!(
                "{}, as far as {me} knows, and this adoption does not compare the members' WAL",
                known_commits(view)
            )
        }
        LossRisk::OthersMayHaveElected => {
            format!("the other members may have elected another primary after their last contact with {me}")
        }
    }
}

/// Refuses the adoption of this member without `--accept-data-loss`.
pub(crate) fn unprovable(view: &MemberView, why: &Unprovable) -> ControlError {
    let (me, known) = (view.settings.name(view.me()), known_commits(view));
    let bring_back = |members: &[MemberId]| {
        // A witness that is reachable is running already, and has no PostgreSQL to start.
        let can_return =
            |m: &&MemberId| **m != view.me() && !(view.settings.is_witness(**m) && view.reaches(**m));
        let others: Vec<&str> = members.iter().filter(can_return).map(|m| view.settings.name(*m)).collect();
        match others.as_slice() {
            [] => "start pgfo and PostgreSQL on the other members, or adopt the one with the most WAL"
                .to_owned(),
            [one] => format!("bring back {one} with its data, which the failover needs"),
            several => format!("bring back {} with their data; one of them may suffice", listed(several)),
        }
    };
    let another = |needed| format!("adopt another member, or {}", bring_back(needed));
    let command = format!("`pgfo adopt {me} --accept-data-loss`");
    let refuse = |why: String, remedy| {
        ControlError::new(MAY_LOSE_COMMITS, format!("{me} may lack acknowledged commits: {why}"), remedy)
    };
    let (why, remedy) = match why {
        Unprovable::OwnLogLost | Unprovable::MostLogsLost => {
            let lost =
                if *why == Unprovable::OwnLogLost { "its event log was" } else { "most event logs were" };
            return refuse(
                format!("{lost} lost or restored, so no election can prove it complete"),
                format!("run {command}, which first fetches the WAL that the other members have"),
            );
        }
        Unprovable::Unreachable(needed) => (known, bring_back(needed)),
        Unprovable::Paused { primary } => (
            format!("{known}, and no election compares the members' WAL during a pause"),
            format!("{}, and run `pgfo resume`", bring_back(&[*primary])),
        ),
        Unprovable::PromotedWithoutElection(needed) => {
            ("it was promoted without an election".to_owned(), another(needed))
        }
        Unprovable::Diverged(needed) => (unelectable(&Unelectable::Diverged), another(needed)),
        Unprovable::LacksFloor => {
            ("it lacks WAL that the last primary had at its promotion".to_owned(), bring_back(&[]))
        }
        Unprovable::Unfetched(needed) => {
            (format!("{known}, and its elections could not compare or fetch that WAL"), bring_back(needed))
        }
    };
    refuse(why, format!("{remedy}; or give up those commits with {command}"))
}

pub(crate) fn of_forced(view: &MemberView, why: NoAdoption) -> ControlError {
    let me = view.settings.name(view.me());
    let (code, remedy) = match why {
        NoAdoption::NoPostgres => ("no-postgres", "run the command on a member with PostgreSQL".to_owned()),
        NoAdoption::DaemonImpaired => ("daemon-impaired", "`pgfo status` shows what to repair".to_owned()),
        NoAdoption::Unidentified => ("postgres-not-shown", "`pgfo status` shows what to change".to_owned()),
        NoAdoption::PrimaryLives { member } => {
            let primary = view.settings.name(member);
            ("primary-lives", format!("to discard its data, stop PostgreSQL on {primary} first"))
        }
        NoAdoption::QuorumReachable => (
            "quorum-reachable",
            format!(
                "use `pgfo adopt {me}` without --others-are-gone, and `pgfo member remove` for a lost host"
            ),
        ),
        NoAdoption::NoQuorum | NoAdoption::LogsUnregistered { .. } => (
            "no-quorum",
            "start pgfo on the other members, or add --others-are-gone if they are lost permanently"
                .to_owned(),
        ),
        NoAdoption::Duplicate => ("duplicate", "run the command on the original host".to_owned()),
        NoAdoption::MayLoseCommits => {
            (MAY_LOSE_COMMITS, "add --accept-data-loss to give up those commits".to_owned())
        }
        NoAdoption::TooEarly => ("too-early", "wait a few seconds".to_owned()),
        NoAdoption::PostgresNotReady => (
            "postgres-not-ready",
            "start it; if a restore is paused at its recovery target, run SELECT pg_wal_replay_resume()"
                .to_owned(),
        ),
        NoAdoption::DataChanged => ("data-changed", "add --replace-history to adopt that data".to_owned()),
    };
    ControlError::new(code, no_adoption(&view.settings, why), remedy)
}
