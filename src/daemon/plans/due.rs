//! Determines what is due on the primary: the end of a maintenance, the return to the preferred primary, and the next job.

use pgfo_api::plans::time;
use pgfo_config::{Job, JobAction, JobState, Plans, Window};
use std::collections::BTreeMap;

/// How late a scheduled job may begin, for example after a failover or another job.
pub(super) const START_WITHIN_S: i64 = 300;
/// How long the return after a maintenance waits for its member.
pub(super) const RETURN_WITHIN_S: i64 = 3600;
/// A member is back once it has been sound for this long. The findings of the others about it are gone by then.
const BACK_AFTER_S: i64 = 10;
/// These limits keep a preferred primary that fails again and again from interrupting the clients.
const RETURNS_PER_DAY_MAX: usize = 3;
const RETURN_RETRY_S: i64 = 3600;

/// What the primary knows about a member.
#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    pub(super) is_reachable: bool,
    /// For how long it has taken part without a fault.
    pub(super) sound_for_s: Option<i64>,
    pub(super) boot: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Situation {
    pub(super) now: i64,
    pub(super) primary: String,
    pub(super) term: u64,
    pub(super) members: BTreeMap<String, Standing>,
    /// The preferred primary, if pgfo is to return to it.
    pub(super) preferred: Option<(String, Window)>,
    pub(super) return_after_s: i64,
    /// Whether a pause or a long operation holds back a return.
    pub(super) is_busy: bool,
}

impl Situation {
    /// Updates the plans. Returns the job that the primary has to run now, which is then marked as running.
    pub(super) fn advance(&self, plans: &mut Plans) -> Option<(u32, JobAction)> {
        let before = plans.clone();
        for (name, maintenance) in before.maintenance() {
            let is_back = |member: &Standing| {
                let has_rebooted = member
                    .boot
                    .as_ref()
                    .zip(maintenance.boot.as_ref())
                    .is_some_and(|(now, then)| now != then);
                member.sound_for_s >= Some(BACK_AFTER_S) && (maintenance.was_down || has_rebooted)
            };
            if self.now >= maintenance.until || self.members.get(name).is_none_or(is_back) {
                plans.set_maintenance(name, None);
            }
        }
        for (id, job) in before.jobs() {
            if let Some(state) = self.end_of(job) {
                plans.set_state(id, state);
            }
        }
        if let Some(job) = self.return_to_preferred(plans) {
            plans.set_job(plans.next_id(), job);
        }
        if plans.jobs().any(|(_, job)| matches!(job.state, JobState::Running { .. })) {
            return None;
        }
        let (id, job) =
            plans.jobs().filter(|(_, job)| self.is_due(job, plans)).min_by_key(|(_, job)| job.latest)?;
        let action = job.action.clone();
        match self.needless(&action) {
            Some(result) => plans.set_state(id, JobState::Done { result }),
            None => {
                plans.set_state(id, JobState::Running { on: self.primary.clone() });
                return Some((id, action));
            }
        }
        None
    }

    fn end_of(&self, job: &Job) -> Option<JobState> {
        let why = match (&job.state, &job.action) {
            (JobState::Running { on }, _) if !self.members.get(on).is_some_and(|it| it.is_reachable) => {
                format!("{on} became unreachable while it ran the job, so the result is unknown")
            }
            (JobState::Waiting, _) if self.now <= job.latest => return None,
            (JobState::Waiting, JobAction::Return { to }) => {
                format!(
                    "by {}, {to} had not been sound for long enough, or other work was in progress",
                    time(job.latest)
                )
            }
            (JobState::Waiting, _) => {
                format!(
                    "it could not begin by {}, because there was no primary or another job was running",
                    time(job.latest)
                )
            }
            _ => return None,
        };
        Some(JobState::Skipped { why, at: self.now })
    }

    fn may_return(&self, to: &str, plans: &Plans) -> bool {
        let is_sound = self.members.get(to).is_some_and(|it| it.sound_for_s >= Some(self.return_after_s));
        !self.is_busy && plans.maintenance().next().is_none() && (is_sound || to == self.primary)
    }

    fn is_due(&self, job: &Job, plans: &Plans) -> bool {
        let is_ready = match &job.action {
            JobAction::Return { to } => self.may_return(to, plans),
            _ => true,
        };
        job.state == JobState::Waiting && job.at <= self.now && is_ready
    }

    /// After a failover, a switchover away from the former primary could return to the host that it was meant to leave.
    fn needless(&self, action: &JobAction) -> Option<String> {
        match action {
            JobAction::Switchover { to: Some(to), .. } | JobAction::Return { to } => {
                (*to == self.primary).then(|| format!("{to} was already the primary"))
            }
            JobAction::Switchover { from, .. } => {
                (*from != self.primary).then(|| format!("{from} was not the primary"))
            }
            JobAction::Restart { .. } | JobAction::Maintenance { .. } => None,
        }
    }

    fn return_to_preferred(&self, plans: &Plans) -> Option<Job> {
        let (to, window) = self.preferred.as_ref()?;
        let returns =
            || plans.jobs().map(|(_, job)| job).filter(|job| matches!(job.action, JobAction::Return { .. }));
        let holds_back = |job: &Job| match job.state {
            JobState::Waiting | JobState::Running { .. } => true,
            JobState::Skipped { .. } | JobState::Cancelled => self.now - job.at < RETURN_RETRY_S,
            JobState::Done { .. } => false,
        };
        // An operator's job may have moved the primary on purpose, or is about to.
        let is_near = |job: &Job| job.is_open() && job.at - self.now < RETURN_RETRY_S;
        let is_due = *to != self.primary
            && plans.displaced_job().is_none()
            && window.is_open(self.now)
            && self.may_return(to, plans)
            && !returns().any(holds_back)
            && !plans.jobs().any(|(_, job)| is_near(job))
            && returns().filter(|job| self.now - job.at < 24 * 3600).count() < RETURNS_PER_DAY_MAX;
        let action = JobAction::Return { to: to.clone() };
        is_due.then(|| Job {
            term: self.term,
            state: JobState::Waiting,
            action,
            at: self.now,
            latest: self.now + START_WITHIN_S,
            by: "pgfo".to_owned(),
        })
    }
}

/// Returns the arguments of the command that performs an action.
pub(super) fn arguments(action: &JobAction) -> Vec<String> {
    let flag = |is_set: &bool, name: &str| is_set.then(|| name.to_owned());
    let (command, options, subject): (&[&str], Vec<Option<String>>, _) = match action {
        JobAction::Switchover { to, discards_unlogged, .. } => (
            &["switchover"],
            vec![to.as_ref().map(|to| format!("--to={to}")), flag(discards_unlogged, "--discard-unlogged")],
            None,
        ),
        JobAction::Return { to } => (&["switchover"], vec![Some(format!("--to={to}"))], None),
        JobAction::Restart { member } => {
            (&["restart"], vec![flag(&member.is_none(), "--all")], member.as_ref())
        }
        JobAction::Maintenance { member, lasts_s, reason, returns, discards_unlogged } => {
            let (length, reason) = (Some(format!("--for={lasts_s}s")), Some(format!("--reason={reason}")));
            (
                &["maintenance", "begin"],
                vec![
                    length,
                    reason,
                    flag(returns, "--return"),
                    flag(discards_unlogged, "--discard-unlogged"),
                ],
                Some(member),
            )
        }
    };
    let subject = subject.into_iter().flat_map(|name| ["--".to_owned(), name.clone()]);
    command
        .iter()
        .map(|word| (*word).to_owned())
        .chain(options.into_iter().flatten())
        .chain(subject)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_config::Maintenance;

    fn situation(primary: &str, now: i64) -> Situation {
        let sound = Standing { is_reachable: true, sound_for_s: Some(600), boot: Some("first".to_owned()) };
        let members = ["node1", "node2"].map(|name| (name.to_owned(), sound.clone())).into();
        Situation { now, primary: primary.to_owned(), members, return_after_s: 300, ..Situation::default() }
    }

    fn scheduled(action: JobAction) -> Plans {
        let mut plans = Plans::default();
        plans.set_job(
            1,
            Job { term: 1, state: JobState::Waiting, action, at: 1000, latest: 1300, by: "root".to_owned() },
        );
        plans
    }

    fn away_from_node1() -> JobAction {
        JobAction::Switchover { from: "node1".to_owned(), to: None, discards_unlogged: false }
    }

    fn state(plans: &Plans, id: u32) -> &JobState {
        &plans.job(id).unwrap().state
    }

    #[test]
    fn a_job_runs_once_and_only_in_its_time() {
        let mut plans = scheduled(JobAction::Restart { member: None });
        assert_eq!(situation("node1", 999).advance(&mut plans), None);
        let mut late = plans.clone();
        assert_eq!(situation("node1", 1301).advance(&mut late), None);
        assert!(matches!(state(&late, 1), JobState::Skipped { at: 1301, .. }));
        assert!(situation("node1", 1000).advance(&mut plans).is_some());
        let mut successor = situation("node2", 1010);
        assert_eq!(successor.advance(&mut plans), None);
        assert!(matches!(state(&plans, 1), JobState::Running { .. }));
        successor.members.insert("node1".to_owned(), Standing::default());
        assert_eq!(successor.advance(&mut plans), None);
        assert!(matches!(state(&plans, 1), JobState::Skipped { .. }));
    }

    #[test]
    fn a_switchover_does_not_return_to_the_member_that_it_was_to_leave() {
        let mut plans = scheduled(away_from_node1());
        assert_eq!(situation("node2", 1000).advance(&mut plans), None);
        assert_eq!(*state(&plans, 1), JobState::Done { result: "node1 was not the primary".to_owned() });
    }

    #[test]
    fn maintenance_ends_after_a_reboot_or_on_time_and_only_then_the_primary_returns() {
        let mut plans = scheduled(JobAction::Return { to: "node1".to_owned() });
        let boot = Some("first".to_owned());
        plans.set_maintenance(
            "node1",
            Some(Maintenance {
                until: 1200,
                by: String::new(),
                reason: String::new(),
                boot,
                was_down: false,
            }),
        );
        let mut seen = situation("node2", 1100);
        assert_eq!(seen.advance(&mut plans), None, "a restart of the daemon is no return");
        assert!(situation("node2", 1200).advance(&mut plans.clone()).is_some());
        for (sound_for_s, is_back, returns) in
            [(None, false, false), (Some(10), true, false), (Some(300), true, true)]
        {
            seen.members.insert(
                "node1".to_owned(),
                Standing { is_reachable: true, sound_for_s, boot: Some("second".to_owned()) },
            );
            assert_eq!(seen.advance(&mut plans).is_some(), returns);
            assert_eq!(plans.maintenance_of("node1").is_none(), is_back);
        }
    }

    #[test]
    fn the_return_to_the_preferred_primary_keeps_to_its_window_and_its_limits() {
        let preferring = |now| Situation {
            preferred: Some(("node1".to_owned(), "02:00-06:00".parse().unwrap())),
            ..situation("node2", now)
        };
        let mut plans = Plans::default();
        assert_eq!(preferring(7199).advance(&mut plans), None);
        assert_eq!(Situation { is_busy: true, ..preferring(7200) }.advance(&mut plans), None);
        assert_eq!(
            preferring(7200).advance(&mut plans),
            Some((1, JobAction::Return { to: "node1".to_owned() }))
        );
        plans.set_state(1, JobState::Skipped { why: String::new(), at: 7201 });
        assert_eq!(preferring(10_799).advance(&mut plans), None);
        for id in [2, 3] {
            assert!(preferring(10_800).advance(&mut plans).is_some());
            plans.set_state(id, JobState::Done { result: String::new() });
        }
        assert_eq!(preferring(10_900).advance(&mut plans), None);
    }
}
