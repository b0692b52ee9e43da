//! `pgfo supervise`: runs a whole member in the foreground, without root or systemd. It sets the member up with the steps of `pgfo
//! init` and `pgfo join`, and decides nothing about failover.

mod addresses;
mod create;
mod exchange;
mod identity;
mod import;
mod instance;
mod mounts;
mod note;
mod options;
mod pods;
mod processes;
mod replies;
mod restore;
mod server;
mod settings;
mod staged;
mod start;
mod stop;
mod supervisor;
mod volume;
mod wanted;

pub use options::SuperviseArgs;

use anyhow::Context as _;
use exchange::{Peers, Question, Reply};
use note::note;
use pgfo_host::exit::{Exit, Refusal};
use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::io::Read as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use supervisor::Supervisor;
use volume::Volume;

/// What the main thread waits for.
enum Event {
    Stop,
    Reload,
    /// This process has the volume to itself.
    Locked(Volume),
    Failed(Refusal),
}

/// Runs the command.
pub fn run(args: &SuperviseArgs) -> Exit {
    let done = match (&args.update_pods, &args.import) {
        (Some(set), _) => pods::update(args, set),
        (None, Some(from)) => import::run(args, from),
        (None, None) if args.prune => prune(args),
        (None, None) => supervise(args),
    };
    done.map_or_else(|refusal| refusal.report(), |()| Exit::Ok)
}

fn supervise(args: &SuperviseArgs) -> Result<(), Refusal> {
    crate::host::only_with_pidfds()?;
    let (sender, events) = channel();
    forward(SIGTERM, || Event::Stop, sender.clone())?;
    forward(SIGINT, || Event::Stop, sender.clone())?;
    forward(SIGHUP, || Event::Reload, sender.clone())?;
    let supervisor = Arc::new(Supervisor::new(args)?);
    pgfo_system::os::go_to_root_directory().context("could not change to the root directory")?;
    let in_background = |work: fn(&Arc<Supervisor>) -> Result<Option<Event>, Refusal>| {
        let (supervisor, sender) = (Arc::clone(&supervisor), sender.clone());
        // After a stop, no thread receives the event.
        std::thread::spawn(move || {
            work(&supervisor).unwrap_or_else(|why| Some(Event::Failed(why))).map(|it| sender.send(it))
        });
    };
    in_background(|supervisor| Ok(Some(Event::Locked(Volume::lock(supervisor)?))));
    let (mut volume, mut outcome) = (None, Ok(()));
    for event in &events {
        match event {
            Event::Locked(locked) => {
                volume = Some(locked);
                in_background(|supervisor| replies::serve(supervisor).map(|never| match never {}));
                in_background(|supervisor| start::run(supervisor).map(|()| None));
                in_background(|supervisor| supervisor.processes.keep_daemon(&supervisor.home).map(|()| None));
            }
            Event::Reload => {
                supervisor.processes.signal_daemon(Signal::HUP);
                start::reload(&supervisor)
                    .unwrap_or_else(|why| note(format!("could not reload PostgreSQL: {}", why.why)));
            }
            Event::Stop => break,
            Event::Failed(refusal) => {
                outcome = Err(refusal);
                break;
            }
        }
    }
    if let Some(volume) = volume {
        stop::run(&supervisor);
        volume.kill_users()?;
    }
    outcome
}

/// Turns each delivery of a signal into an event.
fn forward(signal: i32, event: fn() -> Event, sender: Sender<Event>) -> anyhow::Result<()> {
    let (mut reader, writer) = UnixStream::pair().context("could not create a pipe")?;
    signal_hook::low_level::pipe::register(signal, writer).context("could not install a signal handler")?;
    std::thread::spawn(move || while reader.read_exact(&mut [0]).is_ok() && sender.send(event()).is_ok() {});
    Ok(())
}

/// Asks the data members in turn to remove the members that are not listed.
fn prune(args: &SuperviseArgs) -> Result<(), Refusal> {
    let first = args.first()?;
    let peers = Peers::new(args, &first.name)?;
    let keep = args.all().map(|member| member.name.clone()).collect();
    let (question, mut reasons) = (Question::Prune { keep }, Vec::new());
    for member in &args.members.0 {
        match peers.ask(member, &question) {
            Reply::Pruned(removed) if removed.is_empty() => {
                note("every member is listed: nothing to do");
                return Ok(());
            }
            Reply::Pruned(removed) => {
                note(format!("removed {}", removed.join(", ")));
                return Ok(());
            }
            Reply::NoCluster => {}
            other => reasons.push(other.reason(&member.name)),
        }
    }
    if reasons.is_empty() {
        note("the members have no cluster yet: nothing to do");
        return Ok(());
    }
    Err(Refusal::refused(format!(
        "could not remove the members that are not listed: {}. Start the members, check `pgfo status`, and run this command again, \
         or run `pgfo member remove NAME` on a member",
        reasons.join("; ")
    )))
}
