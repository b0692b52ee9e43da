//! Watches the local postmaster by pidfd: its death is known within a millisecond.

use super::complaint::Complaint;
use super::held::Held;
use super::homeless::end_homeless;
use super::observer::Observer;
use crate::events::Observation;
use crate::guard::procs::Watched;
use crate::guard::protocol::{Postmaster as Named, ProcessId, StartTicks};
use crate::guard::seal;
use crate::postgres::{DeathWatch, Postmaster, PostmasterError, Remains, end_of_wal, unit_of};
use slog::Logger;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often to look for a postmaster while there is none.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Tells of each postmaster's appearance and death, of the unit that runs it, where that is another than `unit`, and of what it
/// left, for as long as the process lives.
pub async fn watch_postmaster(
    data_dir: PathBuf,
    mut unit: Option<String>,
    observer: Observer,
    held: Held,
    logger: Logger,
) {
    let sealed = || seal::is_sealed(&data_dir).unwrap_or(false);
    let (complaint, unseen) = (Complaint::new(logger.clone()), Complaint::new(logger.clone()));
    let (mut told_gone, mut told_left) = (false, false);
    let mut watched_any = false;
    loop {
        if let Some((watch, watched)) = find(&data_dir, &complaint) {
            held.take(Some(watched));
            watched_any = true;
            let pid = u32::try_from(watch.pid()).unwrap_or(0);
            held.left.take();
            observer.tell(Observation::PostmasterSeen { pid, sealed: sealed() }).await;
            match unit_of(watch.pid()) {
                Ok(found) if found != unit => {
                    unit.clone_from(&found);
                    observer.tell(Observation::PostmasterUnit { unit: found }).await;
                }
                Ok(_) => unseen.clear(),
                Err(why) => unseen.say("can't tell which unit runs PostgreSQL", &why),
            }
            let died = tokio::select! {
                died = watch.died() => died,
                never = end_homeless(&held, &logger) => match never {},
            };
            if let Err(why) = died {
                complaint.say("can't wait for the postmaster's end", &why);
            }
            (told_gone, told_left) = (false, false);
            held.take(None);
        }
        // Not being able to look is no evidence.
        let gone = matches!(Postmaster::open(&data_dir), Err(PostmasterError::NotRunning { .. }));
        // I2: one that runs elsewhere, or out of sight, is not gone. So whoever answers is looked at first.
        let known = watched_any || held.answering.is_nobody();
        if !told_gone && gone && known {
            observer.tell(Observation::PostmasterGone { sealed: sealed() }).await;
            told_gone = true;
        } else if told_gone && gone && !told_left {
            told_left = tell_left(&data_dir, &observer, &held, &unseen).await;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Tells how PostgreSQL was left, once two looks find the same: what outlives a postmaster may write for a moment. Returns
/// whether that is done. Where there is none, whoever puts one there starts it.
async fn tell_left(data_dir: &Path, observer: &Observer, held: &Held, complaint: &Complaint) -> bool {
    let dir = data_dir.to_path_buf();
    // Its disk may hang.
    let looked = tokio::task::spawn_blocking(move || Remains::look(&dir)).await;
    let found = match looked.map_err(io::Error::other).and_then(|looked| looked) {
        Ok(Some(found)) => found,
        Ok(None) => {
            held.left.take();
            observer.tell(Observation::WalEndRead { end: None }).await;
            return true;
        }
        Err(why) => {
            complaint.say("can't tell how PostgreSQL was left", &why);
            return false;
        }
    };
    let (in_order, checkpoint) = (found.was_stopped_in_order(), found.checkpoint());
    let before = held.left.replace(Some(found));
    if before != *held.left.borrow() {
        return false;
    }
    let dir = data_dir.to_path_buf();
    let read = tokio::task::spawn_blocking(move || end_of_wal(&dir, checkpoint)).await;
    let end = read.map_err(io::Error::other).and_then(|read| read).unwrap_or_else(|why| {
        complaint.say("can't tell where its WAL ends", &why);
        None
    });
    observer.tell(Observation::PostgresLeft { in_order, end }).await;
    true
}

/// Returns a watch over the postmaster that runs in `data_dir`, and a hold on it; `None` if none does, or it can't be
/// watched, which is said.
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
        Ok(Err(why)) => complaint.say("can't watch the postmaster", &why),
        Err(why) => complaint.say("can't look for the postmaster", &why),
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use slog::{Drain, Never, OwnedKVList, Record, o};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Counts what is said.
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
    async fn a_torn_pid_file_is_complained_of_once_a_change() {
        let said = Arc::new(AtomicUsize::new(0));
        let complaint = Complaint::new(Logger::root(Count(said.clone()), o!()));
        let dir = tempfile::tempdir().unwrap();
        let look = |times: usize| {
            for _ in 0..times {
                assert!(find(dir.path(), &complaint).is_none());
            }
            said.load(Ordering::Relaxed)
        };
        let file = dir.path().join("postmaster.pid");
        assert_eq!(look(3), 0, "nothing runs, nothing is wrong");
        std::fs::write(&file, "\n").unwrap();
        assert_eq!(look(5), 1);
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
        assert_eq!(look(5), 2, "something else is wrong");
        std::fs::remove_dir(&file).unwrap();
        assert_eq!(look(5), 2);
        std::fs::write(&file, "\n").unwrap();
        assert_eq!(look(5), 3, "it was well in between");
    }
}
