//! Asks the sources of WAL for the plan of an adoption or a takeover (E20). It copies nothing.

use super::restart::connector;
use crate::calls::Calls;
use crate::wal_store::fetcher;
use pgfo_actors::WalFetcher;
use pgfo_api::adoption::{Survey, SurveyWal};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{Lsn, MemberId};
use pgfo_postgres::{LocalWal, Session, WalLayout, newer_timeline_in_wal};
use pgfo_system::blocking::blocking;
use pgfo_system::control::ControlError;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn serve(calls: &Calls, view: watch::Receiver<MemberView>, config: watch::Receiver<Config>) {
    let fetcher = fetcher(calls, view.clone());
    calls.serve(move |_, SurveyWal {}| {
        survey(fetcher.clone(), view.borrow().clone(), config.borrow().clone())
    });
}

async fn survey(fetcher: WalFetcher, view: MemberView, config: Config) -> Result<Survey, ControlError> {
    let standby = view.answer().copied().filter(|it| it.in_recovery && view.announced().is_some());
    let (Some(answer), Some(postgres), me) = (standby, &config.postgres, &config.node.name) else {
        return Ok(Survey::default());
    };
    if config.failover.salvage_timeout.0 == 0 {
        let lines = vec![format!(
            "{me} asks neither stopped members nor the archive, because failover.salvage_timeout is 0."
        )];
        return Ok(Survey { lines, ..Survey::default() });
    }
    let unreadable = |why: String| ControlError::new("no-wal", why, "see `pgfo status`");
    let (dir, mut session) = (
        postgres.data_directory.clone(),
        Session::new(connector(view.me(), me, &config)?, &postgres.data_directory),
    );
    let state = session
        .replay_state(Instant::now() + ARCHIVE_TIMEOUT)
        .await
        .map_err(|why| unreadable(why.to_string()))?;
    let open = move || {
        LocalWal::open(
            &dir,
            answer.system_id,
            newer_timeline_in_wal(&dir, state.timeline)?.unwrap_or(state.timeline),
        )
    };
    let (wal, end) = (
        blocking(open).await.map_err(|why| unreadable(why.to_string()))?,
        state.replayed.max(state.received.unwrap_or_default()),
    );
    let mut lines = Vec::new();
    for member in view.settings.others().filter(|it| may_have_wal(&view, *it)) {
        let name = view.settings.name(member);
        let offer = if view.heartbeat(member).is_some() {
            (fetcher.describe)(member).await
        } else {
            Err("it is unreachable".to_owned())
        };
        lines.extend(match offer {
            Ok(it) if it.end.lsn > end && it.layout.continues(wal.layout(), end) => {
                Some(format!("{me} first copies the WAL of {name} up to {}.", it.end.lsn))
            }
            Ok(_) => None,
            Err(why) => Some(format!("{name} could not be asked for its WAL: {why}.")),
        });
    }
    let archive = ask_archive(&mut session, me, wal.layout(), end).await;
    let reads_archive = matches!(archive, Ok(Some(_)));
    lines.extend(match archive {
        Ok(Some(found)) => found,
        Ok(None) => vec![format!("{me} asks no WAL archive, because it has no restore_command.")],
        Err(why) => vec![format!("The WAL archive could not be asked: {why}.")],
    });
    let writes = session.would_archive(Instant::now() + ARCHIVE_TIMEOUT).await;
    Ok(Survey { lines, reads_archive, writes_archive: writes.map_err(|why| unreadable(why.to_string()))? })
}

fn may_have_wal(view: &MemberView, member: MemberId) -> bool {
    let last = view.peer(member).and_then(|peer| peer.heartbeat.as_ref());
    let has_store = last.map_or(view.is_quorum_mode(), |it| it.extensions.sync.stored.is_some());
    !view.has_left(member) && (!view.settings.is_witness(member) || has_store)
}

async fn ask_archive(
    session: &mut Session,
    me: &str,
    own: &WalLayout,
    end: Lsn,
) -> Result<Option<Vec<String>>, String> {
    let reader = session
        .archive_reader(ARCHIVE_TIMEOUT, Instant::now() + ARCHIVE_TIMEOUT)
        .await
        .map_err(|why| why.to_string())?;
    let Some(mut reader) = reader else {
        return Ok(None);
    };
    let mut lines = Vec::new();
    for later in reader.later_timelines(own, end).await? {
        let origin = match reader.is_from_failover(&later).await? {
            true => "a failover has opened. A takeover replays it",
            false => {
                "shows no promotion by pgfo, and may come from a restore. It is not replayed unless a member has announced it"
            }
        };
        lines.extend(later.timelines.last().map(|it| {
            format!("The WAL archive has timeline {} from {} on, which {origin}.", it.timeline, it.begins)
        }));
    }
    let (next, previous) =
        (own.segment_name(end.0), own.segment_name(end.0.saturating_sub(own.segment_bytes)));
    if reader.segment(&next).await?.is_some() {
        lines.push(format!("{me} first replays the WAL archive from segment {next} on."));
    } else if lines.is_empty() {
        // Most commands fail in the same way for a missing file and for an unreachable archive.
        reader
            .segment(&previous)
            .await?
            .ok_or_else(|| format!("it delivers neither {next} nor the segment before it"))?;
        lines.push(format!("The WAL archive has nothing that {me} lacks."));
    }
    Ok(Some(lines))
}
