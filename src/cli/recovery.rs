//! Recovers a backup with the WAL archive, and checks that the recovery has got as far as it should.

use crate::keys;
use anyhow::Context as _;
use pgfo_events::{Lsn, Timeline};
use pgfo_host::exit::Refusal;
use pgfo_postgres::format::control_data::field;
use pgfo_postgres::{Archive, Found, Postmaster, parse_history, segment_name, timeline_of_file};
use pgfo_system::control_file::ControlFile;
use pgfo_system::limited::read_to_string;
use pgfo_system::program::{Limit, Run as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(crate) const RECOVERY_SIGNAL: &str = "recovery.signal";
/// The values of a target that end the recovery with the backup, and at the first file that the archive lacks.
const END_OF_BACKUP: &str = "backup";
const FIRST_GAP: &str = "gap";
/// The reason that a timeline history file gives for a fork without a recovery target. PostgreSQL never translates it.
const PROMOTION: &str = "no recovery target specified";
/// The search behind a gap tries this many segments in a row, and then doubles the distance as many times.
const PROBES: u64 = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The names of the options with which the operator controls a recovery.
#[derive(Clone, Copy)]
pub(crate) struct OptionNames {
    pub(crate) target: &'static str,
    pub(crate) archive: &'static str,
    pub(crate) timeline: &'static str,
}

/// The recovery of a backup. The data always gets a new timeline, so that its WAL overwrites none in the archive.
pub(crate) struct Recovery<'a> {
    pub(crate) data: &'a Path,
    /// The content of `backup_label`.
    pub(crate) label: Option<&'a str>,
    /// The `restore_command`, which is empty without an archive.
    pub(crate) command: &'a str,
    /// A target that is [`normalized`].
    pub(crate) target: Option<&'a str>,
    pub(crate) timeline: Option<&'a str>,
    pub(crate) names: OptionNames,
}

/// Returns a target in the form that [`Recovery`] takes. `option` is its name for the operator.
pub(crate) fn normalized(target: &str, option: &str) -> Result<String, Refusal> {
    if [END_OF_BACKUP, FIRST_GAP].contains(&target) || target.parse::<Lsn>().is_ok() {
        return Ok(target.to_owned());
    }
    let invalid = || format!("{option}: {target:?} is not a time such as 2027-01-15 09:30:00+00");
    // `date` takes an empty text for midnight.
    Ok(utc(target).ok().take_if(|_| !target.trim().is_empty()).ok_or_else(invalid)?)
}

/// Returns the setting with which PostgreSQL stops at a target.
pub(crate) fn setting_of(target: &str) -> Option<(&'static str, &str)> {
    match target {
        FIRST_GAP => None,
        END_OF_BACKUP => Some(("recovery_target", "immediate")),
        _ if target.parse::<Lsn>().is_ok() => Some(("recovery_target_lsn", target)),
        _ => Some(("recovery_target_time", target)),
    }
}

impl<'a> Recovery<'a> {
    /// Returns the target, if it is a time or a position.
    fn point(&self) -> Option<&'a str> {
        self.target.filter(|it| ![END_OF_BACKUP, FIRST_GAP].contains(it))
    }

    fn followed(&self) -> Option<&'a str> {
        self.timeline.or((self.target == Some(END_OF_BACKUP)).then_some("current"))
    }

    /// Checks that the target can be reached, and returns the settings for the start.
    pub(crate) fn prepare(&self) -> Result<Vec<(&'static str, &'a str)>, Refusal> {
        let Self { label, command, target, names, .. } = *self;
        if self.point().is_some() && command.is_empty() {
            return Err(
                format!("a restore to a point in time needs the WAL archive: set {}", names.archive).into()
            );
        }
        let time = self.point().filter(|it| it.parse::<Lsn>().is_err());
        let begun = label.and_then(|label| utc(&field::<String>(label, "START TIME")?).ok());
        if let Some((_, begun)) = time.zip(begun).filter(|(time, begun)| *time < begun.as_str()) {
            return Err(format!(
                "the backup began at {begun}, after {}: restore an earlier backup",
                names.target
            )
            .into());
        }
        if let Some(label) = label.filter(|_| target != Some(END_OF_BACKUP) && !command.is_empty()) {
            require_archived(self.data, label, command, names)?;
        }
        let mut settings = vec![("hot_standby", "off"), ("recovery_target_action", "promote")];
        settings.push(("restore_command", if command.is_empty() { "false" } else { command }));
        settings.extend(target.and_then(setting_of));
        settings.extend(self.followed().map(|timeline| ("recovery_target_timeline", timeline)));
        Ok(settings)
    }

    /// Returns the history file of the timeline that the recovery has created.
    pub(crate) fn history(&self) -> anyhow::Result<PathBuf> {
        let histories = wal_files(self.data)?
            .into_iter()
            .filter(|file| file.extension().is_some_and(|end| end == "history"));
        histories.max().context("the recovery has created no timeline")
    }

    /// Checks that the finished recovery has got as far as it should. Without `is_own_target`, another tool may have set a target.
    pub(crate) fn check_end(&self, is_own_target: bool) -> Result<(), Refusal> {
        let (history, timeline) = (self.history()?, self.followed());
        if let Some(label) = self.label.filter(|_| self.point().is_some() && timeline.is_none()) {
            require_one_branch(&history, field(label, "START TIMELINE").unwrap_or(1), self.names)?;
        }
        if is_own_target && self.target.is_none() && !self.command.is_empty() {
            require_no_gap(self.data, self.command, &history, timeline, self.names)?;
        }
        Ok(())
    }

    /// Describes where the recovery ends.
    pub(crate) fn end(&self) -> &'a str {
        match self.target {
            _ if self.target == Some(END_OF_BACKUP) || self.command.is_empty() => "the end of the backup",
            Some(FIRST_GAP) => "the first file that the WAL archive lacks",
            target => target.unwrap_or("the end of the WAL archive"),
        }
    }
}

/// Waits until a starting instance accepts connections, and returns false if it exits instead.
pub(crate) fn await_ready(data: &Path, meanwhile: impl Fn()) -> bool {
    let is_ready = || {
        read_to_string(data.join("postmaster.pid"))
            .is_ok_and(|it| it.lines().nth(7).map(str::trim) == Some("ready"))
    };
    while !is_ready() {
        if Postmaster::open(data).is_err() {
            return false;
        }
        meanwhile();
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

fn wal_files(data: &Path) -> anyhow::Result<Vec<PathBuf>> {
    pgfo_system::os::entries(&data.join("pg_wal")).context("could not read pg_wal")
}

pub(crate) fn look_up(data: &Path, command: &str, file: &str) -> Result<Found, Refusal> {
    let archive = Archive {
        data_dir: data.to_owned(),
        archive_command: String::new(),
        restore_command: command.to_owned(),
        system_id: ControlFile::read(data).context("could not read the backup's control file")?.system_id(),
        timeline: timeline_of_file(file).context("the name of a WAL file is malformed")?,
    };
    keys::runtime()?.block_on(archive.look_up(file)).map_err(Refusal::refused)
}

/// PostgreSQL takes an empty or foreign archive for one that ends with the backup, and would silently lose the later commits.
fn require_archived(
    data: &Path,
    label: &str,
    command: &str,
    OptionNames { target, archive, .. }: OptionNames,
) -> Result<(), Refusal> {
    let start = field::<String>(label, "START WAL LOCATION");
    let segment = start.as_deref().and_then(|it| it.strip_suffix(')')?.rsplit(' ').next());
    let segment = segment.context("backup_label is malformed")?;
    if look_up(data, command, segment)? == Found::Intact {
        return Ok(());
    }
    Err(Refusal::refused(format!(
        "the WAL archive lacks {segment}, with which the backup begins: name the backup's archive in {archive}, or set \
         {target}={END_OF_BACKUP} to do without the later commits"
    )))
}

/// After an earlier restore, two branches have the same times, and the latest timeline lacks the commits that this restore has undone.
fn require_one_branch(
    history: &Path,
    start: u32,
    OptionNames { timeline, .. }: OptionNames,
) -> Result<(), Refusal> {
    let text = read_to_string(history).context("could not read the new timeline's history")?;
    let forks: Vec<(u32, &str)> = text
        .lines()
        .filter_map(|line| {
            let mut fields = line.splitn(3, '\t');
            Some((fields.next()?.parse().ok()?, fields.nth(1)?))
        })
        .collect();
    // The last fork is that of this recovery.
    let restore = forks.windows(2).rfind(|pair| pair[0].0 >= start && pair[0].1 != PROMOTION);
    restore.map_or(Ok(()), |pair| {
        Err(Refusal::refused(format!(
            "the target lies after that of an earlier restore, which has created timeline {}: set {timeline}={} for the \
             commits that it has undone, or {timeline}=latest for those of the restored cluster",
            pair[1].0,
            pair[1].0 - 1
        )))
    })
}

/// PostgreSQL also takes a missing or damaged segment for the end of the archive. `history` is the file of the new timeline.
fn require_no_gap(
    data: &Path,
    command: &str,
    history: &Path,
    followed: Option<&str>,
    OptionNames { target, .. }: OptionNames,
) -> Result<(), Refusal> {
    let name_of = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let forks = parse_history(&read_to_string(history).context("could not read the new timeline's history")?);
    let (Timeline(ended_on), end) = *forks.last().context("the new timeline has no parent")?;
    // The new timeline follows the latest one in the archive.
    let wanted = match followed {
        Some(timeline) if timeline != "latest" => timeline.parse().unwrap_or(ended_on),
        _ => timeline_of_file(&name_of(history)).map_or(ended_on, |new| new.0 - 1),
    };
    let segment: Option<PathBuf> =
        wal_files(data)?.into_iter().find(|it| name_of(it).len() == 24 && it.is_file());
    let bytes = segment.and_then(|it| it.metadata().ok()).map(|it| it.len()).filter(|it| *it > 0);
    let bytes = bytes.context("could not determine the size of a WAL segment")?;
    let next = end.0.div_ceil(bytes);
    let mut later = (ended_on < wanted).then(|| format!("timeline {wanted}"));
    for number in (0..PROBES).chain((0..PROBES).map(|step| PROBES << step)).map(|distance| next + distance) {
        let file = segment_name(Timeline(ended_on), Lsn(number * bytes), bytes);
        if later.is_none() && look_up(data, command, &file)? != Found::Absent {
            later = Some(file);
        }
    }
    later.map_or(Ok(()), |later| {
        Err(Refusal::refused(format!(
            "the recovery ended at {end} on timeline {ended_on}, but the WAL archive goes on with {later}: put the missing file back, \
             restore a later backup, or set {target}={FIRST_GAP} to do without the later commits"
        )))
    })
}

/// Returns a time in a form that PostgreSQL reads, and that sorts as text. A time without a zone is in UTC.
fn utc(time: &str) -> anyhow::Result<String> {
    output(Command::new("date").args(["--utc", "--date", time, "+%F %T.%6N+00"]))
}

pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .run(Limit::BRIEF)
        .with_context(|| format!("could not run {}", command.get_program().display()))?;
    let failure = || pgfo_postgres::start_error(&String::from_utf8_lossy(&output.stderr)).unwrap_or_default();
    anyhow::ensure!(output.status.success(), "{} failed: {}", command.get_program().display(), failure());
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}
