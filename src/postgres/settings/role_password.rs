//! Changes the password of the role with which the members connect. The password itself never reaches the server, and no error
//! quotes a statement that contains it.

use crate::connection::answer::ProbeOutcome;
use crate::connection::link::Connector;
use crate::connection::outcome::{OperationError, Outcome};
use crate::conninfo::ConnInfo;
use crate::session::{Session, alter_set, pause};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Keeps a superuser's statements out of the server's log. pgaudit redacts a password by itself, but only if no other statement is
/// sent with it.
pub const NO_STATEMENT_LOG: &str = "SET log_statement = none; SET log_min_duration_statement = -1; \
    SET log_min_duration_sample = -1; SET log_transaction_sample_rate = 0; SET log_min_error_statement = panic;";
/// How long the standbys get to receive the change. New logins fail until the members have the new password.
const STANDBYS_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Sets the password of `role` over `connector`, which logs in to the primary as that role or as a superuser.
pub async fn set_role_password(
    connector: &Connector,
    role: &str,
    password: &str,
    deadline: Instant,
) -> Outcome<()> {
    let link = connector.open(None, deadline).await.map_err(|e| OperationError::before_sending(&e))?;
    // Only a superuser may keep the verifier out of the server's log.
    let _unprivileged = link.rows(NO_STATEMENT_LOG, deadline).await;
    link.rows("SET synchronous_commit = local", deadline)
        .await
        .map_err(|e| OperationError::before_sending(&e))?;
    let verifier = postgres_protocol::password::scram_sha_256(password.as_bytes());
    let statement = format!("ALTER ROLE \"{}\" PASSWORD '{verifier}'", role.replace('"', "\"\""));
    link.rows(&statement, deadline).await.map_err(|e| match e.outcome {
        ProbeOutcome::OtherServerError(_) => OperationError::Failed(format!("ALTER ROLE was refused: {e}")),
        _ => OperationError::Unknown(format!("ALTER ROLE got no response: {e}")),
    })?;
    // A failover must not lose the change after the members have forgotten the previous password. The change is committed, so a
    // slow standby or a failed query only ends the wait.
    let until = Instant::now() + STANDBYS_WAIT_MAX;
    let value = async |sql: &str| link.rows(sql, until).await.ok()?.pop()?.pop()?;
    if let Some(lsn) = value("SELECT pg_current_wal_lsn()").await {
        let behind =
            format!("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming' AND flush_lsn < '{lsn}'");
        while value(&behind).await.is_some() && pause(until, POLL_INTERVAL, "the standbys").await.is_ok() {}
    }
    Ok(())
}

/// Returns whether the server accepts the login, or `None` if it did not judge it.
pub async fn accepts_login(connector: &Connector, deadline: Instant) -> Option<bool> {
    match connector.open(None, deadline).await {
        Ok(_) => Some(true),
        Err(e) => (e.outcome == ProbeOutcome::AuthenticationFailed).then_some(false),
    }
}

impl Session {
    /// Replaces a password of `role` in `primary_conninfo` with a reference to `passfile`, and returns the setting if it logs in
    /// as that role. A changed setting restarts the WAL receiver, so a setting without a password is left alone.
    pub async fn use_passfile(
        &mut self,
        role: &str,
        passfile: &Path,
        deadline: Instant,
    ) -> Outcome<Option<String>> {
        let settings = self.read_upstream_settings(deadline).await?;
        // E2: the saved setting is restored or replaced later, and may contain the password.
        if settings.are_untied() {
            return Err(OperationError::Failed(
                "the standby has stopped its WAL receiver for an election".to_owned(),
            ));
        }
        let mut parameters = ConnInfo::parameters_of(&settings.primary_conninfo.value).unwrap_or_default();
        if parameters.get("user").is_none_or(|user| user != role)
            || crate::outside::is_following(&settings.primary_conninfo.value)
        {
            return Ok(None);
        }
        if parameters.remove("password").is_some_and(|password| !password.is_empty()) {
            parameters.insert("passfile".to_owned(), passfile.to_string_lossy().into_owned());
            let statement = alter_set("primary_conninfo", &ConnInfo::of_parameters(&parameters));
            // The original error would quote the statement.
            let hidden = |_| OperationError::Unknown("ALTER SYSTEM SET primary_conninfo failed".to_owned());
            self.alter(&[statement], deadline).await.map_err(hidden)?;
        }
        Ok(Some(ConnInfo::of_parameters(&parameters)))
    }
}
