//! Watches the local postmaster through a pidfd, so that its exit is detected within a millisecond.

use super::abandoned_instance::stop_if_abandoned;
use super::deleted_directory::stop_if_directory_deleted;
use super::held::Held;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use pgfo_events::Observation;
use pgfo_postgres::guard::procs::Watched;
use pgfo_postgres::guard::protocol::{Postmaster as Named, ProcessId, StartTicks};
use pgfo_postgres::guard::seal;
use pgfo_postgres::{DeathWatch, Postmaster, PostmasterError, Remains, end_of_wal, processes_in, unit_of};
use pgfo_system::os::names_postgres;
use slog::Logger;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The interval for searching for a postmaster while none is running.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs for as long as the process does. Reports when each postmaster appears and exits, the systemd unit that runs it if that
/// differs from `unit`, and the state that it left on disk.
pub async fn watch_postmaster(
    data_dir: PathBuf,
    mut unit: Option<String>,
    observer: Observer,
    held: Held,
    logger: Logger,
) {
    let sealed = || seal::is_sealed(&data_dir).unwrap_or(false);
    let (complaint, unseen) = (Complaint::new(logger.clone()), Complaint::new(logger.clone()));
    let (mut reported_gone, mut reported_remains) = (false, false);
    let mut watched_any = false;
    loop {
        if let Some((watch, watched)) = find(&data_dir, &complaint) {
            held.take(Some(watched));
            watched_any = true;
            let pid = u32::try_from(watch.pid()).unwrap_or(0);
            held.left.take();
            held.orphan.take();
            held.is_restarting.take();
            observer.report(Observation::PostmasterSeen { pid, sealed: sealed() }).await;
            match unit_of(watch.pid()) {
                Ok(found) if found != unit => {
                    unit.clone_from(&found);
                    observer.report(Observation::PostmasterUnit { unit: found }).await;
                }
                Ok(_) => unseen.clear(),
                Err(why) => unseen.say("could not determine which systemd unit runs PostgreSQL", &why),
            }
            let died = tokio::select! {
                died = watch.died() => died,
                never = stop_if_directory_deleted(ProcessId(watch.pid()), &held, &logger) => match never {},
                never = stop_if_abandoned(&data_dir, &logger) => match never {},
            };
            if let Err(why) = died {
                complaint.say("could not wait for the postmaster to exit", &why);
            }
            (reported_gone, reported_remains) = (false, false);
            held.take(None);
        }
        // A failed check is not evidence.
        let gone = matches!(Postmaster::open(&data_dir), Err(PostmasterError::NotRunning { .. }));
        // I2: a postmaster that runs in another directory, or is not visible, is not gone. So the instance that answers is
        // identified first. The guard is heard first too, because its fence may be why a restarted daemon finds no postmaster.
        let known = watched_any || held.answering.is_absent() && !held.awaits_guard.get();
        if held.must_repeat_exit.take() && gone {
            (reported_gone, reported_remains) = (false, false);
        }
        if !reported_gone && gone && known {
            observer.report(Observation::PostmasterGone { sealed: sealed() }).await;
            reported_gone = true;
            // A postmaster that was asked to stop exits after its last process, so the two checks need no pause.
            if held.is_restarting.take() && note_remains(&data_dir, &held, &unseen).await && is_final(&held) {
                reported_remains = report_remains(&data_dir, &observer, &held, &unseen).await;
            }
        } else if reported_gone && gone && !reported_remains {
            reported_remains = report_remains(&data_dir, &observer, &held, &unseen).await;
        } else if gone && held.orphan.get().is_some() {
            let before = held.left();
            note_remains(&data_dir, &held, &unseen).await;
            // An orphan does not replace the directory, so an operator has.
            if !before.zip(held.left()).is_some_and(|(before, now)| now.has_directory_of(&before)) {
                held.left.take();
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_final(held: &Held) -> bool {
    held.orphan.get().is_none() && held.left().is_some_and(|left| left.was_stopped_cleanly())
}

/// Reports the state that PostgreSQL left on disk, once two checks agree: processes that outlive a postmaster may still write
/// for a moment. Returns whether it has been reported. If there is no data, the operator who creates it also starts PostgreSQL.
async fn report_remains(data_dir: &Path, observer: &Observer, held: &Held, complaint: &Complaint) -> bool {
    let before = held.left();
    if !note_remains(data_dir, held, complaint).await {
        return false;
    }
    let Some(found) = held.left() else {
        observer.report(Observation::WalEndRead { end: None }).await;
        return true;
    };
    if before.as_ref() != Some(&found) {
        return false;
    }
    let (clean_shutdown, checkpoint) = (found.was_stopped_cleanly(), found.checkpoint());
    let dir = data_dir.to_path_buf();
    let read = tokio::task::spawn_blocking(move || end_of_wal(&dir, checkpoint)).await;
    let end = read.map_err(io::Error::other).and_then(|read| read).unwrap_or_else(|why| {
        complaint.say("could not determine where the local WAL ends", &why);
        None
    });
    observer.report(Observation::PostgresLeft { clean_shutdown, end }).await;
    true
}

/// Notes the state on disk, and a process that has outlived its postmaster and may still change that state. Returns whether the
/// check succeeded.
pub(crate) async fn note_remains(data_dir: &Path, held: &Held, complaint: &Complaint) -> bool {
    let dir = data_dir.to_path_buf();
    // The disk may hang. The processes are checked first, so that the state is final if none is found.
    let checked = tokio::task::spawn_blocking(move || Ok((orphan_in(&dir), Remains::inspect(&dir)?))).await;
    match checked.map_err(io::Error::other).and_then(|checked| checked) {
        Ok((orphan, found)) => {
            held.orphan.set(orphan);
            held.left.replace(found);
            true
        }
        Err(why) => {
            complaint.say("could not determine how PostgreSQL was stopped", &why);
            false
        }
    }
}

/// Returns a process of PostgreSQL that is known to work in a data directory without a postmaster. If the scan fails, the next start
/// reports the cause.
fn orphan_in(data_dir: &Path) -> Option<ProcessId> {
    processes_in(data_dir)
        .ok()?
        .map_while(Result::ok)
        .find(|process| names_postgres(&process.name) && !process.is_logger())
        .map(|process| ProcessId(process.pid))
}

/// Returns a watch on the postmaster that runs in `data_dir`, and a handle to it. Returns `None` if no postmaster is running or
/// it cannot be watched; the latter is logged.
fn find(data_dir: &Path, complaint: &Complaint) -> Option<(DeathWatch, Watched)> {
    let found = Postmaster::open(data_dir).map(|postmaster| {
        let (pid, start) = (ProcessId(postmaster.pid()), StartTicks(postmaster.start_ticks()));
        let watch = DeathWatch::new(postmaster)?;
        let pidfd = watch.descriptor()?;
        Ok::<_, io::Error>((watch, Watched { postmaster: Named { pid, start }, pidfd }))
    });
    match found {
        Ok(Ok(found)) => {
            complaint.clear();
            return Some(found);
        }
        Err(PostmasterError::NotRunning { .. }) => complaint.clear(),
        Ok(Err(why)) => complaint.say("could not watch the postmaster", &why),
        Err(why) => complaint.say("could not check whether a postmaster is running", &why),
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use slog::{Drain, Never, OwnedKVList, Record, o};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Counts log messages.
    struct Count(Arc<AtomicUsize>);

    impl Drain for Count {
        type Ok = ();
        type Err = Never;

        fn log(&self, _: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
    }

    #[tokio::test]
    async fn an_unreadable_pid_file_is_reported_once_for_each_change() {
        let said = Arc::new(AtomicUsize::new(0));
        let complaint = Complaint::new(Logger::root(Count(said.clone()), o!()));
        let dir = tempfile::tempdir().unwrap();
        let check = |times: usize| {
            for _ in 0..times {
                assert!(find(dir.path(), &complaint).is_none());
            }
            said.load(Ordering::Relaxed)
        };
        let file = dir.path().join("postmaster.pid");
        assert_eq!(check(3), 0, "no postmaster is not an error");
        std::os::unix::fs::symlink(&file, &file).unwrap();
        assert_eq!(check(5), 1);
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
        assert_eq!(check(5), 2, "the problem is a different one");
        std::fs::remove_dir(&file).unwrap();
        assert_eq!(check(5), 2);
        std::os::unix::fs::symlink(&file, &file).unwrap();
        assert_eq!(check(5), 3, "the problem was resolved in between");
    }
}
