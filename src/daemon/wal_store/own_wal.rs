//! Offers a data member's `pg_wal` to the other data members, and reports damage at which its own replay has stopped (E18).

use pgfo_actors::{StoredWal, sleep_about};
use pgfo_core::MemberView;
use pgfo_events::{Answer, Lineage, Lsn, Position, SystemId};
use pgfo_postgres::{LocalWal, Remains, WalDamage, end_of_wal};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding, Findings};
use slog::{Logger, warn};
use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct OwnWal {
    data_dir: PathBuf,
    view: watch::Receiver<MemberView>,
    described: RefCell<Option<(Lineage, LocalWal)>>,
    damage: Cell<Option<WalDamage>>,
}

impl OwnWal {
    pub(crate) fn new(data_dir: &Path, view: watch::Receiver<MemberView>) -> Self {
        Self {
            data_dir: data_dir.to_path_buf(),
            view,
            described: RefCell::default(),
            damage: Cell::default(),
        }
    }

    fn position(&self) -> Option<(SystemId, Position)> {
        let view = self.view.borrow();
        Some((view.answer()?.system_id, view.rough_position()?))
    }

    /// E20: returns the history of the data while PostgreSQL does not respond.
    fn stopped_position(&self) -> Option<(SystemId, Position)> {
        let view = self.view.borrow();
        Some((view.system_id()?, Position { lineage: view.offered_lineage()?, lsn: Lsn(0) }))
    }

    pub(super) async fn describe(&self) -> Result<StoredWal, String> {
        let (system_id, mut end) = self
            .position()
            .or_else(|| self.stopped_position())
            .ok_or("its data is not known to be on the cluster's timeline history")?;
        let (dir, lineage, damage) = (self.data_dir.clone(), end.lineage, self.damage.get());
        let is_probed = {
            let view = self.view.borrow();
            view.lease_is_valid()
                || view.hands_off() && view.is_writable()
                || view.frozen_at().is_some_and(|it| it.lsn == Some(end.lsn))
        };
        let open = move || {
            let wal = LocalWal::open(&dir, system_id, lineage.timeline)?;
            let remains = if is_probed { None } else { Remains::inspect(&dir)? };
            let on_disk = remains.map(|it| end_of_wal(&dir, it.checkpoint())).transpose()?.flatten();
            io::Result::Ok((wal.describe(), wal, on_disk))
        };
        let (layout, wal, on_disk) = blocking(open).await.map_err(|why| why.to_string())?;
        end.lsn = end.lsn.max(on_disk.unwrap_or_default());
        self.described.replace(Some((lineage, wal)));
        end.lsn = damage.map_or(end.lsn, |damage| damage.end.max(end.lsn));
        // The caller finds out which WAL is still there when it verifies that WAL.
        Ok(StoredWal { layout, begin: Lsn(0), end, is_damaged: damage.is_some() })
    }

    /// Returns the WAL that was last described, if it still ends on this lineage. A probe that fails does not end a fetch.
    pub(super) fn described(&self, lineage: Lineage) -> io::Result<LocalWal> {
        let is_current = self.view.borrow().offered_lineage().is_some()
            && self.position().is_none_or(|(_, end)| end.lineage == lineage);
        let described = self.described.borrow().clone().filter(|(of, _)| *of == lineage && is_current);
        described.map(|(_, wal)| wal).ok_or_else(|| io::Error::other("it has switched to another timeline"))
    }

    /// Reads `pg_wal` once whenever replay has come to rest without a stream.
    pub(crate) async fn watch(self: Rc<Self>, findings: Findings, logger: Logger) {
        let (mut last, mut checked) = (None, None);
        loop {
            sleep_about(CHECK_INTERVAL).await;
            let answer = self.view.borrow().answer().copied().filter(|answer| answer.in_recovery);
            let answer = answer.filter(|_| self.position().is_some());
            let now = answer.map(|answer| (answer.postmaster_started, answer.replayed));
            if std::mem::replace(&mut last, now) != now {
                checked = None;
                self.damage.set(None);
            } else if let Some(answer) = answer.filter(|answer| answer.waits_for_wal && !answer.streaming)
                && checked.replace(answer.received) != Some(answer.received)
            {
                match self.find_damage(answer).await {
                    Ok(damage) => self.damage.set(damage),
                    Err(why) => warn!(logger, "could not check for damaged WAL"; "why" => why),
                }
            }
            findings.set(
                "damaged WAL",
                self.damage.get().map(|damage| self.finding(damage)).into_iter().collect(),
            );
        }
    }

    async fn find_damage(&self, answer: Answer) -> Result<Option<WalDamage>, String> {
        let Some((timeline, replayed)) = answer.timeline.zip(answer.replayed) else { return Ok(None) };
        let dir = self.data_dir.clone();
        blocking(move || LocalWal::open(&dir, answer.system_id, timeline)?.damage(replayed, answer.received))
            .await
            .map_err(|why| why.to_string())
    }

    fn finding(&self, WalDamage { at, end }: WalDamage) -> Finding {
        let view = self.view.borrow();
        let (name, what) = (
            view.settings.name(view.me()),
            format!("replay has stopped at damaged WAL at {at}, but the WAL ends at {end}"),
        );
        let remedy = format!(
            "check the storage of pg_wal; pgfo fetches that WAL from another member within failover.follow_timeout, or in an election; \
             if no member has an intact copy, run `pgfo rejoin {name} --rebuild`, or `pgfo adopt {name} --accept-data-loss` if no \
             primary can be elected"
        );
        Finding::new(Check::WalDamaged, what, remedy)
    }
}
