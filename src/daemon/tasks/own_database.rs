//! Reports that pgfo's own database is unusable (E24). It also keeps pgfo's logins from using up `max_connections` while a catalog
//! there is locked, or a login trigger hangs. The clients of other databases could otherwise not log in, although neither concerns them.

use super::runner::{Context, Task};
use anyhow::Context as _;
use pgfo_events::printable;
use pgfo_postgres::{have_logins_piled_up, terminate_abandoned_logins, terminate_waiting_logins};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use slog::warn;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct OwnDatabase {
    was_terminating: bool,
}

impl Task for OwnDatabase {
    const NAME: &'static str = "own database";

    /// Three members attempt about two logins a second.
    fn interval(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo could not check for logins that wait for a lock: {why}");
        Finding::new(Check::OwnDatabase, what, "see the daemon's log").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let dir = context.config.borrow().postgres.as_ref().map(|it| it.data_directory.clone());
        let (dir, local) = (dir.context("there is no PostgreSQL")?, context.local()?);
        let connector = local.clone();
        let checked = blocking(move || {
            if !have_logins_piled_up(&dir)? {
                return anyhow::Ok(0);
            }
            let login = connector.conninfo();
            Ok(terminate_waiting_logins(&dir, login)? + terminate_abandoned_logins(&dir, login)?)
        });
        let is_terminating = checked.await? > 0;
        if !std::mem::replace(&mut self.was_terminating, is_terminating) && is_terminating {
            warn!(
                context.logger,
                "terminating pgfo's logins that wait for a lock on a system catalog, or for a login trigger"
            );
        }
        let own = local.conninfo().dbname();
        let finding = local.stand_in().map(|it| {
            let (why, other) = (printable(it.why.clone()), printable(it.database.clone()));
            let what = format!(
                "pgfo cannot use its database \"{own}\", so it uses \"{other}\" meanwhile, and cannot rejoin a member: {why}"
            );
            let remedy = format!(
                "on the primary, end the transaction that locks it (see pg_locks and pg_prepared_xacts), let it admit logins (check its login triggers), or run \
                 CREATE DATABASE \"{own}\" TEMPLATE template0"
            );
            Finding::new(Check::OwnDatabase, what, remedy)
        });
        Ok(Vec::from_iter(finding))
    }
}
