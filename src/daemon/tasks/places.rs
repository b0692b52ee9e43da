//! Records where the data keeps its WAL and its tablespaces, so that a rebuild finds those disks after the data is lost.

use crate::core::MemberView;
use crate::rejoin::record_places;
use slog::{Logger, warn};
use std::path::PathBuf;
use tokio::sync::watch;

/// Records the places after each start of PostgreSQL, because the operator can move them only while it is stopped.
pub(crate) async fn record(
    data_dir: PathBuf,
    state_dir: PathBuf,
    mut view: watch::Receiver<MemberView>,
    logger: Logger,
) {
    let started = |view: &MemberView| view.answer().map(|answer| answer.postmaster_started);
    let mut recorded = None;
    loop {
        let is_new = |view: &MemberView| started(view).is_some_and(|at| Some(at) != recorded);
        let Ok(seen) = view.wait_for(is_new).await.map(|view| started(&view)) else { break };
        recorded = seen;
        let (data_dir, state_dir) = (data_dir.clone(), state_dir.clone());
        let written = tokio::task::spawn_blocking(move || record_places(&data_dir, &state_dir)).await;
        if let Err(why) = written.map_err(std::io::Error::from).flatten() {
            warn!(logger, "could not record where the WAL and the tablespaces are"; "why" => %why);
        }
    }
    // The daemon is shutting down.
    std::future::pending().await
}
