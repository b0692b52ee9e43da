//! Reports the primary's databases that need a `REINDEX` because of a collation's version. That needs a session in each database,
//! so all of them are checked only after a promotion or a start, and afterwards only those with a finding.

use super::runner::{Context, Task};
use crate::settings;
use anyhow::Context as _;
use pgfo_postgres::{Refused, changed_collations, database_names, refused};
use pgfo_system::finding::{Check, Finding};
use slog::info;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(5);
/// The check scans `pg_attribute` and `pg_depend`, which can take gigabytes, and a new primary has cached neither.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of databases that are reported and checked again at a time.
const REPORTED_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct CollationWatch {
    /// The start time of the primary's postmaster.
    postmaster: Option<i64>,
    pending: Option<Pending>,
}

/// The databases that have not passed the check, with their last findings.
type Pending = BTreeMap<String, Option<Finding>>;

impl Task for CollationWatch {
    const NAME: &'static str = "collation versions";
    const HANGS_AFTER: Duration = Duration::from_secs(600);
    const RETRY_MAX: Duration = Duration::from_secs(60);

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo could not check the collation versions yet: {why}");
        Finding::new(Check::CollationVersion, what, "see PostgreSQL's log").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let postmaster =
            context.view.borrow().answer().filter(|it| !it.in_recovery).map(|it| it.postmaster_started);
        if std::mem::replace(&mut self.postmaster, postmaster) != postmaster {
            self.pending = None;
        }
        let is_due = postmaster.is_some() && self.pending.as_ref().is_none_or(|it| !it.is_empty());
        let outcome = if is_due { check(context, &mut self.pending).await } else { Ok(()) };
        // A failure in one database must not hide the findings of the others.
        let found = self.pending.iter().flat_map(BTreeMap::values).flatten().cloned();
        context.findings.set("collations", found.collect());
        outcome.map(|()| Vec::new())
    }
}

async fn check(context: &Context, pending: &mut Option<Pending>) -> anyhow::Result<()> {
    let me = context.view.borrow().me();
    let server = settings::targets(&context.config.borrow())?
        .connectors
        .remove(&me)
        .context("the member has no conninfo")?;
    let deadline = || Instant::now() + QUERY_TIMEOUT;
    let names = database_names(&server, deadline()).await?;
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
                info!(context.logger, "cannot check the collation versions of a database"; "database" => &name, "why" => %why);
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
