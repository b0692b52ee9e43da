//! Changes the role's password on the primary, and installs it on every member. Each step is stored first, so that a daemon
//! continues after an interruption.

use super::logins::{Logins, parse};
use crate::settings;
use actix::Addr;
use anyhow::{Context as _, bail};
use pgfo_actors::{PostgresController, UsePassfile};
use pgfo_config::Config;
use pgfo_host::credential_files::{self as files, PASSWORD, off_thread};
use pgfo_peer::unix_now;
use pgfo_postgres::{Connector, OperationError, accepts_login, set_role_password};
use pgfo_set_up::role;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The stored state. It has no `Debug`, because it may hold a password.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct PasswordState {
    /// The generation of the password in the password files.
    pub(super) generation: u64,
    /// A password that the role may already have, and its generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<(u64, String)>,
    /// Whether `primary_conninfo` may still lead to the previous password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    receiver_due: bool,
}

impl PasswordState {
    pub(super) const fn is_unfinished(&self) -> bool {
        self.next.is_some() || self.receiver_due
    }

    async fn advance(&mut self, config: &Config, next: Self) -> anyhow::Result<()> {
        files::store(&config.log.directory, PASSWORD, &next).await?;
        *self = next;
        Ok(())
    }

    /// Gives the role a new password on the local instance, which must be the primary.
    pub(super) async fn change(&mut self, config: &Config, above: u64) -> anyhow::Result<()> {
        self.alter_role(config).await?;
        let checked = config.clone();
        off_thread(move || Logins::of(&checked)?.writable_files()).await?;
        // The time keeps the generation above that of a member that is down, even if all other members have lost theirs.
        let generation = above.max(self.generation).saturating_add(1).max(unix_now().unsigned_abs());
        self.advance(config, Self { next: Some((generation, role::new_password())), ..self.clone() }).await?;
        self.alter_role(config).await
    }

    /// Gives the role the stored next password, if there is one, and installs it. The password is forgotten only if the role
    /// certainly does not have it.
    pub(super) async fn alter_role(&mut self, config: &Config) -> anyhow::Result<()> {
        let Some((generation, password)) = self.next.clone() else { return Ok(()) };
        let own = config.this_member().conninfo.as_ref().context("this member has no PostgreSQL")?;
        let own = parse(own.expose())?;
        let (current, next) = (Connector::new(own.clone())?, Connector::new(own.using_password(&password))?);
        let until = || Instant::now() + LOGIN_TIMEOUT;
        let mut failure = None;
        for connector in settings::local(config)?.iter().chain([&current]) {
            match set_role_password(connector, own.user(), &password, until()).await {
                Ok(()) => return self.install(config, generation, password).await,
                Err(unknown @ OperationError::Unknown(_)) => return Err(unknown.into()),
                Err(failed) => failure = failure.or(Some(failed)),
            }
        }
        // An earlier attempt may have succeeded, and this member may be a standby by now.
        match (accepts_login(&next, until()).await, accepts_login(&current, until()).await) {
            (Some(true), Some(false)) => {
                return self.install(config, generation, password).await;
            }
            (Some(_), Some(_)) => self.advance(config, Self { next: None, ..self.clone() }).await?,
            _ => {}
        }
        bail!("could not change the password: {}", failure.context("no login was tried")?)
    }

    /// Writes a password to the password files, unless they have a newer one.
    pub(super) async fn install(
        &mut self,
        config: &Config,
        generation: u64,
        password: String,
    ) -> anyhow::Result<()> {
        let of = config.clone();
        if generation < self.generation {
            return Ok(());
        }
        off_thread(move || Logins::of(&of)?.store(&password)).await?;
        self.advance(config, Self { generation, next: None, receiver_due: config.postgres.is_some() }).await
    }

    /// Makes sure that the WAL receiver finds the new password when it next connects.
    pub(super) async fn update_receiver(
        &mut self,
        config: &Config,
        controller: Option<&Addr<PostgresController>>,
    ) -> anyhow::Result<()> {
        if !self.receiver_due {
            return Ok(());
        }
        if let Some(controller) = controller {
            let logins = Logins::of(config)?;
            let (reply, replied) = oneshot::channel();
            controller
                .send(UsePassfile { role: logins.role.clone(), passfile: logins.passfile()?, reply })
                .await?;
            let outcome = replied.await.ok().context("another operation on PostgreSQL is in progress")?;
            let conninfo = outcome.map_err(anyhow::Error::msg).context("could not check primary_conninfo")?;
            if let Some(conninfo) = conninfo {
                let receiver = parse(&conninfo).context("could not read primary_conninfo")?;
                off_thread(move || {
                    let password = logins.password()?;
                    logins.and(receiver).store(&password)
                })
                .await?;
            }
        }
        self.advance(config, Self { receiver_due: false, ..self.clone() }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_of_release_0_3_is_read() {
        let stored = r#"{"generation":7,"next":[8,"secret"],"receiver_due":true}"#;
        let state: PasswordState = serde_json::from_str(stored).unwrap();
        assert!(state.generation == 7 && state.is_unfinished());
        assert_eq!(serde_json::to_string(&state).unwrap(), stored);
    }
}
