//! Decides on the replication mode of a new or migrated cluster, from the operator's choice and PostgreSQL's settings.

use super::choices::check_name;
use crate::difference::printable;
use anyhow::Context as _;
use pgfo_config::Replication;
use pgfo_host::exit::Refusal;
use pgfo_postgres::LOWERED_COMMIT;
use pgfo_set_up::instance::Instance;

pub(super) const INCLUDES: &str = "In quorum mode, preload pgfo's commit guard into new sessions, so that a commit whose wait is cancelled does not \
    succeed without a copy (failover.commit_guard), and include pgfo's settings at the end of postgresql.conf.";

/// The mode that `pgfo init` plans.
pub(super) struct Mode {
    /// `None` if only the operator can decide. The file then names no mode, and the status asks for one.
    pub(super) replication: Option<Replication>,
    /// The operator's `synchronous_standby_names`, unless it is empty.
    standby_names: Option<String>,
}

impl Mode {
    /// Refuses an instance on which quorum commit would protect nothing, unless the operator has chosen asynchronous replication.
    pub(super) fn inspect(
        chosen: Option<Replication>,
        default: Replication,
        instance: &Instance,
    ) -> Result<Self, Refusal> {
        if chosen.is_none_or(Replication::is_quorum) && !instance.ask(LOWERED_COMMIT)?.is_empty() {
            return Err(Refusal::refused(
                "synchronous_commit is lowered for all sessions, so a failover could lose acknowledged commits: set it to `on` in \
                 PostgreSQL's configuration and in ALTER ROLE ALL, and reload PostgreSQL, or accept that with --replication asynchronous",
            ));
        }
        let names = instance.ask("SHOW synchronous_standby_names")?.concat().concat();
        let standby_names = (!names.trim().is_empty()).then(|| printable(&names));
        // Quorum commit could release commits that wait for a receiver outside the cluster, such as Barman.
        let replication = chosen.or(standby_names.is_none().then_some(default));
        Ok(Self { replication, standby_names })
    }

    /// Returns the lines of the plan.
    pub(super) fn planned(&self) -> Vec<String> {
        match (self.replication, &self.standby_names) {
            (Some(it), _) if it.is_quorum() => {
                let mode = format!(
                    "Use the replication mode {it}: each commit waits for a standby, and pgfo manages synchronous_standby_names and restart_after_crash."
                );
                [mode, INCLUDES.to_owned()].into_iter().chain(self.superseded()).collect()
            }
            (None, Some(names)) => vec![format!(
                "Keep your synchronous_standby_names = '{names}'. `pgfo status` reports a fault until you choose a mode, with \
                 --replication now or with `pgfo replication` later."
            )],
            _ => vec!["Replicate asynchronously, so that a failover may lose the latest commits.".to_owned()],
        }
    }

    fn superseded(&self) -> Option<String> {
        self.standby_names.as_ref().map(|names| {
            format!("In quorum mode, pgfo supersedes synchronous_standby_names = '{names}': commits wait only for members.")
        })
    }

    /// Asks on the terminal until the answer is clear. No answer means quorum commit.
    pub(super) fn ask(&self, member: &str) -> Result<Replication, Refusal> {
        self.superseded().inspect(|caution| pgfo_system::eprint_line!("{caution}"));
        anstream::eprint!(
            "With quorum commit, each commit waits for a standby, and no failover loses an acknowledged commit. With\n\
             asynchronous replication, commits are faster, and a failover may lose the latest ones. "
        );
        loop {
            anstream::eprint!("Use quorum commit? [Y/n] ");
            let mut answer = String::new();
            std::io::stdin().read_line(&mut answer).context("could not read the answer")?;
            match answer.trim().to_ascii_lowercase().as_str() {
                "" | "y" | "yes" | "quorum" => return check_name(member).map(|()| Replication::default()),
                "n" | "no" | "asynchronous" => return Ok(Replication::ASYNCHRONOUS),
                _ => {}
            }
        }
    }
}
