//! Describes a service as systemd has loaded it, using `systemctl show`, and checks whether it runs `pgfo guard` before it
//! starts (L11). This module does not read unit files, because only systemd knows which files apply, and in which order.

use super::systemd;
use pgfo_config::Placement;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const PROPERTIES: &str = "--property=Id,LoadState,UnitFileState,Transient,Type,MainPID,NeedDaemonReload,FragmentPath,\
                          DropInPaths,Environment,ExecCondition,ExecStartPre,ExecStart,WantedBy,RequiredBy";
/// The name of pgfo's drop-in in a unit's directory.
pub const DROP_IN_NAME: &str = "pgfo.conf";
/// Programs that run their last arguments as a command and pass on its exit status.
pub(super) const WRAPPERS: [&str; 7] = ["runuser", "su", "sudo", "setpriv", "env", "sh", "bash"];

/// One service.
#[derive(Clone, Debug)]
pub struct Service {
    pub name: String,
    properties: Vec<(String, String)>,
}

/// One command line of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceCommand<'s> {
    /// The program and its arguments. systemd shows them without quotes, so an argument with spaces is several words.
    pub words: Vec<&'s str>,
    /// Whether the line has the prefix `-`.
    ignores_failure: bool,
}

/// Why a service may start PostgreSQL without `pgfo guard`.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Unguarded {
    #[display("does not run `pgfo guard` before it starts PostgreSQL")]
    Missing,
    #[display("starts PostgreSQL even if `pgfo guard` fails")]
    FailureIgnored,
    #[display("runs `pgfo guard` with a different configuration file, {}", _0.display())]
    OtherConfiguration(PathBuf),
    /// The unit files differ from what systemd has loaded, and the files take effect at the next boot.
    #[display("was changed on disk and not reloaded, so it may not run `pgfo guard` after a reboot")]
    NotReloaded,
    /// The drop-in is under `/run`, which is emptied at the next boot.
    #[display("runs `pgfo guard` only until the next reboot, because its drop-in is under /run")]
    UntilReboot,
}

/// Returns the loaded services that have one of these names or match one of these patterns, sorted by name.
pub fn show(names: &[String]) -> anyhow::Result<Vec<Service>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let arguments: Vec<&str> =
        ["show", "--all", PROPERTIES, "--"].into_iter().chain(names.iter().map(String::as_str)).collect();
    Ok(parse(&systemd::run(&arguments)?))
}

/// Reads the output of `systemctl show`.
pub fn parse(text: &str) -> Vec<Service> {
    let service = |block: &str| {
        let pairs = block.lines().filter_map(|line| line.split_once('='));
        let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let service = Service { name: String::new(), properties };
        let name = service.property("Id").to_owned();
        (service.property("LoadState") == "loaded" && !name.is_empty()).then_some(Service { name, ..service })
    };
    let mut services: Vec<Service> = text.split("\n\n").filter_map(service).collect();
    services.sort_by(|one, other| one.name.cmp(&other.name));
    services.dedup_by(|one, other| one.name == other.name);
    services
}

impl Service {
    /// Returns a property, or an empty string if systemd did not show it.
    pub fn property(&self, key: &str) -> &str {
        self.values(key).next().unwrap_or_default()
    }

    fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.properties.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Returns the command lines of a property such as `ExecStart`.
    pub fn commands(&self, key: &str) -> Vec<ServiceCommand<'_>> {
        self.values(key).filter_map(ServiceCommand::parse).collect()
    }

    /// Returns a variable that `Environment=` sets.
    pub fn variable(&self, name: &str) -> Option<&str> {
        let assignments = self.property("Environment").split_whitespace();
        assignments.rev().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns the unit file and its drop-ins.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        let drop_ins = self.property("DropInPaths").split_whitespace();
        drop_ins.chain([self.property("FragmentPath")]).map(Path::new)
    }

    /// Returns whether the service runs pgfo's daemon.
    pub fn is_pgfo_daemon(&self) -> bool {
        self.commands("ExecStart")
            .iter()
            .any(|command| matches!(command.pgfo_arguments(), Some(["daemon", ..])))
    }

    /// Returns why the commands that systemd has loaded do not include `pgfo guard` with this configuration.
    pub fn lacks_guard(&self, config: &Path) -> Option<Unguarded> {
        let mut why = Unguarded::Missing;
        for command in
            ["ExecCondition", "ExecStartPre", "ExecStart"].iter().flat_map(|key| self.commands(key))
        {
            match command.guard_configuration().as_deref() {
                Some(used) if same_file(used, config) && !command.ignores_failure => return None,
                Some(used) if same_file(used, config) => why = Unguarded::FailureIgnored,
                Some(used) if why == Unguarded::Missing => why = Unguarded::OtherConfiguration(used.into()),
                _ => {}
            }
        }
        Some(why)
    }

    /// Returns why the service may start without `pgfo guard`, now or after the next boot.
    pub fn unguarded(&self, config: &Path) -> Option<Unguarded> {
        let is_volatile = |file: &Path| file.starts_with("/run") && file.ends_with(DROP_IN_NAME);
        self.lacks_guard(config)
            .or_else(|| (self.property("NeedDaemonReload") == "yes").then_some(Unguarded::NotReloaded))
            .or_else(|| self.files().any(is_volatile).then_some(Unguarded::UntilReboot))
    }
}

impl<'s> ServiceCommand<'s> {
    /// Reads `{ path=PROGRAM ; argv[]=WORD… ; ignore_errors=no ; … }`.
    fn parse(value: &'s str) -> Option<Self> {
        let (program, rest) = value.strip_prefix("{ path=")?.split_once(" ; argv[]=")?;
        let (arguments, flags) = rest.rsplit_once(" ; ignore_errors=")?;
        let arguments = arguments.split_whitespace().skip(1).map(|word| word.trim_matches(['"', '\'']));
        Some(Self {
            words: [program].into_iter().chain(arguments).collect(),
            ignores_failure: !flags.starts_with("no"),
        })
    }

    /// Returns the arguments of pgfo, if the command runs it directly or through a wrapper.
    fn pgfo_arguments(&self) -> Option<&[&'s str]> {
        // A user or a directory may be called pgfo, too.
        let runs_pgfo = |pair: &[&str]| matches!(pair, [program, "guard" | "postgres" | "daemon"] if file_name(program).starts_with("pgfo"));
        let at = self.words.windows(2).position(runs_pgfo)?;
        (at == 0 || WRAPPERS.contains(&file_name(self.words.first()?))).then(|| self.words.split_at(at + 1).1)
    }

    /// Returns the configuration file that the command uses to decide how PostgreSQL may start. With any other argument, such
    /// as `--dry-run` or `|| true`, the command does not count as the guard.
    fn guard_configuration(&self) -> Option<PathBuf> {
        let (["guard", options @ ..] | ["postgres", "start", options @ ..]) = self.pgfo_arguments()? else {
            return None;
        };
        match *options {
            [] => Some(Placement::First.config()),
            ["--config" | "-c", path] => Some(path.into()),
            [option] => option.strip_prefix("--config=").map(PathBuf::from),
            _ => None,
        }
    }
}

/// Returns the last component of a path.
pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns whether two paths refer to the same file or directory. Paths that cannot be examined are compared by name.
pub fn same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).map(|meta| (meta.dev(), meta.ino()));
    match (identity(one), identity(other)) {
        (Ok(one), Ok(other)) => one == other,
        _ => one == other,
    }
}
