//! Records where the data keeps its WAL and its tablespaces, so that a rebuild finds those disks after the data is lost.

use pgfo_actors::sleep_about;
use pgfo_core::MemberView;
use pgfo_postgres::rejoin::record_places;
use slog::{Logger, warn};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

const TICK: Duration = Duration::from_secs(2);

/// Records the places at once and after each start of PostgreSQL, because the operator can move them only while it is stopped.
pub(crate) async fn record(
    data_dir: PathBuf,
    state_dir: PathBuf,
    view: watch::Receiver<MemberView>,
    logger: Logger,
) {
    let started = || view.borrow().answer().map(|answer| answer.postmaster_started);
    loop {
        let (data_dir, state_dir, recorded) = (data_dir.clone(), state_dir.clone(), started());
        let written = tokio::task::spawn_blocking(move || record_places(&data_dir, &state_dir)).await;
        if let Err(why) = written.map_err(std::io::Error::from).flatten() {
            warn!(logger, "could not record where the WAL and the tablespaces are"; "why" => %why);
        }
        while started().is_none_or(|at| Some(at) == recorded) {
            sleep_about(TICK).await;
        }
    }
}
