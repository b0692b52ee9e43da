//! Reports the primary's databases that need a `REINDEX` because of a collation's version. That needs a session in each database,
//! so all of them are checked only after a promotion or a start, and afterwards only those with a finding.

use crate::settings;
use anyhow::Context as _;
use pgfo_actors::sleep_about;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_postgres::{Refused, changed_collations, database_names, refused};
use pgfo_system::finding::{Finding, Findings};
use slog::{Logger, info};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(5);
/// The additional delay after a failure, which may be an error in PostgreSQL's log.
const RETRY_DELAY: Duration = Duration::from_secs(30);
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of databases that are reported and checked again at a time.
const REPORTED_MAX: usize = 4;

pub(crate) struct CollationWatch {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
}

/// The databases that have not passed the check, with their last findings.
type Pending = BTreeMap<String, Option<Finding>>;

impl CollationWatch {
    /// Runs for as long as the daemon does.
    pub(crate) async fn run(self) {
        let (mut checked, mut pending) = (None, None::<Pending>);
        loop {
            sleep_about(INTERVAL).await;
            let postmaster =
                self.view.borrow().answer().filter(|it| !it.in_recovery).map(|it| it.postmaster_started);
            if std::mem::replace(&mut checked, postmaster) != postmaster {
                pending = None;
            }
            let is_due = postmaster.is_some() && pending.as_ref().is_none_or(|it| !it.is_empty());
            let outcome = if is_due { self.check(&mut pending).await } else { Ok(()) };
            let found = pending.iter().flat_map(BTreeMap::values).flatten().cloned();
            self.findings.set("collations", found.collect());
            if let Err(why) = outcome {
                info!(self.logger, "could not check the collation versions yet"; "why" => %why);
                sleep_about(RETRY_DELAY).await;
            }
        }
    }

    async fn check(&self, pending: &mut Option<Pending>) -> anyhow::Result<()> {
        let me = self.view.borrow().me();
        let server = settings::targets(&self.config.borrow())?
            .connectors
            .remove(&me)
            .context("the member has no conninfo")?;
        let deadline = || Instant::now() + QUERY_TIMEOUT;
        let names = database_names(&server, deadline()).await.map_err(|why| anyhow::anyhow!("{why}"))?;
        let pending = pending.get_or_insert_with(|| names.iter().map(|name| (name.clone(), None)).collect());
        pending.retain(|name, _| names.contains(name));
        let (mut outcome, mut reported) = (Ok(()), 0);
        for name in pending.keys().cloned().collect::<Vec<_>>() {
            match changed_collations(&server, &name, deadline()).await {
                Ok(None) => _ = pending.remove(&name),
                Ok(finding) => {
                    pending.insert(name, finding);
                    reported += 1;
                }
                // The operator may keep pgfo out of a database on purpose.
                Err(why)
                    if pending[&name].is_none()
                        && matches!(refused(&why, server.conninfo()), Refused::ForGood { .. }) =>
                {
                    info!(self.logger, "cannot check the collation versions of a database"; "database" => &name, "why" => %why);
                    pending.remove(&name);
                }
                Err(why) => outcome = Err(anyhow::anyhow!("database {name}: {why}")),
            }
            if reported == REPORTED_MAX {
                break;
            }
        }
        outcome
    }
}
