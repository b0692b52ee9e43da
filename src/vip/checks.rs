//! Checks in advance whether this member could serve the virtual address.

use super::frames::{Mac, mac_text};
use super::holder::log;
use super::link;
use super::monitor::Observed;
use pgfo_api::vip::VipSettings;
use pgfo_config::Vip;
use pgfo_core::Nanos;
use pgfo_events::ClientAccess;
use pgfo_host::subscription::LocalRole;
use pgfo_system::control::SubscriberProblem;
use pgfo_system::finding::fixed_words::VIP_UNANSWERED;
use pgfo_system::journal::Priority;
use pgfo_system::os::boot_now;
use pgfo_system::proc::listeners;
use rustix::thread::{CapabilitySet, capabilities, capability_is_in_ambient_set};
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The interval between the checks while there is no problem and nothing changes.
const INTERVAL: Duration = Duration::from_secs(10);
/// The interval between the checks while there is a problem.
const TICK: Duration = Duration::from_secs(1);
/// A former primary can answer for a moment after a failover, so another holder is reported after so many answers in a row.
const ANSWERS_REPORTED: u32 = 2;
/// A frame can be lost, and the role can lag behind, so an absence is reported after so many checks in a row.
const ABSENCES_REPORTED: u32 = 5;

pub(super) struct Checks<'a> {
    pub(super) vip: &'a Vip,
    pub(super) settings: &'a VipSettings,
    /// The age at which a published role counts as outdated.
    pub(super) role_age_max: Nanos,
    pub(super) role: watch::Receiver<LocalRole>,
    pub(super) observed: watch::Receiver<Observed>,
    pub(super) failure: watch::Receiver<Option<SubscriberProblem>>,
}

impl Checks<'_> {
    /// Keeps `reported` and `access` up to date.
    pub(super) async fn run(
        &self,
        reported: &watch::Sender<Vec<SubscriberProblem>>,
        access: &watch::Sender<ClientAccess>,
    ) -> Infallible {
        let (checked, mut changes) = watch::channel(ClientAccess::Unknown);
        let mut observed = self.observed.clone();
        // G6: the daemon measures how long the interface is down, so a change must not wait for the next round of checks.
        let following_link = async {
            loop {
                let is_down =
                    observed.borrow_and_update().as_ref().is_ok_and(|it| !it.is_connected(self.vip));
                let rest = *changes.borrow_and_update();
                let new = if is_down { ClientAccess::InterfaceDown } else { rest };
                access.send_if_modified(|old| std::mem::replace(old, new) != new);
                tokio::select! {
                    Ok(()) = observed.changed() => {}
                    // `checked` outlives this loop, so the channel stays open.
                    _ = changes.changed() => {}
                }
            }
        };
        tokio::select! {
            never = following_link => never,
            never = self.check(reported, &checked) => never,
        }
    }

    async fn check(
        &self,
        reported: &watch::Sender<Vec<SubscriberProblem>>,
        access: &watch::Sender<ClientAccess>,
    ) -> Infallible {
        let mut is_unanswered = false;
        let (mut answers, mut silences, mut unwatched, mut checked) = (0, 0, 0, None);
        loop {
            let role = self.role.borrow().clone();
            let current = role.routing().filter(|it| {
                role.is_connected() && boot_now().nanos_since(it.published_at) < self.role_age_max.0
            });
            let is_running = role.postgres_is_running();
            let is_unwatched = !is_running && current.is_some_and(|it| it.route.writable.is_some());
            unwatched = if is_unwatched { unwatched + 1 } else { 0 };
            let mut known = self.known_problems(&role);
            known.extend((unwatched >= ABSENCES_REPORTED).then(unwatched_postmaster));
            let expects_answer = known.is_empty() && current.is_some_and(|it| it.expects_vip_answer);
            let state = (role.is_primary(), is_running, known, expects_answer);
            let is_settled = answers == 0 && silences == 0 && reported.borrow().is_empty();
            let is_recent = |(at, before): &(Instant, _)| at.elapsed() < INTERVAL && *before == state;
            if !(is_settled && checked.as_ref().is_some_and(is_recent)) {
                let mut problems = state.2.clone();
                problems.extend(self.listening_problem(&role));
                let is_ready = problems.is_empty();
                // Only the primary knows that every answer is a foreign one.
                let foreign = if state.0 { self.foreign_holder().await } else { None };
                answers = if foreign.is_some() { answers + 1 } else { 0 };
                problems.extend(foreign.filter(|_| answers >= ANSWERS_REPORTED));
                let silence = if expects_answer { self.silent_primary().await } else { None };
                silences = if silence.is_some() { silences + 1 } else { 0 };
                problems.extend(silence.filter(|_| silences >= ABSENCES_REPORTED));
                // The result stands while no answer is expected, because that is when the next primary is chosen.
                is_unanswered =
                    if expects_answer { silences >= ABSENCES_REPORTED } else { is_unanswered && !state.0 };
                access.send_replace(match (is_ready, is_unanswered) {
                    (false, _) => ClientAccess::NotReady,
                    (true, true) => ClientAccess::Unanswered,
                    (true, false) => ClientAccess::Ready,
                });
                reported.send_if_modified(|before| {
                    for new in problems.iter().filter(|it| !before.contains(it)) {
                        log(Priority::Warning, &format!("{}; {}", new.what, new.remedy));
                    }
                    std::mem::replace(before, problems) != *before
                });
                checked = Some((Instant::now(), state));
            }
            sleep(TICK).await;
        }
    }

    /// Returns the problems that cost nothing to find.
    fn known_problems(&self, role: &LocalRole) -> Vec<SubscriberProblem> {
        let mut problems = match &*self.observed.borrow() {
            Ok(host) => host.problems(self.vip),
            Err(problem) => vec![problem.clone()],
        };
        problems.extend(missing_capabilities().or_else(|| self.failure.borrow().clone()));
        if role.is_connected() && role.routing().is_some_and(|it| it.vip.as_ref() != Some(self.settings)) {
            problems.push(SubscriberProblem {
                what: format!(
                    "`pgfo vip` serves {}, but the daemon has loaded other settings",
                    self.settings.address
                ),
                remedy: "run `pgfo reload`".to_owned(),
            });
        }
        problems
    }

    async fn foreign_holder(&self) -> Option<SubscriberProblem> {
        let host = self.observed.borrow().clone().ok()?;
        let address = self.vip.address;
        // Without a usable interface and the capabilities, there is another problem already.
        let interface = host.chosen(self.vip).ok().filter(|_| host.problems(self.vip).is_empty())?;
        match link::other_holder(&host, interface, address).await {
            Ok(found) => found.map(|mac| foreign_holder(address.ip, mac)),
            Err(why) => missing_capabilities().is_none().then(|| failed_probe(address.ip, &why)),
        }
    }

    /// Probes from a standby. A probe does not cross a router, so an answer shows that this member is on the primary's segment.
    async fn silent_primary(&self) -> Option<SubscriberProblem> {
        let host = self.observed.borrow().clone().ok()?;
        let (address, interface) = (self.vip.address, host.chosen(self.vip).ok()?);
        match link::other_holder(&host, interface, address).await {
            Ok(Some(_)) => None,
            Ok(None) => Some(SubscriberProblem {
                what: format!(
                    "{VIP_UNANSWERED} {} on {}, so the primary lacks the address or is on another network segment",
                    address.ip, interface.name
                ),
                remedy: "check `ip address` on the primary, and connect both members to one Ethernet segment or correct \
                         vip.interface"
                    .to_owned(),
            }),
            Err(why) => Some(failed_probe(address.ip, &why)),
        }
    }

    /// Asks the kernel where PostgreSQL listens. `listen_addresses` does not show that: PostgreSQL skips an address that the host did
    /// not have at its start.
    fn listening_problem(&self, role: &LocalRole) -> Option<SubscriberProblem> {
        let (ip, port) = (self.vip.address.ip, self.settings.port.filter(|_| role.postgres_is_running())?);
        let covers = |it: &IpAddr| *it == ip || it.is_unspecified() && it.is_ipv4() == ip.is_ipv4();
        match listeners(port) {
            // An instance that is starting or stopping listens nowhere.
            Ok(found) if found.is_empty() || found.iter().any(covers) => None,
            Ok(_) => Some(SubscriberProblem {
                what: format!("PostgreSQL does not listen on the virtual address {ip}"),
                remedy: "set listen_addresses = '*', and run `pgfo restart` for this member".to_owned(),
            }),
            Err(why) => Some(SubscriberProblem {
                what: format!("could not check that PostgreSQL listens on the virtual address {ip}: {why}"),
                remedy: "let `pgfo vip` read /proc/net".to_owned(),
            }),
        }
    }
}

pub(super) fn foreign_holder(ip: IpAddr, mac: Mac) -> SubscriberProblem {
    SubscriberProblem {
        what: format!("another host, with the MAC address {}, answers for the virtual address {ip}", mac_text(mac)),
        remedy: "remove the address from that host and stop any keepalived or vip-manager that sets it, or choose another \
                 vip.address"
            .to_owned(),
    }
}

fn failed_probe(ip: IpAddr, why: &anyhow::Error) -> SubscriberProblem {
    SubscriberProblem {
        what: format!("could not send a probe for the virtual address {ip}: {why:#}"),
        remedy: "allow packet sockets for `pgfo vip`, which needs them to announce the address".to_owned(),
    }
}

/// PostgreSQL answers the daemon, but this process sees no postmaster, so it would never count this member as the primary.
fn unwatched_postmaster() -> SubscriberProblem {
    SubscriberProblem {
        what: "`pgfo vip` cannot watch the postmaster, so this member cannot hold the virtual address"
            .to_owned(),
        remedy:
            "run it as PostgreSQL's user and in the same PID namespace, and check postgres.data_directory"
                .to_owned(),
    }
}

/// `ip` is another program, so it inherits `CAP_NET_ADMIN` only from root or through the ambient set.
fn missing_capabilities() -> Option<SubscriberProblem> {
    let has = |needed| capabilities(None).is_ok_and(|sets| sets.effective.contains(needed));
    let is_inherited = rustix::process::geteuid().is_root()
        || capability_is_in_ambient_set(CapabilitySet::NET_ADMIN) == Ok(true);
    (!(has(CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW) && is_inherited)).then(|| SubscriberProblem {
        what: "`pgfo vip` lacks the capabilities CAP_NET_ADMIN and CAP_NET_RAW, so it cannot add the virtual address"
            .to_owned(),
        remedy: "run it as pgfo-vip.service without an override of AmbientCapabilities=; a container must have both \
                 capabilities too"
            .to_owned(),
    })
}
