//! Tests the replication connection that a WAL receiver would open, with the same library. `psql` runs with the postmaster's
//! environment, so it reads the same password file, service file and certificates. This module must never show a password.

use super::super::conninfo::ConnInfo;
use super::login::{Refused, remedy};
use crate::failover::settings::Setting;
use crate::processes::process::postmaster_pid;
use pgfo_system::proc;
use pgfo_system::program::run_async;
use pgfo_system::raw_text::os_string;
use std::path::PathBuf;
use tokio::process::Command;
use tokio::time::Instant;

/// libpq's messages, in the C locale, for a server that could not be contacted or did not respond.
const NOT_REACHED: [&str; 8] = [
    "Connection refused",
    "timeout expired",
    "timed out",
    "could not translate host name",
    "No route to host",
    "Network is unreachable",
    "closed the connection unexpectedly",
    "Connection reset",
];
/// The messages of a server that would accept the connection at another time.
const NOT_READY: [&str; 4] =
    ["starting up", "shutting down", "too many clients", "connection slots are reserved"];

/// The member that would stream.
#[derive(Clone, Debug)]
pub struct Stream {
    pub bin_dir: PathBuf,
    /// The local data directory. The environment of its postmaster is used.
    pub data_dir: PathBuf,
    /// This member's name.
    pub name: String,
}

/// The result of a test connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Streamed {
    /// The server with this system identifier would accept the connection.
    Would(String),
    Refused(Refused),
    /// `psql` could not be run.
    NotTried(String),
}

impl Stream {
    /// Opens a replication connection to `upstream` as the local WAL receiver would if its previous `primary_conninfo` was
    /// `former`. Identifies the server, and closes the connection.
    pub async fn attempt(&self, upstream: &ConnInfo, former: &Setting, deadline: Instant) -> Streamed {
        let (conninfo, password) =
            ConnInfo::password_apart(&upstream.to_primary_conninfo(&former.value, &self.name));
        // The last value of a parameter wins. A WAL receiver sets the same parameters, so that the password file is searched
        // for `replication`. Only the application name differs, so that this connection is not counted as a standby.
        let left = deadline.saturating_duration_since(Instant::now()).as_secs().max(2);
        let line = format!(
            "{conninfo} application_name=pgfo connect_timeout={left} dbname=replication replication=true"
        );
        let program = self.bin_dir.join("psql");
        let program = if program.is_file() { program } else { PathBuf::from("psql") };
        let mut command = Command::new(&program);
        // Reads no startup file and never prompts for a password.
        command.args(["-X", "-w", "-A", "-t", "-d"]).arg(line).args(["-c", "IDENTIFY_SYSTEM"]);
        // If the postmaster's environment cannot be read, that of this process is used.
        if let Ok(Some(postmaster)) = postmaster_pid(&self.data_dir)
            && let Ok(variables) = proc::environment(postmaster)
        {
            command.env_clear();
            command.envs(variables.iter().map(|(name, value)| (os_string(name), os_string(value))));
        }
        command.env("LC_ALL", "C").current_dir("/");
        if let Some(password) = password {
            command.env("PGPASSWORD", password);
        }
        let output = match run_async(&mut command, deadline.saturating_duration_since(Instant::now())).await {
            Ok(output) => output,
            Err(why) if why.kind() == std::io::ErrorKind::TimedOut => {
                return Streamed::Refused(Refused::NotReached("timeout expired".to_owned()));
            }
            Err(why) => return Streamed::NotTried(format!("could not run {}: {why}", program.display())),
        };
        if output.status.success() {
            let answer = String::from_utf8_lossy(&output.stdout);
            return Streamed::Would(answer.split('|').next().unwrap_or_default().trim().to_owned());
        }
        Streamed::Refused(judged(&String::from_utf8_lossy(&output.stderr), upstream))
    }
}

fn judged(said: &str, upstream: &ConnInfo) -> Refused {
    let words = said.trim().trim_start_matches("psql: ").trim_start_matches("error: ").to_owned();
    if !words.contains("FATAL") && NOT_REACHED.iter().any(|part| words.contains(part)) {
        return Refused::NotReached(words);
    }
    if NOT_READY.iter().any(|part| words.contains(part)) {
        return Refused::NotReady(words);
    }
    let remedy = remedy(&words, upstream, true);
    Refused::ForGood { words, remedy }
}

#[cfg(test)]
mod tests {
    use super::super::super::conninfo::Environment;
    use super::*;

    #[test]
    fn only_an_answer_is_a_refusal() {
        let info = ConnInfo::parse("host=h", &Environment::of("postgres", None, &[])).unwrap();
        let at = "psql: error: connection to server at \"10.0.0.2\", port 5432 failed:";
        assert!(matches!(judged(&format!("{at} Connection refused"), &info), Refused::NotReached(_)));
        let refused = judged(&format!("{at} FATAL:  no pg_hba.conf entry for replication"), &info);
        let Refused::ForGood { words, .. } = refused else { panic!("{refused:?}") };
        assert!(words.starts_with("connection to server at"));
        assert!(matches!(
            judged(&format!("{at} fe_sendauth: no password supplied"), &info),
            Refused::ForGood { .. }
        ));
    }
}
