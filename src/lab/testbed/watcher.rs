//! A client with a real driver, which repeats one statement over a blocking connection, and connects again after each error.

use super::cluster::Cluster;
use super::error::Result;
use super::service::Service;
use super::wait::Deadline;
use pgfo_postgres::shell_quote;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The pause between two statements, and after an error.
const PAUSE: Duration = Duration::from_millis(20);

/// A running client. The sandbox ends its processes.
#[derive(Debug)]
pub struct Watcher {
    service: Service,
    output: PathBuf,
    sleep: Duration,
}

impl Watcher {
    /// Creates the table that the clients write to.
    pub const TABLE: &str = "CREATE TABLE watched (slept text)";

    /// Starts `psql` in the network namespace of the calling thread. The server takes `sleep` for each statement.
    pub fn start(cluster: &Cluster, name: &str, conninfo: &str, sleep: Duration) -> Result<Self> {
        let (psql, pause) = (cluster.sandbox().postgres().program("psql"), PAUSE.as_secs_f64());
        let psql = shell_quote(&psql.display().to_string());
        let repeat = format!(
            r#"while sleep {pause}; do printf '%s \\watch {pause}\n' "$2" | {psql} -XAtq -d "$1"; done"#
        );
        Self::start_program(cluster, name, &format!("repeat() {{ {repeat}; }}; repeat"), conninfo, sleep)
    }

    /// Like [`Self::start`], for a shell command that gets the connection string and the statement as arguments, and prints each
    /// result as `psql` does.
    pub fn start_program(
        cluster: &Cluster,
        name: &str,
        program: &str,
        conninfo: &str,
        sleep: Duration,
    ) -> Result<Self> {
        let dir = cluster.sandbox().directory(name)?;
        let statement = format!(
            "INSERT INTO watched SELECT pg_sleep({}) RETURNING current_setting('cluster_name'), extract(epoch FROM now())::text",
            sleep.as_secs_f64()
        );
        let mut command = cluster.sandbox().command(None, Path::new("/bin/sh"));
        command.args(["-c", &format!(r#"{program} "$@" >> commits"#), "client", conninfo, &statement]);
        Ok(Self { service: Service::start(&mut command, &dir)?, output: dir.join("commits"), sleep })
    }

    /// Returns when the client had its first commit from a member that `is_wanted` accepts, less the statement's own sleep. The
    /// beginning of the next statement shows that time.
    pub fn await_commit(&self, is_wanted: impl Fn(&str) -> bool, deadline: Deadline) -> Result<SystemTime> {
        self.service.wait_until("the client to commit", deadline, || {
            let output = pgfo_system::limited::read_to_string(&self.output).map_err(|why| why.to_string())?;
            let whole =
                output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once('|'));
            let second = whole.filter(|(member, _)| is_wanted(member)).nth(1);
            let seconds = second.and_then(|(_, at)| at.parse().ok()).ok_or("it has not")?;
            Ok(UNIX_EPOCH + Duration::from_secs_f64(seconds) - self.sleep - PAUSE)
        })
    }
}
