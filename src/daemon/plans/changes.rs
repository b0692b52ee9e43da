//! Checks and applies an operator's change of the plans.

use super::due::{RETURN_WITHIN_S, START_WITHIN_S};
use super::store::PlanStore;
use crate::calls::permission::not_from_witness;
use crate::health::names;
use crate::member_list::unknown;
use crate::reports::Reports;
use crate::requests::exclusion::copies_without;
use pgfo_api::plans::{ChangePlans, JobSeen, MaintenanceSeen, PlanChange, PlansChanged};
use pgfo_config::{Config, JOBS_MAX, Job, JobAction, JobState, Maintenance, Plans};
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Refusal, printable};
use pgfo_operator::members::{ability, current};
use pgfo_peer::unix_now;
use pgfo_system::control::ControlError;

/// Longer texts are cut, because every member stores them.
const TEXT_CHARS_MAX: usize = 200;

/// Registers the handler of [`ChangePlans`].
pub(super) fn serve(store: &PlanStore, reports: &Reports) {
    let (shared, reports) = (store.clone(), reports.clone());
    store.calls.serve(move |from, ChangePlans { change, by, dry_run }| {
        let (store, reports) = (shared.clone(), reports.clone());
        async move {
            let witness = store.calls.is_other_witness(from).then(|| store.calls.name_of(from));
            let edit = |plans: &mut Plans| {
                let (view, config) = (&*store.view.borrow(), &*store.config.borrow());
                let request = Request {
                    view,
                    config,
                    reports: &reports,
                    witness,
                    by: shortened(&by),
                    dry_run,
                    now: unix_now(),
                };
                let mut edited = plans.clone();
                let reply = request.apply(change, &mut edited)?;
                let changed = !dry_run && edited != *plans;
                if changed {
                    *plans = edited;
                }
                Ok(PlansChanged { changed, ..reply })
            };
            store.change(edit).await
        }
    });
}

fn shortened(text: &str) -> String {
    printable(text.chars().take(TEXT_CHARS_MAX).collect::<String>())
}

struct Request<'a> {
    view: &'a MemberView,
    config: &'a Config,
    reports: &'a Reports,
    /// The caller, if it is a witness.
    witness: Option<String>,
    by: String,
    dry_run: bool,
    now: i64,
}

impl Request<'_> {
    fn apply(&self, change: PlanChange, plans: &mut Plans) -> Result<PlansChanged, ControlError> {
        match change {
            PlanChange::BeginMaintenance { member, lasts_s, reason, returns } => {
                self.begin(&member, lasts_s, &reason, returns, plans)
            }
            PlanChange::EndMaintenance { member } => {
                self.permitted(&member)?;
                let maintenance = plans.maintenance_of(&member).map(MaintenanceSeen::of);
                if maintenance.is_some() {
                    plans.set_maintenance(&member, None);
                }
                Ok(PlansChanged {
                    maintenance,
                    jobs: Vec::from_iter(waiting_return(plans)),
                    ..PlansChanged::default()
                })
            }
            PlanChange::Schedule { action, at } => self.schedule(action, at, plans),
            PlanChange::Cancel { id } => self.cancel(id, plans),
        }
    }

    fn member(&self, name: &str) -> Result<MemberId, ControlError> {
        current(self.view)
            .find(|it| self.view.settings.name(*it) == name)
            .ok_or_else(|| unknown(name, self.config))
    }

    /// K5: a witness may change only its own maintenance.
    fn permitted(&self, name: &str) -> Result<MemberId, ControlError> {
        if self.witness.as_ref().is_some_and(|witness| witness != name) {
            return Err(not_from_witness());
        }
        self.member(name)
    }

    fn may_change(&self, action: &JobAction) -> bool {
        let is_own =
            |witness: &String| matches!(action, JobAction::Maintenance { member, .. } if member == witness);
        self.witness.as_ref().is_none_or(is_own)
    }

    fn begin(
        &self,
        name: &str,
        lasts_s: u32,
        reason: &str,
        returns: bool,
        plans: &mut Plans,
    ) -> Result<PlansChanged, ControlError> {
        let (view, member) = (self.view, self.permitted(name)?);
        if !self.dry_run && [view.primary(), view.successor()].contains(&Some(member)) {
            return Err(ControlError::new(
                "is-primary",
                format!("{name} has become the primary"),
                "run the command again",
            ));
        }
        let warnings =
            self.cost_of_absence(member, |other| plans.maintenance_of(view.settings.name(other)).is_some())?;
        let boot = self.reports.of(member).boot.get().map(|boot| boot.to_string());
        let maintenance = Maintenance {
            until: self.now + i64::from(lasts_s),
            by: self.by.clone(),
            reason: shortened(reason),
            boot,
            was_down: !view.reaches(member),
        };
        let latest = maintenance.until
            + self.config.failover.return_after.as_millis().cast_signed() / 1000
            + RETURN_WITHIN_S;
        let seen = MaintenanceSeen::of(&maintenance);
        plans.set_maintenance(name, Some(maintenance));
        // During a night with several hosts, the primary returns to where it began.
        match waiting_return(plans).and_then(|seen| Some((seen.id, plans.job(seen.id)?.clone()))) {
            Some((id, job)) => plans.set_job(id, Job { latest: latest.max(job.latest), ..job }),
            None if returns && !view.settings.is_witness(member) => {
                self.add(JobAction::Return { to: name.to_owned() }, self.now, latest, plans)?;
            }
            None => {}
        }
        Ok(PlansChanged {
            maintenance: Some(seen),
            warnings,
            jobs: Vec::from_iter(waiting_return(plans)),
            changed: false,
        })
    }

    /// Returns what the cluster risks while a member is away, or refuses if it could not serve clients.
    fn cost_of_absence(
        &self,
        member: MemberId,
        is_away: impl Fn(MemberId) -> bool,
    ) -> Result<Vec<String>, ControlError> {
        let (view, name) = (self.view, self.view.settings.name(member));
        let stays = |other| {
            other != member
                && !is_away(other)
                && matches!(ability(view, other), Some(Ok(()) | Err(Refusal::Paused)))
        };
        if !view.is_quorum(stays) {
            let lacking = Vec::from_iter(
                current(view).filter(|it| *it != member && view.settings.votes(*it) && !stays(*it)),
            );
            let remedy = if lacking.is_empty() {
                "add a witness".to_owned()
            } else {
                format!("wait for the return of {}, or the end of that maintenance", names(view, &lacking))
            };
            return Err(ControlError::new(
                "needed-for-quorum",
                format!("without {name}, too few voters would remain for a quorum"),
                remedy,
            ));
        }
        let copies = copies_without(member, view)?.map(|copies| match copies {
            1 => format!("while {name} is in maintenance, each commit is only on the primary"),
            _ => format!("while {name} is in maintenance, each commit has only {copies} copies"),
        });
        let data_members =
            Vec::from_iter(current(view).filter(|it| stays(*it) && !view.settings.is_witness(*it)));
        let primary = view.primary().filter(|primary| *primary != member).or(data_members.first().copied());
        let can_fail_over =
            data_members.len() > 1 && view.is_quorum(|other| stays(other) && Some(other) != primary);
        let failover = (!can_fail_over)
            .then(|| format!("while {name} is down, the loss of the primary's host would stop the cluster"));
        Ok(copies.into_iter().chain(failover).collect())
    }

    fn schedule(
        &self,
        mut action: JobAction,
        at: i64,
        plans: &mut Plans,
    ) -> Result<PlansChanged, ControlError> {
        if !self.may_change(&action) {
            return Err(not_from_witness());
        }
        match &mut action {
            JobAction::Maintenance { member, reason, .. } => {
                self.member(member)?;
                *reason = shortened(reason);
            }
            JobAction::Switchover { to: Some(name), .. }
            | JobAction::Switchover { from: name, .. }
            | JobAction::Restart { member: Some(name) }
            | JobAction::Return { to: name } => {
                if self.view.settings.is_witness(self.member(name)?) {
                    return Err(ControlError::new(
                        "is-witness",
                        format!("{name} is a witness"),
                        "name a data member",
                    ));
                }
            }
            JobAction::Restart { member: None } => {}
        }
        // A repeated command adds nothing.
        let known = plans.jobs().find(|(_, job)| job.is_open() && job.action == action && job.at == at);
        let job = match known {
            Some((id, job)) => JobSeen::of(id, job),
            None => self.add(action, at, at.saturating_add(START_WITHIN_S), plans)?,
        };
        Ok(PlansChanged { jobs: vec![job], ..PlansChanged::default() })
    }

    fn add(
        &self,
        action: JobAction,
        at: i64,
        latest: i64,
        plans: &mut Plans,
    ) -> Result<JobSeen, ControlError> {
        let id = plans.next_id();
        if let Some(oldest) = plans.displaced_job() {
            let why = format!("the schedule keeps {JOBS_MAX} jobs, and the oldest has not run yet");
            return Err(ControlError::new(
                "schedule-full",
                why,
                format!("run `pgfo schedule cancel {oldest}`, and schedule it again"),
            ));
        }
        let job = Job {
            term: self.view.announced_term().0,
            state: JobState::Waiting,
            action,
            at,
            latest,
            by: self.by.clone(),
        };
        plans.set_job(id, job.clone());
        Ok(JobSeen::of(id, &job))
    }

    fn cancel(&self, id: Option<u32>, plans: &mut Plans) -> Result<PlansChanged, ControlError> {
        if let Some(id) = id {
            let refused = |why: String| Err(ControlError::new("not-waiting", why, "see `pgfo schedule`"));
            match plans.job(id) {
                None => return refused(format!("there is no job {id}")),
                Some(job) if !self.may_change(&job.action) => return Err(not_from_witness()),
                Some(job @ Job { state: JobState::Running { .. } | JobState::Done { .. }, .. }) => {
                    return refused(format!("it is too late to cancel: {}", JobSeen::of(id, job)));
                }
                Some(_) => {}
            }
        }
        let is_meant = |(own, job): &(u32, &Job)| {
            id.is_none_or(|id| id == *own)
                && self.may_change(&job.action)
                && matches!(job.state, JobState::Waiting | JobState::Skipped { .. })
        };
        let cancelled = |(id, job)| JobSeen { state: JobState::Cancelled, ..JobSeen::of(id, job) };
        let jobs = Vec::from_iter(plans.jobs().filter(is_meant).map(cancelled));
        jobs.iter().for_each(|job| plans.set_state(job.id, JobState::Cancelled));
        Ok(PlansChanged { jobs, ..PlansChanged::default() })
    }
}

fn waiting_return(plans: &Plans) -> Option<JobSeen> {
    let is_return =
        |job: &Job| job.state == JobState::Waiting && matches!(job.action, JobAction::Return { .. });
    plans.jobs().find(|(_, job)| is_return(job)).map(|(id, job)| JobSeen::of(id, job))
}
