//! Finds out in advance whether a member could redirect a pooler.

use super::Pooler;
use super::console::{Console, Mandate, command};
use super::error::Trouble;
use super::state::{Mark, Sight};
use crate::connection::sql::cell;
use std::collections::{BTreeMap, BTreeSet};

/// The kernel spreads connections evenly over the processes on a port. So many connections miss a second process once in 65,536
/// proofs.
const CONNECTIONS: usize = 16;

/// Logs in again, and proves that this member may send commands and that they reach the only process at the address. It changes
/// nothing. Also returns whether the whole pooler is paused.
pub async fn prove(pooler: &Pooler) -> Result<(Console, bool), Trouble> {
    let console = Console::open(&pooler.connector).await?;
    let is_paused = is_paused_as_a_whole(&console).await?;
    let settings = console.show("CONFIG").await?;
    if settings.iter().any(|row| cell(row, "key") == "so_reuseport" && cell(row, "value") != "0") {
        for _ in 0..CONNECTIONS {
            // Each process lists only its own clients, and the first connection is one of them.
            let other = Console::open(&pooler.connector).await?;
            if consoles(&other).await?.is_disjoint(&consoles(&console).await?) {
                return Err(Trouble::SeveralProcesses);
            }
        }
    }
    Ok((console, is_paused))
}

/// Returns whether a `PAUSE` without a database is in effect, which no `SHOW` command of PgBouncer 1.18 reveals. PgBouncer never
/// pauses its console, and its refusal names the first obstacle: a missing privilege, then a pause.
pub async fn is_paused_as_a_whole(console: &Console) -> Result<bool, Trouble> {
    match console.probe(&command("PAUSE", Some(super::CONSOLE))).await {
        Err(Trouble::Declined(why)) if why.contains("admin access") => Err(Trouble::Login(why)),
        Err(Trouble::Declined(why)) => Ok(why.contains("already")),
        other => other.map(|()| false),
    }
}

/// Returns the address and port of each connection to the console.
async fn consoles(console: &Console) -> Result<BTreeSet<(String, String)>, Trouble> {
    let clients = console.show("CLIENTS").await?;
    let of_console = clients.iter().filter(|row| cell(row, "database") == super::CONSOLE);
    Ok(of_console.map(|row| (cell(row, "addr").to_owned(), cell(row, "port").to_owned())).collect())
}

/// What the clients of a pooler are doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// The number of queries since the pooler started.
    pub queries: u64,
    pub waiting_clients: u64,
    /// The clients that are connected and do not wait, including idle ones.
    pub active_clients: u64,
    /// The server connections that are in use or being opened.
    pub busy_servers: u64,
}

impl Activity {
    /// Queries the activity in all databases.
    pub async fn of(console: &Console) -> Result<Self, Trouble> {
        let sum = |rows: &[BTreeMap<String, String>], column: &str| -> u64 {
            let of_clients = rows.iter().filter(|row| cell(row, "database") != super::CONSOLE);
            of_clients.filter_map(|row| cell(row, column).parse::<u64>().ok()).sum()
        };
        let (stats, pools) = (console.show("STATS").await?, console.show("POOLS").await?);
        Ok(Self {
            queries: sum(&stats, "total_query_count"),
            waiting_clients: sum(&pools, "cl_waiting"),
            active_clients: sum(&pools, "cl_active"),
            busy_servers: sum(&pools, "sv_active") + sum(&pools, "sv_login"),
        })
    }
}

/// Makes a pooler that this member has paused load the file of another member, and then this member's file again. Returns what
/// is wrong with the other file. The console has no way to check a file without loading it.
pub async fn try_file(
    console: &Console,
    pooler: &Pooler,
    there: &Pooler,
    mandate: &Mandate,
) -> Result<Option<Trouble>, Trouble> {
    let mut named = pooler.clone();
    let mut before = Sight::of(console, pooler).await?;
    if before.databases.is_empty() {
        // A wildcard entry shows only in a database that is asked for by name.
        named.databases = vec![pooler.here.dbname().to_owned()];
        before = Sight::of(console, &named).await?;
    }
    let here = before.databases.into_iter().filter(|d| pooler.here.has_server(&d.host, d.port));
    let there = Pooler { databases: here.map(|d| d.name).collect(), ..there.clone() };
    load_paused(console, &there.file, mandate).await?;
    let wrong = Sight::of(console, &there).await?.elsewhere(&there);
    load_paused(console, &pooler.file, mandate).await?;
    Ok(wrong)
}

async fn load_paused(console: &Console, file: &str, mandate: &Mandate) -> Result<(), Trouble> {
    console.set("conffile", &Mark::Paused.put_on(file), mandate).await?;
    match console.send_command("RELOAD", mandate).await {
        // The database list shows whether the file was loaded.
        Err(Trouble::Declined(_)) => Ok(()),
        other => other,
    }
}
