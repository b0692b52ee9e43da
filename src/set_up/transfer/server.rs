//! Blocking access to a PostgreSQL server, and to the files of its host.

use anyhow::anyhow;
use pgfo_postgres::format::files::{Files, unreadable};
use pgfo_postgres::format::values::literal;
use pgfo_postgres::{Connector, Link};
use pgfo_system::limited;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::Instant;

/// The timeout for connecting, and for each statement.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// An open session.
pub struct Server {
    link: Link,
    runtime: Runtime,
}

impl Server {
    /// Opens a session without pgfo's own session settings, which would hide the server's values.
    pub fn open(connector: &Connector) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let connector = connector.clone().without_settings();
        let link = runtime.block_on(connector.open_needed(None, Instant::now() + ANSWER_MAX));
        Ok(Self { link: link.map_err(|why| anyhow!("{why}"))?, runtime })
    }

    /// Runs a statement that returns `N` columns. NULL becomes an empty string.
    pub fn rows<const N: usize>(&self, sql: &str) -> anyhow::Result<Vec<[String; N]>> {
        let rows = self.runtime.block_on(self.link.rows(sql, Instant::now() + ANSWER_MAX));
        let row = |row: Vec<Option<String>>| {
            let mut cells = row.into_iter();
            std::array::from_fn(|_| cells.next().flatten().unwrap_or_default())
        };
        Ok(rows.map_err(|why| anyhow!("{why}"))?.into_iter().map(row).collect())
    }

    /// Runs a statement, and returns the first column of its rows.
    pub fn column(&self, sql: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.rows::<1>(sql)?.into_iter().flatten().collect())
    }

    /// Runs a statement, and returns its first value, or an empty string if it has none.
    pub fn value(&self, sql: &str) -> anyhow::Result<String> {
        Ok(self.column(sql)?.into_iter().next().unwrap_or_default())
    }
}

/// The files of the server's host. Outside the data directory, the role needs `pg_read_server_files`.
impl Files for Server {
    fn read(&self, file: &Path) -> io::Result<Option<Vec<u8>>> {
        let (path, most) = (literal(&file.to_string_lossy()), limited::BYTES_MAX);
        let sql = format!("SELECT 'x' || encode(pg_read_binary_file({path}, 0, {most} + 1, true), 'hex')");
        let hex = self.value(&sql).map_err(|why| unreadable(file, why))?;
        let Some(hex) = hex.strip_prefix('x') else { return Ok(None) };
        if hex.len() as u64 / 2 > most {
            return Err(io::Error::other(format!("{} is larger than {most} bytes", file.display())));
        }
        let byte = |pair: &[u8]| u8::from_str_radix(&String::from_utf8_lossy(pair), 16);
        hex.as_bytes().chunks(2).map(byte).collect::<Result<_, _>>().map(Some).map_err(io::Error::other)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let path = literal(&dir.to_string_lossy());
        let sql = format!(
            "SELECT name FROM pg_ls_dir({path}, false, false) name \
             WHERE NOT (pg_stat_file({path} || '/' || name, true)).isdir"
        );
        self.column(&sql).map_err(|why| unreadable(dir, why))
    }

    fn changed_at(&self, file: &Path) -> Option<f64> {
        // The function rounds down to seconds.
        let path = literal(&file.to_string_lossy());
        let sql = format!("SELECT extract(epoch FROM (pg_stat_file({path}, true)).change) + 1");
        self.value(&sql).ok()?.parse().ok()
    }
}
