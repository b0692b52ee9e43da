//! Carries the comparison's questions from a standby's daemon to the primary's.

use crate::calls::Calls;
use crate::settings;
use crate::tasks::runner::Context;
use anyhow::Context as _;
use pgfo_api::call::CallError;
use pgfo_api::verify::ReadDigests;
use pgfo_config::Config;
use pgfo_events::MemberId;
use pgfo_system::control::ControlError;
use pgfo_verify::{Encoded, Impossible, Instance, Primary, Shared};
use std::time::Duration;

/// The primary may have to read all WAL since its last checkpoint.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct PrimaryDaemon {
    calls: Calls,
    member: MemberId,
    pub(super) name: String,
}

impl PrimaryDaemon {
    pub(super) fn new(calls: &Calls, member: MemberId) -> Self {
        Self { calls: calls.clone(), member, name: calls.name_of(member) }
    }
}

impl Primary for PrimaryDaemon {
    fn name(&self) -> &str {
        &self.name
    }

    async fn ask(&self, question: Encoded) -> anyhow::Result<Encoded> {
        match self.calls.ask(self.member, &ReadDigests(question), TIMEOUT).await {
            Err(CallError::Unsupported) => Err(Impossible::Unsupported.into()),
            Err(CallError::Refused(why)) => anyhow::bail!("{}: {}", self.name, why.message),
            reply => reply.with_context(|| self.name.clone()),
        }
    }
}

pub(super) fn serve(calls: &Calls, context: &Context, shared: Shared) {
    let (config, view) = (context.config.clone(), context.view.clone());
    calls.serve(move |_, ReadDigests(question)| {
        let instance = local_instance(&config.borrow(), &shared);
        let is_unidentified = view.borrow().is_unidentified();
        async move {
            let answering = async {
                anyhow::ensure!(
                    !is_unidentified,
                    "the instance that answers may not be the one in the data directory"
                );
                instance?.answer(&question).await
            };
            answering.await.map_err(|why| {
                ControlError::new("failed", format!("{why:#}"), "see the status of that member")
            })
        }
    });
}

pub(crate) fn local_instance(config: &Config, shared: &Shared) -> anyhow::Result<Instance> {
    let postgres = config.postgres.as_ref().context("the member has no PostgreSQL")?;
    let connector = settings::local(config)?.context("the member has no conninfo")?;
    Ok(Instance { data_dir: postgres.data_directory.clone(), connector, shared: shared.clone() })
}
