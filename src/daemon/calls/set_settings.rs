//! Checks or changes settings of the local PostgreSQL instance when a member asks for it, and logs each change.

use super::permission::require_accepted;
use crate::local_query::local_value;
use pgfo_api::set_settings::{POSTGRES_UNREACHABLE, SetSettings, UNKNOWN_OUTCOME};
use pgfo_config::{Config, Postgres};
use pgfo_events::{MemberId, StartCheck};
use pgfo_postgres::commit_guard::PRELOAD;
use pgfo_postgres::format::values::boolean;
use pgfo_postgres::included::with_moved;
use pgfo_postgres::inventory::missing_program;
use pgfo_postgres::{
    ConnInfo, Connector, EditError, Environment, MANAGED_SETTINGS, SettingChange, SettingEditor,
    SettingReport, SettingState, SyncMarker, check_start_with,
};
use pgfo_set_up::files;
use pgfo_set_up::ssl::is_own_certificate;
use pgfo_system::blocking::blocking;
use pgfo_system::control::ControlError;
use pgfo_system::raw_text;
use slog::{Logger, info, warn};
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for all queries of one call.
const QUERIES_TIMEOUT: Duration = Duration::from_secs(15);
const USER_CHARS_MAX: usize = 64;

/// Serves the call. `has_unit` says whether a systemd unit runs PostgreSQL.
pub(crate) async fn serve(
    from: MemberId,
    call: SetSettings,
    config: Config,
    has_unit: bool,
    logger: Logger,
) -> Result<Vec<SettingReport>, ControlError> {
    let user: String = call.by.chars().filter(|c| !c.is_control()).take(USER_CHARS_MAX).collect();
    let member = config.membership.members().get(usize::from(from.0)).map_or("another member", |m| &m.name);
    let by = format!("{user} on {member}");
    require_accepted(&config).inspect_err(
        |why| warn!(logger, "refused to change PostgreSQL's settings"; "by" => &by, "why" => &why.message),
    )?;
    let Some(postgres) = &config.postgres else {
        return Err(ControlError::new(
            "no-postgres",
            "a witness has no PostgreSQL",
            "specify another member",
        ));
    };
    for change in &call.changes {
        change.check_syntax().map_err(invalid)?;
        change
            .refusal()
            .or_else(|| managed_in_quorum_mode(change, postgres))
            .or_else(|| too_few_senders(change, &config))
            .map_or(Ok(()), |why| Err(invalid(why)))?;
    }
    let connector = ConnInfo::parse(postgres.conninfo.expose(), &Environment::of_process())
        .and_then(Connector::new)
        .map_err(|why| {
            ControlError::new(POSTGRES_UNREACHABLE, why.to_string(), "correct postgres.conninfo")
        })?;
    let editor = SettingEditor::open(&connector, &postgres.data_directory, Instant::now() + QUERIES_TIMEOUT);
    let editor = editor.await.map_err(refusal)?;
    if !call.dry_run {
        if call.changes.iter().any(|it| it.name == PRELOAD && it.value.is_none()) {
            reset_moved(&config).await.map_err(|why| invalid(format!("{why:#}")))?;
        }
        return apply(editor, &call.changes, &by, &logger).await.map_err(refusal);
    }
    let mut reports = Vec::new();
    for change in &call.changes {
        reports.push(editor.check(change).await.map_err(refusal)?);
    }
    drop(editor);
    if call.trial {
        require_certificate(&config, &call.changes).await?;
        try_start(postgres.clone(), has_unit, call.changes).await?;
    }
    Ok(reports)
}

/// A backup has the operator's `ssl = on`, but not pgfo's certificate, on which the trial start would rely.
async fn require_certificate(config: &Config, changes: &[SettingChange]) -> Result<(), ControlError> {
    let value = |name: &str| changes.iter().find(|it| it.name == name)?.value.as_deref();
    if value("ssl").and_then(boolean) != Some(true) || value("ssl_cert_file").is_some() {
        return Ok(());
    }
    let in_use =
        local_value(config, "SHOW ssl_cert_file").await.map_err(|why| invalid(format!("{why:#}")))?;
    if in_use.is_some_and(|it| is_own_certificate(&it)) {
        let why = "ssl is on already, with pgfo's certificate. A backup lacks that certificate, and would not start with this change";
        return Err(ControlError::new("invalid-setting", why, "set ssl_cert_file and ssl_key_file too"));
    }
    Ok(())
}

/// Removes the list of libraries that the commit guard's task has moved out of the reach of `ALTER SYSTEM`.
async fn reset_moved(config: &Config) -> anyhow::Result<()> {
    let file = local_value(config, "SHOW config_file").await?.unwrap_or_default();
    blocking(move || files::change(raw_text::os_string(&file).as_ref(), |text| with_moved(text, None))).await
}

fn managed_in_quorum_mode(change: &SettingChange, postgres: &Postgres) -> Option<String> {
    let name = change.name.as_str();
    (MANAGED_SETTINGS.contains(&name) && SyncMarker::exists(&postgres.data_directory)).then(|| {
        format!(
            "{name} is managed by pgfo in quorum mode; choose the standbys with `pgfo replication quorum --standbys N` \
             and the tag nosync, or run `pgfo replication asynchronous` to manage the setting yourself"
        )
    })
}

/// Any member may become the primary, and then needs a WAL sender for each other member with data.
fn too_few_senders(change: &SettingChange, config: &Config) -> Option<String> {
    let senders: usize =
        change.value.as_ref().filter(|_| change.name == "max_wal_senders")?.trim().parse().ok()?;
    let with_data = config.membership.data_members().count();
    // The one that remains is for a base backup, and for the readiness checks.
    (senders < with_data).then(|| {
        format!(
            "max_wal_senders must be at least {with_data}: one for each standby, and one for a base backup"
        )
    })
}

async fn try_start(
    postgres: Postgres,
    has_unit: bool,
    changes: Vec<SettingChange>,
) -> Result<(), ControlError> {
    let same_command_line = has_unit || postgres.start_command.is_some();
    let checking = tokio::task::spawn_blocking(move || {
        let commands = changes.iter().filter(|change| change.name.ends_with("_command"));
        for (name, command) in commands.filter_map(|change| Some((&change.name, change.value.as_ref()?))) {
            if let Some(program) = missing_program(command, &postgres.data_directory) {
                let why = format!("the program {program}, which {name} runs, is missing");
                return Err(ControlError::new(
                    "missing-program",
                    why,
                    "install it, or skip this check with --no-check",
                ));
            }
        }
        Ok(check_start_with(&postgres.bin_directory, &postgres.data_directory, same_command_line, &changes))
    });
    match checking.await.unwrap_or_else(|why| Ok(StartCheck::Unknown(why.to_string())))? {
        StartCheck::Passed => Ok(()),
        StartCheck::Failed(why) | StartCheck::BelowPrimary(why) => Err(ControlError::new(
            "would-not-start",
            format!("a trial start with this change failed: {why}"),
            "correct the value, or what it refers to on that host",
        )),
        StartCheck::Unknown(why) => Err(ControlError::new(
            "not-checked",
            format!("the trial start could not be run: {why}"),
            "try again, or skip it with --no-check",
        )),
    }
}

/// A change that PostgreSQL refuses does not keep the others from being made, because the other members make them too.
async fn apply(
    editor: SettingEditor<'_>,
    changes: &[SettingChange],
    by: &str,
    logger: &Logger,
) -> Result<Vec<SettingReport>, EditError> {
    let mut failures = Vec::new();
    for change in changes {
        let (name, altered) = (&change.name, editor.alter(change).await);
        match (&altered, &change.value) {
            (Ok(()), Some(value)) => {
                info!(logger, "changed a PostgreSQL setting"; "name" => name, "value" => change.shown(value), "by" => by);
            }
            (Ok(()), None) => info!(logger, "reset a PostgreSQL setting"; "name" => name, "by" => by),
            (Err(why), _) => {
                warn!(logger, "could not change a PostgreSQL setting"; "name" => name, "by" => by, "why" => %why);
            }
        }
        failures.push(match altered {
            Ok(()) => None,
            Err(EditError::Refused(why)) => Some(why),
            Err(EditError::Unreachable(why)) if !failures.is_empty() => {
                return Err(EditError::Unknown(why.to_string()));
            }
            Err(why) => return Err(why),
        });
    }
    let reports = editor.reload(changes).await?.into_iter().zip(failures);
    let with_failure = |(report, failure): (SettingReport, Option<String>)| match failure {
        Some(why) => SettingReport { state: SettingState::Failed, note: Some(why), ..report },
        None => report,
    };
    Ok(reports.map(with_failure).collect())
}

fn invalid(why: String) -> ControlError {
    ControlError::new("invalid-setting", why, "")
}

fn refusal(why: EditError) -> ControlError {
    match why {
        EditError::Refused(why) => invalid(why),
        EditError::Unreachable(_) => {
            ControlError::new(POSTGRES_UNREACHABLE, why.to_string(), "see `pgfo status`")
        }
        EditError::Unknown(_) => ControlError::new(UNKNOWN_OUTCOME, why.to_string(), "repeat the command"),
    }
}
