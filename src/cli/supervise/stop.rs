//! Stops the member within its time limit. PostgreSQL stops before the daemon, which would otherwise pause the cluster (M3).

use super::exchange::{Question, Reply};
use super::note::note;
use super::processes::{has_ended_by, send, succeeds_by};
use super::supervisor::Supervisor;
use pgfo_api::status::{Member, StatusReport};
use pgfo_postgres::Postmaster;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// Open transactions delay a switchover by at most this time, or by a fifth of the limit.
const DRAIN_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(supervisor: &Supervisor) {
    let (begun, limit) = (Instant::now(), Duration::from_nanos(supervisor.args.stop_timeout().0));
    let at = |percent: u32| begun + limit * percent / 100;
    note("stopping");
    supervisor.processes.begin_stop();
    let server = supervisor.server().unwrap_or_else(|_| supervisor.given.clone());
    let postmaster = || Postmaster::open(&server.as_ref()?.data_dir).ok();
    if postmaster().is_some()
        && let Err(why) = hand_over(supervisor, (limit / 5).min(DRAIN_MAX), at(30), at(65))
    {
        note(format!("could not hand over to the other members: {why:#}"));
    }
    let stop_postgres = |fast_until, immediate_until| {
        let Some(postmaster) = postmaster() else { return };
        send(&postmaster, Signal::INT);
        if !has_ended_by(&postmaster, fast_until) {
            note("PostgreSQL did not complete its fast shutdown in time: stopping it immediately");
            send(&postmaster, Signal::QUIT);
            if !has_ended_by(&postmaster, immediate_until) {
                note("PostgreSQL has not exited after the immediate shutdown either");
            }
        }
    };
    stop_postgres(at(80), at(85));
    while Instant::now() < at(80) && is_primary_stopping(supervisor) {
        std::thread::sleep(POLL_INTERVAL);
    }
    if !supervisor.processes.stop_daemon(at(95)) {
        note("the daemon did not stop in time");
    }
    // The daemon may have started a former primary again in the meantime.
    stop_postgres(at(98), at(100));
    note(format!("stopped after {:.1} s", begun.elapsed().as_secs_f64()));
}

/// C6: returns whether another member is the primary, and is known to be stopping too. If its voters left first, it would pause the
/// cluster (M12), and no other member could take over after the next start.
fn is_primary_stopping(supervisor: &Supervisor) -> bool {
    let status = supervisor.config().ok().flatten().and_then(|config| Supervisor::status(&config).ok());
    let primary = status.and_then(|it| it.primary).filter(|name| *name != supervisor.me.name);
    primary.is_some_and(|name| is_stopping(supervisor, &name))
}

fn is_stopping(supervisor: &Supervisor, name: &str) -> bool {
    let host = supervisor.args.all().find(|member| member.name == name);
    host.is_some_and(|host| matches!(supervisor.peers.ask(host, &Question::Stopping), Reply::Stopping(true)))
}

/// Moves the primary role to another member, or keeps commits from waiting for this standby while it stops (Q7).
fn hand_over(
    supervisor: &Supervisor,
    drain: Duration,
    standby_by: Instant,
    primary_by: Instant,
) -> anyhow::Result<()> {
    let Some(config) = supervisor.config()? else { return Ok(()) };
    let (mut status, home) = (Supervisor::status(&config)?, &supervisor.home);
    if status.primary.as_ref() != Some(&config.node.name) {
        // If that fails, the primary treats this standby as failed.
        return succeeds_by(&mut home.pgfo(&["postgres", "stop"])?, standby_by).map(drop);
    }
    // C6: a standby that is stopping too would be interrupted in its promotion, so it stops first.
    let may_take_over = |member: &&Member| member.electable == Some(true) && member.name != config.node.name;
    while Instant::now() < standby_by
        && status.members.iter().filter(may_take_over).any(|it| is_stopping(supervisor, &it.name))
    {
        std::thread::sleep(POLL_INTERVAL);
        status = Supervisor::status(&config)?;
    }
    note("switching over");
    let drain = format!("--drain={}ms", drain.as_millis());
    let preferred = preferred_successor(supervisor, &status).map(|name| format!("--to={name}"));
    for to in preferred.iter().map(Some).chain([None]) {
        if succeeds_by(
            home.pgfo(&["switchover", "--no-estimate", "--discard-unlogged", &drain])?.args(to),
            primary_by,
        )? {
            return Ok(());
        }
        // A switchover that has begun is not repeated, because another member may be the primary by now.
        if Instant::now() >= primary_by || Supervisor::status(&config)?.primary != status.primary {
            break;
        }
    }
    note("no switchover was completed: the other members elect a primary if they can");
    Ok(())
}

/// Returns the next member of the list among the standbys with the highest priority. A rolling update goes through the list
/// backwards, so that member has already been updated.
fn preferred_successor<'a>(supervisor: &'a Supervisor, status: &StatusReport) -> Option<&'a str> {
    let electable = || status.members.iter().filter(|member| member.electable == Some(true));
    let highest = electable().map(|member| member.priority).max()?;
    let names = supervisor.args.members.0.iter().map(|member| member.name.as_str());
    let mut following = names.clone().chain(names).skip_while(|name| *name != supervisor.me.name);
    following.find(|name| electable().any(|member| member.name == *name && member.priority == highest))
}
