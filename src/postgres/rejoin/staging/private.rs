//! Runs the new data before it belongs to the cluster. The instance has the member's configuration, but no TCP port, no archiving and no
//! background workers, so that it reaches nothing outside its directory (B2).

use super::Staging;
use crate::format::files::AUTO_CONF;
use crate::format::values::{RECOVERY_TARGETS, literal};
use crate::rejoin::archive::setting;
use crate::rejoin::control_edit::replace_system_id;
use crate::rejoin::controldata::ControlData;
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::settle::pg_ctl;
use crate::rejoin::tools::{STALL, succeeded};
use crate::rejoin::{copy, settings};
use crate::{Feature, Postmaster, ServerLog, Sweep, data_major, kill_leftovers, shell_quote};
use pgfo_events::SystemId;
use pgfo_system::os::if_there;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// `pg_ctl` has no wait without a limit. The work of the instance is watched instead.
const WAIT_MAX_S: &str = "31536000";
/// This only names the socket. A command that loses its `-h` must not reach another instance.
const PORT: &str = "50432";
const KILLED_WITHIN: Duration = Duration::from_secs(30);
const PREPARED: &str = "max_prepared_transactions";
/// The settings of the member that would let the instance reach the cluster or its archive.
const CLEARED: [&str; 8] = [
    "listen_addresses",
    "external_pid_file",
    "synchronous_standby_names",
    "primary_conninfo",
    "primary_slot_name",
    "restore_command",
    "archive_cleanup_command",
    "recovery_end_command",
];

/// The instance that runs in the directory of the new data.
#[derive(Clone, Copy, Debug)]
pub struct Private<'s>(&'s Staging);

impl Staging {
    pub const fn private(&self) -> Private<'_> {
        Private(self)
    }
}

impl Private<'_> {
    pub fn log(self) -> PathBuf {
        self.0.dir().join("postgres.log")
    }

    /// Returns the command with which the owner of the data connects.
    pub fn connect_by(self) -> String {
        format!("psql -h {} -p {PORT} postgres", shell_quote(&self.0.state_dir.display().to_string()))
    }

    /// Gives the new data the member's own settings. An archiving cluster keeps the WAL for its archive, but runs no command.
    pub fn configure(self, keeps_wal: bool) -> Result<(), RejoinError> {
        let Staging { tools, room, state_dir, .. } = self.0;
        let (new, rules) = (self.0.new_data(), self.0.dir().join("private.hba"));
        let own = if_there(pgfo_system::limited::read(room.data().join(AUTO_CONF)));
        own.and_then(|text| copy::write(&new.join(AUTO_CONF), &text.unwrap_or_default()))
            .and_then(|()| copy::write(&rules, b"local all all trust\n"))
            .map_err(at("could not configure", &new))?;
        let archives = keeps_wal && setting(tools, room.data(), "archive_mode", None)? != "off";
        let sizes = ControlData::read(tools, &new)?.sizes;
        let needed = sizes.into_iter().filter_map(|(name, value)| (name == PREPARED).then_some(value));
        let prepared = needed.chain([setting(tools, room.data(), PREPARED, None)?]);
        let prepared = prepared.filter_map(|value| value.parse::<u32>().ok()).max().unwrap_or(0).to_string();
        let (rules, sockets) = (rules.display().to_string(), state_dir.display().to_string());
        let mut private = vec![
            ("hba_file", &*rules),
            ("unix_socket_directories", &sockets),
            ("unix_socket_permissions", "0700"),
            ("port", PORT),
            ("ssl", "off"),
            ("logging_collector", "off"),
            ("log_destination", "stderr"),
            ("archive_mode", if archives { "on" } else { "off" }),
            ("archive_command", ""),
            ("max_worker_processes", "0"),
            ("max_logical_replication_workers", "0"),
            ("autovacuum", "off"),
            ("recovery_min_apply_delay", "0"),
            (PREPARED, &prepared),
        ];
        let major = data_major(&new).map_err(at("could not read the version of", &new))?;
        private.extend(Feature::ArchiveLibrary.is_in(major).then_some(("archive_library", "")));
        private.extend(CLEARED.map(|name| (name, "")));
        let targets = RECOVERY_TARGETS.map(|name| (name, None));
        settings::set(&new, &targets)?;
        settings::set(&new, &Vec::from_iter(private.into_iter().map(|(name, value)| (name, Some(value)))))
    }

    /// Returns the options that combine the member's configuration file with the new data.
    fn options(self) -> Result<[String; 2], RejoinError> {
        let own = self.0.start_options()?.config_file;
        let file = own.unwrap_or_else(|| self.0.room.data().join("postgresql.conf"));
        Ok([
            format!("config_file={}", file.display()),
            format!("data_directory={}", self.0.new_data().display()),
        ])
    }

    /// Starts the instance with further settings. A recovery may continue afterwards.
    pub fn start(self, settings: &[(&str, &str)]) -> Result<(), RejoinError> {
        let new = self.0.new_data();
        let settings =
            self.options()?.into_iter().chain(settings.iter().map(|(name, value)| format!("{name}={value}")));
        let options: String = settings.map(|it| format!(" -c {}", shell_quote(&it))).collect();
        let (data, log) = (new.display().to_string(), self.log().display().to_string());
        let written = ServerLog::from_now(self.log());
        let start = ["start", "-D", &data, "-w", "-t", WAIT_MAX_S, "-s", "-l", &log, "-o", &options];
        succeeded("pg_ctl start", &pg_ctl(&self.0.tools, &new, &start, &[])?).map_err(|why| {
            RejoinError::Failed(format!(
                "{}; see {log}",
                written.start_error().unwrap_or_else(|| why.to_string())
            ))
        })
    }

    pub fn runs(self) -> bool {
        Postmaster::open(&self.0.new_data()).is_ok()
    }

    /// Shuts the instance down cleanly.
    pub fn stop(self) -> Result<(), RejoinError> {
        let new = self.0.new_data();
        let stop = ["stop", "-D", &new.display().to_string(), "-w", "-t", WAIT_MAX_S, "-s", "-m", "fast"];
        succeeded("pg_ctl stop", &pg_ctl(&self.0.tools, &new, &stop, &[])?)
    }

    /// Ends all processes of data that is about to be deleted.
    pub(super) fn kill(self) -> Result<(), RejoinError> {
        let new = self.0.new_data();
        if !new.exists() {
            return Ok(());
        }
        if self.runs() {
            self.0
                .tools
                .text("pg_ctl", &["stop", "-D", &new.display().to_string(), "-s", "-m", "immediate"])?;
        }
        if !matches!(kill_leftovers(&new, Instant::now() + KILLED_WITHIN), Sweep::Gone { .. }) {
            return Err(RejoinError::Failed(format!("could not end the processes in {}", new.display())));
        }
        Ok(())
    }

    /// B3: disables the subscriptions, which would take their publishers' changes from another cluster or skip them, and makes sure that
    /// the superuser `role` exists. With `forgets_slots`, dropping a subscription leaves its slot alone too. The single-user mode
    /// needs no role.
    pub fn detach(self, role: &str, forgets_slots: bool) -> Result<(), RejoinError> {
        let script = self.0.dir().join("detach.sql");
        let slot = if forgets_slots { "NULL" } else { "subslotname" };
        let role = literal(role);
        let create = literal(&format!(
            "BEGIN IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {role}) THEN \
             EXECUTE format('CREATE ROLE %I LOGIN SUPERUSER', {role}); END IF; END"
        ));
        let sql = format!(
            "SET default_transaction_read_only = off\nSET search_path = pg_catalog\n\
             UPDATE pg_subscription SET subenabled = false, subslotname = {slot}\nDO {create}\n"
        );
        copy::write(&script, sql.as_bytes()).map_err(at("could not write", &script))?;
        let [program, new, script] = [self.0.tools.bin_dir().join("postgres"), self.0.new_data(), script]
            .map(|path| shell_quote(&path.display().to_string()));
        let [file, data] = self.options()?.map(|it| shell_quote(&it));
        let line = format!(
            "exec {program} --single -D {new} -c {file} -c {data} -c exit_on_error=on -c session_preload_libraries= postgres < {script}"
        );
        succeeded("postgres --single", &self.0.tools.shell(&line, STALL))
    }

    /// B3: gives the stopped data a system identifier of its own, so that no backup tool or server takes it for the original.
    pub fn renew_system_id(self) -> Result<(), RejoinError> {
        let (tools, new) = (&self.0.tools, self.0.new_data());
        // The identifier begins with the time of its creation, like that of `initdb`.
        let seconds = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        let id = SystemId(seconds << 32 | u64::from(rand::random::<u32>()));
        replace_system_id(&new, ControlData::read(tools, &new)?.system_id, id)
            .map_err(at("could not change the control file in", &new))?;
        tools.text("pg_resetwal", &["-D", &new.display().to_string()]).map(drop)
    }
}
