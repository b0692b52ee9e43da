//! The subscriber's side of the role that the daemon publishes (L13). The HTTP server and the process that holds the virtual address
//! keep answering from it while the daemon is stopped, hangs or is upgraded.

use crate::last_role;
use pgfo_api::member_state::KnownMember;
use pgfo_api::routing::Routing;
use pgfo_core::routing::{LeaseEnd, PrimaryCheck, PrimaryLease};
use pgfo_events::ClientAccess;
use pgfo_postgres::guard::procs::{self, Watched};
use pgfo_postgres::guard::protocol::Postmaster;
use pgfo_system::control::{AsyncRequest, ClientError, ReplyPart, Request, Subscriber, SubscriberProblem};
use pgfo_system::journal::{self, Priority};
use pgfo_system::os;
use pgfo_system::proc;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The delay between two attempts to reach the daemon. A restarted daemon must be found well within one lease.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The interval between reports. The daemon concludes from missing ones that the subscriber hangs.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How long the daemon may name a postmaster that the subscriber does not see. The daemon notices an exit a moment after it.
const UNSEEN_MAX: Duration = Duration::from_secs(2);

/// What a subscriber knows. It can be saved for the subscriber's next process in the same boot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LocalRole {
    check: PrimaryCheck<Postmaster>,
    /// The last item from the daemon.
    routing: Option<Routing>,
    #[serde(default)]
    member: KnownMember,
    /// The process of the check's postmaster.
    #[serde(skip)]
    process: Option<Arc<Watched>>,
    #[serde(skip)]
    is_connected: bool,
}

impl LocalRole {
    /// Returns the role with which the daemon has shut down, or an empty one if the daemon is running or was killed.
    pub fn left_by_daemon(run_dir: &Path) -> Self {
        let mut role = Self::default();
        match last_role::read(run_dir) {
            Ok(Some(routing)) => role.update(routing),
            Ok(None) => {}
            Err(why) => {
                journal::report(
                    Priority::Warning,
                    format_args!("pgfo: could not read the daemon's last role: {why}"),
                );
            }
        }
        Self { is_connected: false, ..role }
    }

    /// Returns whether clients may be routed to this member as the primary. The method reads the clock and asks the kernel about the
    /// postmaster at the moment of the call. It touches neither a disk nor another process.
    pub fn is_primary(&self) -> bool {
        // The process is checked first, so that a stall between the two steps cannot extend the lease.
        let is_running = self.postgres_is_running() && !self.may_be_suspended_after_pause();
        self.check.is_primary(os::boot_now(), is_running)
    }

    /// L14: a subscriber that has missed the end of a pause knows no end of the lease, and a suspended postmaster does not exit.
    fn may_be_suspended_after_pause(&self) -> bool {
        let is_active = |postmaster: Postmaster| matches!(proc::stat(postmaster.pid), Ok(Some(stat)) if stat.state != 'T');
        self.lease().is_some_and(|lease| lease.end == LeaseEnd::Open)
            && !self.check.postmaster().is_some_and(is_active)
    }

    /// Returns whether the last postmaster that answered the daemon is running at this moment.
    pub fn postgres_is_running(&self) -> bool {
        self.postmaster_fd().is_some_and(|pidfd| matches!(os::has_ended(pidfd), Ok(false)))
    }

    /// Returns a descriptor that becomes readable when that postmaster exits.
    pub fn postmaster_fd(&self) -> Option<BorrowedFd<'_>> {
        self.process.as_ref().map(|process| process.pidfd.as_fd())
    }

    /// Returns this member's right to be the primary, whether or not it has ended.
    pub const fn lease(&self) -> Option<PrimaryLease> {
        self.check.lease()
    }

    /// Returns the last item from the daemon, which is old if the daemon is stopped or hangs.
    pub const fn routing(&self) -> Option<&Routing> {
        self.routing.as_ref()
    }

    /// Returns what is known about this member and its PostgreSQL instance, apart from its lease.
    pub const fn member(&self) -> &KnownMember {
        &self.member
    }

    /// Returns whether the subscription is open.
    pub const fn is_connected(&self) -> bool {
        self.is_connected
    }

    /// Returns the postmaster that the daemon names, if this process does not see it running.
    fn unseen_postmaster(&self) -> Option<Postmaster> {
        self.routing.as_ref()?.postmaster.filter(|_| !self.postgres_is_running())
    }

    fn update(&mut self, mut routing: Routing) {
        if let Some(member) = routing.member.take() {
            self.member.update(member, routing.published_at);
        }
        self.check.update(routing.route, routing.postmaster);
        self.routing = Some(routing);
        self.is_connected = true;
        self.open_postmaster();
    }

    fn open_postmaster(&mut self) {
        let wanted = self.check.postmaster();
        if wanted == self.process.as_ref().map(|process| process.postmaster) {
            return;
        }
        self.process = wanted.and_then(|wanted| match procs::hold(wanted.pid) {
            Ok(process) => process.filter(|process| process.postmaster == wanted).map(Arc::new),
            Err(why) => {
                let pid = wanted.pid;
                journal::report(
                    Priority::Warning,
                    format_args!("pgfo: could not watch the postmaster {pid}: {why}"),
                );
                None
            }
        });
    }
}

/// Keeps `role` up to date, and reconnects whenever the daemon is gone.
pub async fn follow(control: &Path, subscriber: Subscriber, role: &watch::Sender<LocalRole>) -> Infallible {
    role.send_modify(LocalRole::open_postmaster);
    let mut reported = String::new();
    loop {
        let Err(why) = receive(control, subscriber, role).await;
        let was_connected = role.send_if_modified(|role| std::mem::take(&mut role.is_connected));
        // A daemon that is stopped is no error of this process.
        let is_expected = matches!(why, ClientError::NotRunning { .. } | ClientError::Unknown { .. });
        if !is_expected && (was_connected || reported != why.to_string()) {
            reported = why.to_string();
            journal::report(
                Priority::Warning,
                format_args!("pgfo: could not subscribe to the member's role: {why}"),
            );
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn receive(
    control: &Path,
    subscriber: Subscriber,
    role: &watch::Sender<LocalRole>,
) -> Result<Infallible, ClientError> {
    let mut request = AsyncRequest::send(control, &Request::Routing { subscriber }).await?;
    loop {
        let ReplyPart::Item(item) = request.next().await? else {
            return Err(ClientError::Reply("the subscription ended".to_owned()));
        };
        let routing = serde_json::from_value(item).map_err(|why| ClientError::Reply(why.to_string()))?;
        role.send_modify(|role| role.update(routing));
    }
}

/// Reports the subscriber's current problems to the daemon, which shows them in the status of every member. A daemon that was restarted
/// has forgotten them.
pub async fn report(
    control: &Path,
    subscriber: Subscriber,
    problems: Vec<SubscriberProblem>,
    access: ClientAccess,
) -> Result<(), ClientError> {
    AsyncRequest::call(control, &Request::SubscriberReport { subscriber, problems, access }).await.map(drop)
}

/// Reports `problems` and `access` whenever they change, to every new daemon, and regularly as a sign of life. Every subscriber has to
/// run this.
pub async fn keep_reporting(
    control: &Path,
    subscriber: Subscriber,
    mut role: watch::Receiver<LocalRole>,
    mut problems: watch::Receiver<Vec<SubscriberProblem>>,
    mut access: watch::Receiver<ClientAccess>,
) -> Infallible {
    let mut unseen = Unseen::default();
    while role.wait_for(LocalRole::is_connected).await.is_ok() {
        let mut current = problems.borrow_and_update().clone();
        let postmaster = role.borrow().unseen_postmaster();
        current.extend(unseen.problem(subscriber, postmaster, Instant::now()));
        let known = *access.borrow_and_update();
        // The daemon reports a subscriber whose reports do not arrive, and `follow` logs why the daemon is unreachable.
        let sent = tokio::time::timeout(REPORT_INTERVAL, report(control, subscriber, current, known)).await;
        let pause = if matches!(sent, Ok(Ok(()))) { REPORT_INTERVAL } else { REPORT_INTERVAL / 6 };
        tokio::select! {
            Ok(()) = problems.changed() => {}
            Ok(()) = access.changed() => {}
            _ = async { role.wait_for(|role| !role.is_connected).await.is_ok() } => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
    std::future::pending().await
}

/// The postmaster that the subscriber does not see, and since when. Such a subscriber never routes a client to its member.
#[derive(Default)]
struct Unseen(Option<(Postmaster, Instant)>);

impl Unseen {
    /// Returns a problem once the same postmaster has been unseen for [`UNSEEN_MAX`].
    fn problem(
        &mut self,
        subscriber: Subscriber,
        postmaster: Option<Postmaster>,
        now: Instant,
    ) -> Option<SubscriberProblem> {
        self.0 = self.0.filter(|(of, _)| Some(*of) == postmaster).or_else(|| postmaster.map(|it| (it, now)));
        let (postmaster, _) = self.0.filter(|(_, since)| now.duration_since(*since) >= UNSEEN_MAX)?;
        let command = match subscriber {
            Subscriber::Http => "pgfo http",
            Subscriber::Vip => "pgfo vip",
        };
        Some(SubscriberProblem {
            what: format!(
                "`{command}` cannot see the postmaster (process {}), so it routes no client to this member",
                postmaster.pid
            ),
            remedy: format!("run `{command}` as the daemon's user, in the PID namespace of PostgreSQL"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_postgres::guard::protocol::ProcessId;

    #[test]
    fn a_postmaster_that_stays_unseen_is_a_problem() {
        let own = procs::hold(ProcessId(std::process::id().try_into().unwrap())).unwrap().unwrap().postmaster;
        let (start, mut unseen) = (Instant::now(), Unseen::default());
        let mut at =
            |postmaster, after: Duration| unseen.problem(Subscriber::Http, postmaster, start + after);
        assert_eq!(at(Some(own), Duration::ZERO), None);
        assert!(at(Some(own), UNSEEN_MAX).unwrap().what.contains("`pgfo http` cannot see the postmaster"));
        assert_eq!(at(None, UNSEEN_MAX * 2), None);
        assert_eq!(at(Some(own), UNSEEN_MAX * 3), None);
    }

    /// The sample has the format of `PGFO_HTTP_ROLE`, and the values of the recorded `last-role.json`. Never adapt it to the code.
    #[test]
    fn the_role_from_an_earlier_http_server_keeps_its_lease_and_postmaster() {
        let role: LocalRole =
            serde_json::from_str(include_str!("../../tests/golden/http-role.json")).unwrap();
        assert_eq!(serde_json::json!(role.lease()), serde_json::json!({ "term": 1, "end": "open" }));
        assert_eq!(
            serde_json::json!(role.check.postmaster()),
            serde_json::json!({ "pid": 42, "start": 3_067_976 })
        );
        assert!(role.routing().is_some() && role.member().quorum_at().is_some());
    }
}
