//! Finds the systemd services that start the PostgreSQL instance of one data directory (L11): the service that owns the running
//! postmaster, and each service whose command line starts that directory. systemd reports the command line, and PostgreSQL's
//! own programs resolve it to a directory.

use super::files::{Owner, USER};
use super::service::{self, Service, file_name, same_file};
use super::systemd;
use anyhow::Context as _;
use pgfo_postgres::format::files::DEBIAN_CLUSTERS;
use pgfo_postgres::{STARTED_BY_PGFO, unit_of};
use pgfo_system::os::is_gone;
use pgfo_system::proc;
use pgfo_system::program::{Limit, Run as _, if_successful};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory of the administrator's units.
pub const UNITS: &str = "/etc/systemd/system";
/// The name of the unit that pgfo writes for an instance without one.
pub const OWN_UNIT: &str = "postgresql-pgfo";
/// A service's main process may run the postmaster through this many wrappers, such as `su` and a shell.
const WRAPPERS_MAX: usize = 2;

/// The origin of a running postmaster.
#[derive(Debug)]
pub enum Origin {
    Service(Service),
    /// pgfo started it, after the decision that `pgfo guard` makes.
    Pgfo,
    /// A login session, a cron job or a container runtime started it.
    Other,
    /// The postmaster has exited.
    Gone,
}

/// Determines what started a postmaster.
pub fn origin(pid: i32) -> anyhow::Result<Origin> {
    let unit = match unit_of(pid) {
        Err(why) if is_gone(&why) => return Ok(Origin::Gone),
        unit => unit.with_context(|| format!("could not read the control group of process {pid}"))?,
    };
    let service = service::show(unit.as_slice())?.pop();
    if service.as_ref().is_some_and(Service::is_pgfo_daemon) {
        return Ok(Origin::Pgfo);
    }
    if let Some(service) = service.filter(|service| owns(service, pid)) {
        return Ok(Origin::Service(service));
    }
    // Files that cannot be read prove nothing, so the origin stays unknown.
    let is_marked = proc::environment(pid)
        .is_ok_and(|variables| variables.contains(&(STARTED_BY_PGFO.into(), "1".into())));
    let shares_service =
        systemd::runs_this_process() && proc::control_groups(pid).ok() == proc::control_groups("self").ok();
    Ok(if is_marked || shares_service { Origin::Pgfo } else { Origin::Other })
}

/// Returns whether the service owns the postmaster. A postmaster that was started manually may remain in the control group of
/// `ssh.service` or `cron.service`. Such a service does not start it again, and must not get a drop-in. A transient service
/// does not survive a reboot.
fn owns(service: &Service, pid: i32) -> bool {
    let parent = |child: &i32| Some(proc::live_stat(child).ok()??.ppid);
    let mut ancestry = std::iter::successors(Some(pid), parent).take(WRAPPERS_MAX + 2);
    service.property("Transient") != "yes"
        && match service.property("MainPID").parse() {
            Ok(0) | Err(_) => matches!(service.property("Type"), "forking" | "oneshot"),
            Ok(main) => ancestry.any(|ancestor| ancestor == main),
        }
}

/// The PostgreSQL instance of a member.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub data_dir: PathBuf,
    pub bin_dir: PathBuf,
}

/// Returns the services that are loaded, the installed ones whose name suggests PostgreSQL, and `more`. A name only makes a
/// service a candidate.
pub fn candidates(more: &[String]) -> anyhow::Result<Vec<Service>> {
    // systemctl fails if no file matches, so one that always exists is listed, too.
    let listed = systemd::run(&[
        "list-unit-files",
        "--no-legend",
        "*postgres*.service",
        "*pg*.service",
        "basic.target",
    ])?;
    let installed = listed.lines().filter_map(|line| line.split_whitespace().next());
    let installed = installed.filter(|name| name.ends_with(".service") && !name.ends_with("@.service"));
    let names = installed.chain(["*.service"]).map(str::to_owned).chain(template_instances());
    service::show(&names.chain(more.iter().cloned()).collect::<Vec<_>>())
}

/// Returns the instances of Debian's and of pgfo's unit. systemd does not list a template instance that is neither enabled nor running.
fn template_instances() -> Vec<String> {
    let names = |dir: &Path| -> Vec<String> {
        // Other distributions have no such directory.
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let is_plain = |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
        entries.filter_map(|entry| entry.file_name().into_string().ok()).filter(is_plain).collect()
    };
    let of_version = |version: String| {
        let clusters = names(&Path::new(DEBIAN_CLUSTERS).join(&version));
        clusters.into_iter().map(move |cluster| format!("postgresql@{version}-{cluster}.service"))
    };
    let own =
        names(Path::new(UNITS)).into_iter().filter(|name| name.starts_with(OWN_UNIT) && !name.contains("@."));
    let own = own.filter_map(|name| Some(name.strip_suffix(".d")?.to_owned()));
    names(Path::new(DEBIAN_CLUSTERS)).into_iter().flat_map(of_version).chain(own).collect()
}

impl Cluster {
    /// Returns whether a service starts this PostgreSQL instance or a different one. `None` means that the command line does
    /// not show which: the service runs a script, or does not run PostgreSQL at all.
    pub fn is_started_by(&self, service: &Service) -> Option<bool> {
        if service.property("Transient") == "yes" {
            return None;
        }
        let of_command = |words: &[&str]| {
            let words: Vec<String> = words.iter().map(|word| expand(word, service)).collect();
            let words: Vec<&str> = words.iter().flat_map(|word| word.split_whitespace()).collect();
            let at = (0..words.len()).find(|at| starts_postgres(&words, *at))?;
            let (program, arguments) = words.get(at..)?.split_first()?;
            match file_name(program) {
                "pg_ctlcluster" => self.is_debian_cluster(arguments),
                _ => self.is_named_by(arguments, service.variable("PGDATA")),
            }
        };
        service.commands("ExecStart").iter().filter_map(|command| of_command(&command.words)).max()
    }

    /// Asks `pg_lsclusters`, which resolves the data directory as `pg_ctlcluster` does.
    fn is_debian_cluster(&self, arguments: &[&str]) -> Option<bool> {
        let mut words = arguments.iter().skip_while(|word| !word.starts_with(|c: char| c.is_ascii_digit()));
        let first = *words.next()?;
        let (version, cluster) = first.split_once(['-', '/']).or_else(|| Some((first, *words.next()?)))?;
        let line = Command::new("pg_lsclusters")
            .args(["--no-header", version, cluster])
            .current_dir("/")
            .run_for_text(Limit::BRIEF)
            .ok()?;
        // The last columns are the data directory and the log file, and both may contain spaces.
        let columns = line.get(line.find(" /")? + 1..)?;
        let mut prefixes = columns.match_indices(' ').map(|(end, _)| columns.split_at(end).0);
        Some(prefixes.any(|dir| same_file(Path::new(dir), &self.data_dir)))
    }

    /// Resolves the arguments of `postgres` or `pg_ctl`. The directory in the arguments may contain only the configuration,
    /// which `postgres -C` then reads.
    fn is_named_by(&self, arguments: &[&str], pgdata: Option<&str>) -> Option<bool> {
        if let Some(dir) = setting(arguments, "data_directory") {
            return is_known(dir).then(|| same_file(Path::new(dir), &self.data_dir));
        }
        let separate = arguments.windows(2).find_map(|pair| match pair {
            ["-D" | "--pgdata", dir] => Some(*dir),
            _ => None,
        });
        let joined =
            || arguments.iter().find_map(|w| w.strip_prefix("--pgdata=").or_else(|| w.strip_prefix("-D")));
        let dir = separate.or_else(joined).or(pgdata).filter(|dir| is_known(dir));
        let file = setting(arguments, "config_file").filter(|file| is_known(file));
        if dir.is_some_and(|dir| same_file(Path::new(dir), &self.data_dir)) && file.is_none() {
            return Some(true);
        }
        let program = self.bin_dir.join("postgres");
        let mut command = match rustix::process::geteuid().is_root() {
            true => Owner::of(&self.data_dir).or_else(|_| Owner::named(USER)).ok()?.command(&program),
            false => Command::new(program),
        };
        command
            .args(["-C", "data_directory", "-D"])
            .arg(dir.map(Path::new).or(file.and_then(|f| Path::new(f).parent()))?);
        command.args(file.map(|file| format!("--config_file={file}")));
        // The program fails if the configuration has errors.
        let resolved = if_successful(command.current_dir("/").run_for_text(Limit::BRIEF)).ok()?;
        resolved.as_deref().or(dir).map(|dir| same_file(Path::new(dir), &self.data_dir))
    }
}

/// Returns whether the word at `at` is a program that starts PostgreSQL. The word `postgres` can also be a user or a directory.
fn starts_postgres(words: &[&str], at: usize) -> bool {
    let (before, rest) = words.split_at(at);
    let Some((word, arguments)) = rest.split_first() else { return false };
    match file_name(word) {
        "pg_ctl" | "pg_ctlcluster" => arguments.iter().any(|word| matches!(*word, "start" | "restart")),
        "postgres" | "postmaster" => {
            matches!(before.last(), None | Some(&("exec" | "--" | "-c")))
                || is_known(word) && Path::new(word).is_file()
        }
        _ => false,
    }
}

/// Returns whether a word is an absolute path without a variable. A variable may come from `EnvironmentFile=`, whose contents
/// systemd does not show.
fn is_known(path: &str) -> bool {
    path.starts_with('/') && !path.contains('$')
}

/// Replaces `$NAME` and `${NAME}` with the service's variables.
fn expand(word: &str, service: &Service) -> String {
    let Some((before, rest)) = word.split_once('$') else { return word.to_owned() };
    let (name, after) = match rest.strip_prefix('{') {
        Some(braced) => braced.split_once('}').unwrap_or((braced, "")),
        None => {
            rest.split_at(rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len()))
        }
    };
    let value = service.variable(name);
    value.map_or_else(|| word.to_owned(), |value| format!("{before}{value}{}", expand(after, service)))
}

/// Returns the value of `-c NAME=VALUE` or `--NAME=VALUE`.
fn setting<'a>(arguments: &[&'a str], name: &str) -> Option<&'a str> {
    arguments.iter().rev().find_map(|word| {
        let (key, value) = word.split_once('=')?;
        (key.trim_start_matches("--").trim_start_matches("-c").replace('-', "_") == name).then_some(value)
    })
}
