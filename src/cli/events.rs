//! `pgfo events`: prints the recent events of this member, and optionally those that follow.

use super::replay::text::{BAD, BOLD, DIM, GOOD, WARNING};
use super::{Target, connect, load, pipe};
use pgfo_api::cluster_events::history::{Found, of_stopped_daemon};
use pgfo_api::events::{ClusterEvent, EventBatch, EventKind};
use pgfo_config::Config;
use pgfo_events::{Incarnation, printable};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_log::analysis::time;
use pgfo_replay::WallNanos;
use pgfo_system::control::{ClientError, Request, StreamPart};
use pgfo_system::os;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

/// How often a follower tries to reach a daemon that is not running.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How far before its last contact a follower resumes. An event can be that much older than its flush.
const RESUME_MARGIN: Duration = Duration::from_secs(600);

/// Arguments of `pgfo events`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 success; 2 the configuration is invalid; 3 the event log cannot be read; 5 too many \
     clients read the events; 7 the daemon is unreachable."
)]
pub struct EventsArgs {
    /// Keeps printing new events until interrupted, also across restarts of the daemon.
    #[arg(long, short)]
    follow: bool,
    /// Prints at most this many past events.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(..=10_000))]
    count: u32,
    /// Searches this far back, such as 2h or 7d.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = humantime::parse_duration)]
    since: Duration,
    /// Prints one JSON object per line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Prints events, each only once.
struct Printer {
    json: bool,
    printed: usize,
    /// The last record whose events were received, and its log.
    position: Option<(Incarnation, u64)>,
    /// Events up to this time are old. The time counts only while no record number of the daemon's log is known.
    old_until: String,
    last_contact: Option<Instant>,
}

impl Printer {
    fn receive(&mut self, batch: &EventBatch) -> io::Result<()> {
        let known = self.position.filter(|(log, _)| *log == batch.log).map(|(_, record)| record);
        let is_new = |event: &&ClusterEvent| match known {
            Some(record) => event.record > Some(record),
            None => event.time > self.old_until,
        };
        let events: Vec<&ClusterEvent> = batch.events.iter().filter(is_new).collect();
        if known.is_some() || !events.is_empty() || batch.events.is_empty() {
            self.position = Some((batch.log, batch.through.max(known.unwrap_or(0))));
        }
        self.last_contact = Some(Instant::now());
        events.into_iter().try_for_each(|event| self.print(event))
    }

    fn print(&mut self, event: &ClusterEvent) -> io::Result<()> {
        self.printed += 1;
        self.old_until.clone_from(&event.time);
        let mut out = pipe::stdout();
        if self.json {
            writeln!(out, "{}", serde_json::to_string(event)?)?;
            return out.flush();
        }
        let style = match event.event {
            EventKind::Promote | EventKind::Switchover | EventKind::Rejoin | EventKind::NewPrimary => GOOD,
            EventKind::Fence
            | EventKind::PrimaryDown
            | EventKind::PromoteFailed
            | EventKind::RejoinFailed => BAD,
            EventKind::Disconnect | EventKind::SwitchoverFailed | EventKind::Pause => WARNING,
            _ if event.run.as_ref().is_some_and(|run| run.exit_code != Some(0)) => WARNING,
            _ => BOLD,
        };
        let (time, word, message) = (&event.time, event.event.word(), printable(event.message.clone()));
        writeln!(out, "{DIM}{time}{DIM:#}  {style}{word:12}{style:#}  {message}")?;
        out.flush()
    }
}

/// Runs the command.
pub fn run(args: &EventsArgs) -> anyhow::Result<Exit> {
    let config = match load(&args.target.config) {
        Ok(config) => config,
        Err(why) => return Ok(Refusal::from(format!("{why:#}")).report()),
    };
    let mut printer =
        Printer { json: args.json, printed: 0, position: None, old_until: String::new(), last_contact: None };
    let mut is_waiting = false;
    loop {
        let contact = printer.last_contact;
        match stream(args, &config, &mut printer) {
            Ok(()) if !args.follow => break,
            Err(ClientError::Sink(why)) if why.kind() == io::ErrorKind::BrokenPipe => return Ok(Exit::Ok),
            Err(ClientError::NotRunning { .. }) if contact.is_none() => {
                let exit = print_stored(args, &config, &mut printer)?;
                if !args.follow {
                    return Ok(exit);
                }
            }
            Ok(()) | Err(ClientError::NotRunning { .. } | ClientError::Unknown { .. }) if args.follow => {}
            Err(ClientError::Stuck { .. }) if contact.is_some() => {}
            Err(ClientError::Refused(why))
                if contact.is_some() && ["busy", "unanswered"].contains(&why.code.as_str()) => {}
            Err(ClientError::Refused(why)) if why.code == "unreadable" => {
                return Ok(Refusal { exit: Exit::Unreadable, why: why.to_string() }.report());
            }
            Ok(()) => break,
            Err(why) => return Ok(Refusal::from(&why).report()),
        }
        if !std::mem::replace(&mut is_waiting, true) || printer.last_contact != contact {
            pgfo_system::eprint_line!("waiting for the daemon of {}", config.node.name);
        }
        if is_output_closed() {
            return Ok(Exit::Ok);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    note_absence(args, &printer);
    Ok(Exit::Ok)
}

fn stream(args: &EventsArgs, config: &Config, printer: &mut Printer) -> Result<(), ClientError> {
    let (count, since) = match printer.last_contact {
        Some(contact) => (u32::MAX, contact.elapsed() + RESUME_MARGIN),
        None => (args.count, args.since),
    };
    let request = Request::Events { count, since_ms: since.as_millis().try_into().ok(), follow: args.follow };
    let mut has_batch = false;
    let streamed = connect(config)?.stream(&request, |part| {
        let StreamPart::Item(item) = part else { return Ok(()) };
        match serde_json::from_value::<Option<EventBatch>>(item)? {
            Some(batch) => {
                has_batch = true;
                printer.receive(&batch)?;
            }
            None if has_batch => printer.last_contact = Some(Instant::now()),
            None => {}
        }
        if is_output_closed() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    });
    streamed.map(drop)
}

/// Prints the events in the log of a daemon that is not running.
fn print_stored(args: &EventsArgs, config: &Config, printer: &mut Printer) -> anyhow::Result<Exit> {
    let (now, age) = (os::wall_now(), i64::try_from(args.since.as_nanos()).unwrap_or(i64::MAX));
    printer.last_contact = Some(Instant::now());
    let trouble =
        match of_stopped_daemon(config, usize::try_from(args.count)?, WallNanos(now.0.saturating_sub(age))) {
            Ok(Found { events, damage }) => {
                events.iter().try_for_each(|event| printer.print(event))?;
                note_absence(args, printer);
                damage.map(|damage| format!("the event log is damaged: {damage}; see `pgfo replay`"))
            }
            Err(why) => Some(format!("the daemon is not running, and {why}")),
        };
    if printer.old_until < time(now) {
        printer.old_until = time(now);
    }
    Ok(trouble.map_or(Exit::Ok, |why| Refusal { exit: Exit::Unreadable, why }.report()))
}

fn note_absence(args: &EventsArgs, printer: &Printer) {
    if printer.printed == 0 && args.count > 0 && !args.json {
        let since = humantime::format_duration(args.since);
        pgfo_system::eprint_line!(
            "there are no events within the last {since}; search further back with --since"
        );
    }
}

/// Returns whether the reader of standard output has gone. A quiet cluster would otherwise keep `pgfo events -f | head` running.
fn is_output_closed() -> bool {
    let stdout = io::stdout();
    let mut output = [PollFd::new(&stdout, PollFlags::empty())];
    poll(&mut output, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) == Ok(1)
}
