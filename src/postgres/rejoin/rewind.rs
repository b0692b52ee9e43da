//! Runs `pg_rewind`, first as a dry run and then for real.

use super::Job;
use super::coverage::RewindProof;
use super::error::{RejoinError, at};
use super::histories::{Stretch, file_name, parse_name};
use super::mounts::LOST_AND_FOUND;
use super::own::Own;
use super::plan::begins_at;
use super::primary::Primary;
use super::progress::Meter;
use super::room::is_data;
use super::tools::{STALL_MAX, Tools, last_words, succeeded};
use crate::stall::{Stall, group_work};
use crate::{CommandReport, ConnInfo};
use pgfo_events::rejoin::{News, Step};
use pgfo_events::{Lsn, Timeline};
use std::path::Path;
use std::time::Duration;
use tokio::sync::Notify;

/// A primary whose host is silent for this long has usually been replaced.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// Begins the line with which `pg_rewind` ends its planning. It then only reads the source.
const NEEDS: &str = "need to copy ";

/// The result of a dry run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Trial {
    /// The position and timeline of the last common checkpoint, or `None` if `pg_rewind` finds that no rewind is required.
    pub(super) checkpoint: Option<(Lsn, Timeline)>,
    pub(super) copy_bytes: u64,
}

/// Runs `pg_rewind` as a dry run until it knows what to copy, because even a dry run would then fetch all of that. The only change is that missing WAL files are added: `fetch` copies a file to the given path,
/// and returns whether it succeeded.
pub(super) fn trial(
    tools: &Tools,
    job: &Job,
    data: &Path,
    own: &Own,
    fetch: &dyn Fn(&str, &Path) -> Result<bool, RejoinError>,
) -> Result<Trial, RejoinError> {
    let (segment_bytes, mut fetched) = (own.control.segment_bytes, 0);
    let wal = data.join("pg_wal");
    loop {
        let (mut said, planned) = (String::new(), Notify::new());
        let mut hear = |bytes: &[u8]| {
            said.push_str(&String::from_utf8_lossy(bytes));
            if said.split_once(NEEDS).is_some_and(|(_, rest)| rest.contains('\n')) {
                planned.notify_one();
            }
        };
        let report = rewind(tools, job, data, &["--dry-run", "--progress"], &mut hear, planned.notified());
        let Some(report) = report else { return Ok(parse(&said)) };
        let Err(why) = succeeded("pg_rewind", &report) else { return Ok(parse(&said)) };
        if failed_outside_the_data(&said, data) {
            return Ok(parse(&said));
        }
        let Some(file) = lacking(&said) else { return Err(why) };
        let Some((timeline, number)) = parse_name(file, segment_bytes) else { return Err(why) };
        if wal.join(file).exists() || !fetch(file, &wal.join(file))? {
            return Err(why);
        }
        // Each dry run reads the WAL again up to the first missing file, so the number of files is doubled each time.
        let (ahead, last) = (fetched, own.end.0 / segment_bytes);
        let earlier: Vec<u64> = (0..number).rev().take(ahead).collect();
        fetched += 1;
        for numbers in [earlier, (number + 1..last).take(ahead).collect()] {
            for file in
                numbers.iter().map(|number| file_name(timeline, Lsn(number * segment_bytes), segment_bytes))
            {
                if wal.join(&file).exists() || !fetch(&file, &wal.join(&file))? {
                    break;
                }
                fetched += 1;
            }
        }
    }
}

/// Rewinds the data in a directory. The alias timeline may exist afterwards.
pub(super) fn run(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    data: &Path,
    proof: RewindProof,
    on_news: &mut dyn FnMut(News),
) -> Result<(), RejoinError> {
    proof.apply(tools, primary, data)?;
    let mut meter = Meter::new(Step::Rewind);
    let mut hear = |bytes: &[u8]| meter.read(bytes).into_iter().for_each(|it| on_news(News::Progress(it)));
    let report = rewind(tools, job, data, &["--progress"], &mut hear, std::future::pending());
    let report = report.ok_or_else(|| RejoinError::Failed("pg_rewind was stopped".to_owned()))?;
    succeeded("pg_rewind", &report)?;
    // `pg_rewind` also succeeds if it finds nothing to do.
    let Some(begin) = begins_at(data) else {
        let said = last_words(&report.output_tail);
        return Err(RejoinError::Failed(format!("pg_rewind did not detect the divergence: {said}")));
    };
    let needed = proof.control().redo.min(proof.fork());
    if begin > needed {
        return Err(RejoinError::Failed(format!(
            "the rewound data needs the WAL since {needed}, but its recovery would begin at {begin}"
        )));
    }
    Ok(())
}

/// Returns `None` if `enough` completes before the program.
fn rewind(
    tools: &Tools,
    job: &Job,
    data: &Path,
    more: &[&str],
    said: &mut dyn FnMut(&[u8]),
    enough: impl Future<Output = ()>,
) -> Option<CommandReport> {
    let relay = tools.relay_if_full(&job.primary_connector);
    let (source, password) =
        relay.as_ref().map_or_else(|| source(job), |(relayed, _)| (relayed.clone(), None));
    let (source, target) =
        (format!("--source-server={source}"), format!("--target-pgdata={}", data.display()));
    let mut arguments = vec![source.as_str(), &target, "--no-ensure-shutdown"];
    arguments.extend(more);
    let env = password.as_deref().map(|password| ("PGPASSWORD", password));
    let (stall, ignored) = (Stall { max: STALL_MAX, work: &group_work }, &mut |_: &[u8]| {});
    tools.wait(async {
        tokio::select! {
            report = tools.running(stall, "pg_rewind", &arguments, env.as_slice(), ignored, said) => Some(report),
            () = enough => None,
        }
    })
}

/// Returns the connection string for PostgreSQL's programs and, separately, the password. Command-line arguments are visible to
/// all users.
pub(super) fn source(job: &Job) -> (String, Option<String>) {
    ConnInfo::password_apart(&job.primary_connector.conninfo().for_program("pgfo rejoin", SILENCE_MAX))
}

fn parse(said: &str) -> Trial {
    let after = |words: &str| said.split_once(words).and_then(|(_, rest)| rest.split_whitespace().next());
    let checkpoint = said.split_once("last common checkpoint at ").and_then(|(_, rest)| {
        let mut words = rest.split_whitespace();
        Some((words.next()?.parse().ok()?, Timeline(words.nth(2)?.parse().ok()?)))
    });
    let megabytes: u64 = after(NEEDS).and_then(|number| number.parse().ok()).unwrap_or(0);
    Trial { checkpoint, copy_bytes: megabytes << 20 }
}

/// Returns whether a dry run in the data directory failed on a file that the real run in the work area will not see. Examples
/// are `lost+found`, and a `log` that is a link on this host but a directory on the primary.
fn failed_outside_the_data(said: &str, data: &Path) -> bool {
    let Some((_, rest)) = said.split_once("reading target file list") else { return false };
    if rest.contains(NEEDS) {
        return false;
    }
    let Some(file) = rest.split('"').nth(1).map(Path::new) else { return false };
    let file = file.strip_prefix(data).unwrap_or(file);
    let first = file.iter().next().and_then(|first| first.to_str()).filter(|_| file.is_relative());
    let in_mount_point = file.ends_with(LOST_AND_FOUND)
        && file.ancestors().all(|dir| dir.as_os_str().is_empty() || !data.join(dir).is_symlink());
    first.is_some_and(|first| !is_data(first) || in_mount_point)
}

/// Returns the WAL file that `pg_rewind` could not open.
fn lacking(said: &str) -> Option<&str> {
    let (_, rest) = said.split_once("could not open file \"")?;
    let file = rest.split('"').next()?.rsplit('/').next()?;
    (file.len() == 24 && file.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(file)
}

/// An upper bound on the size of a checkpoint record.
const CHECKPOINT_BYTES_MAX: u64 = 256;

/// Returns the redo position of a checkpoint.
pub(super) fn redo_of(
    tools: &Tools,
    wal: &Path,
    (checkpoint, line): (Lsn, Timeline),
    own: &Own,
) -> Result<Lsn, RejoinError> {
    // With archiving, a promotion renames the last segment of the old timeline. The first one of the new timeline begins with its WAL.
    let segment_bytes = own.control.segment_bytes;
    let later = own.history.iter().map(|it| it.timeline).filter(|it| *it > line);
    let has_file = |it: &Timeline| wal.join(file_name(*it, checkpoint, segment_bytes)).exists();
    let line = std::iter::once(line).chain(later).find(has_file).unwrap_or(line);
    let record = Stretch { timeline: line, from: checkpoint, to: Lsn(checkpoint.0 + CHECKPOINT_BYTES_MAX) };
    let arguments = record.dump_arguments(wal, segment_bytes);
    let arguments: Vec<&str> = ["-n", "1"].into_iter().chain(arguments.iter().map(String::as_str)).collect();
    let said = tools.text("pg_waldump", &arguments)?;
    let redo = said.split_once(" redo ").and_then(|(_, rest)| rest.split(';').next()?.trim().parse().ok());
    redo.ok_or_else(|| {
        at("could not read the checkpoint record in", wal)(format!(
            "no checkpoint record at {checkpoint}: {said}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_reports_checkpoint_size_and_missing_wal() {
        let said = "pg_rewind: connected to server\npg_rewind: servers diverged at WAL location 0/3000148 on timeline 1\n\
                    pg_rewind: rewinding from last common checkpoint at 0/2000060 on timeline 1\n\
                    pg_rewind: need to copy 53 MB (total source directory size is 67 MB)\n";
        assert_eq!(
            parse(said),
            Trial { checkpoint: Some((Lsn(0x200_0060), Timeline(1))), copy_bytes: 53 << 20 }
        );
        let said = "pg_rewind: error: could not open file \"/d/pg_wal/000000010000000000000002\": No such file or directory\n\
                    pg_rewind: fatal: could not find previous WAL record at 0/2FFFFF8";
        assert_eq!(lacking(said), Some("000000010000000000000002"));
        assert_eq!(lacking("could not open file \"/d/global/pg_control\": Permission denied"), None);
    }
}
