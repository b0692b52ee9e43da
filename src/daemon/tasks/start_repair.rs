//! Sets a rejected configuration line aside if it keeps the local instance from starting while the cluster has no primary. The
//! same applies to a standby that grants no session, whose freeze cannot ask for that line.

use pgfo_actors::sleep_about;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_postgres::rejected_line::{LINES_MAX, RejectedLine};
use pgfo_postgres::setting_at_start;
use pgfo_system::blocking::blocking;
use slog::{Logger, warn};
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(5);

/// Runs for as long as the daemon does.
pub(crate) async fn run(config: watch::Receiver<Config>, view: watch::Receiver<MemberView>, logger: Logger) {
    let (mut was_needed, mut lines, mut last_error) = (false, 0, None);
    loop {
        sleep_about(INTERVAL).await;
        let is_needed = is_needed(&view.borrow());
        // The other members get one interval to elect a primary without this one.
        let is_due = std::mem::replace(&mut was_needed, is_needed) && is_needed;
        let Some(postgres) = is_due.then(|| config.borrow().postgres.clone()).flatten() else {
            lines = 0;
            continue;
        };
        while lines < LINES_MAX {
            let (bin_dir, data_dir) = (postgres.bin_directory.clone(), postgres.data_directory.clone());
            let changed = blocking(move || {
                let rejected = setting_at_start(&bin_dir, &data_dir, "port")?
                    .err()
                    .and_then(|why| RejectedLine::named_in(&why));
                rejected.map(|line| line.set_aside(&data_dir).map(|()| line)).transpose()
            });
            match changed.await.map_err(|why| why.to_string()) {
                Ok(Some(line)) => {
                    warn!(logger, "set a line aside that PostgreSQL rejects"; "file" => %line.file.display(), "line" => line.number)
                }
                Err(why) if last_error.replace(why.clone()).as_ref() != Some(&why) => {
                    warn!(logger, "could not set a rejected line aside"; "why" => why)
                }
                Ok(None) | Err(_) => break,
            }
            lines += 1;
        }
    }
}

fn is_needed(view: &MemberView) -> bool {
    let is_managed = view.settings.automatic && view.pause_known().is_none() && !view.has_left(view.me());
    is_managed && (view.local.runs == Some(false) || view.sessionless().is_some()) && view.quorum_holds_down()
}
