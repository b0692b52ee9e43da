//! Finds what PostgreSQL would lose with the former failover manager's unit.

use pgfo_host::exit::Refusal;
use pgfo_set_up::instance::Instance;
use pgfo_set_up::migration::{Launcher, Migration, PostgresUnit};
use pgfo_set_up::systemd;
use pgfo_system::proc;
use std::path::Path;

/// The variables that systemd, a shell or PostgreSQL's own programs set for any postmaster.
const USUAL: &str = "_ HOME INVOCATION_ID JOURNAL_STREAM LANG LANGUAGE LOGNAME MAIL NOTIFY_SOCKET OLDPWD PATH PGDATA PGLOCALEDIR PGSYSCONFDIR \
    PWD SHELL SHLVL SYSTEMD_EXEC_PID TERM USER";

/// Refuses a unit whose stop would take PostgreSQL or its socket with it.
pub(super) fn require_harmless_stop(record: &Migration, instance: &Instance) -> Result<(), Refusal> {
    for launcher in &record.launchers {
        let Launcher::Unit { name, .. } = launcher else { continue };
        let has_socket = |directory: &str| {
            ["/run", "/var/run"]
                .iter()
                .any(|run| instance.socket_dir.starts_with(Path::new(run).join(directory)))
        };
        let remedy = if systemd::property(name, "ExecStop,ExecStopPost")?.contains("pg_ctl") {
            "stop PostgreSQL: empty `ExecStop=` and `ExecStopPost=`"
        } else if systemd::property(name, "RuntimeDirectory")?.split_whitespace().any(has_socket)
            && systemd::property(name, "RuntimeDirectoryPreserve")? != "yes"
        {
            "remove PostgreSQL's socket: have tmpfiles.d create its directory at boot, and set `RuntimeDirectoryPreserve=yes`"
        } else {
            continue;
        };
        return Err(Refusal::refused(format!(
            "stopping {name} would {remedy} with `systemctl edit {name}`, and run this command again"
        )));
    }
    Ok(())
}

/// Returns a warning if the postmaster has variables that its new unit will not set, as an `archive_command` may need.
pub(super) fn lost_variables(instance: &Instance, unit: &PostgresUnit) -> Option<String> {
    let is_usual = |name: &String| {
        USUAL.split(' ').any(|usual| usual == name)
            || ["LC_", "PG_", "PGFO_", "MEMORY_PRESSURE_"].iter().any(|prefix| name.starts_with(prefix))
    };
    let names: Vec<String> = proc::environment(instance.pid)
        .into_iter()
        .flatten()
        .map(|(name, _)| name)
        .filter(|name| !is_usual(name))
        .collect();
    (!unit.ran_postgres && !names.is_empty()).then(|| {
        let place = match pgfo_set_up::boot::start_conf(&unit.name) {
            Some(file) => format!("in {}", file.with_file_name("environment").display()),
            None => format!("with `systemctl edit {}`", unit.name),
        };
        format!("PostgreSQL loses these environment variables at its next start: {}; set those that it needs {place}", names.join(", "))
    })
}
