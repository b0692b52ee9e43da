//! Keeps pgfo's own logins from using up `max_connections` while a catalog in its database is locked. The clients of other databases
//! could otherwise not log in, although that lock does not concern them.

use pgfo_actors::sleep_about;
use pgfo_config::Config;
use pgfo_postgres::{ConnInfo, Environment, terminate_waiting_logins};
use pgfo_system::blocking::blocking;
use slog::{Logger, warn};
use std::time::Duration;
use tokio::sync::watch;

/// Three members attempt about two logins a second.
const INTERVAL: Duration = Duration::from_secs(3);

/// Runs for as long as the daemon does.
pub(crate) async fn run(config: watch::Receiver<Config>, logger: Logger) {
    let mut last = Ok(false);
    loop {
        sleep_about(INTERVAL).await;
        let postgres = config.borrow().postgres.clone().filter(|_| !config.borrow().shadow);
        let Some(postgres) = postgres else { continue };
        let ended = blocking(move || {
            let login = ConnInfo::parse(postgres.conninfo.expose(), &Environment::of_process())?;
            anyhow::Ok(terminate_waiting_logins(&postgres.data_directory, &login)? > 0)
        });
        let now = ended.await.map_err(|why| why.to_string());
        match &now {
            _ if now == last => {}
            Ok(true) => warn!(logger, "terminating pgfo's logins that wait for a lock on a system catalog"),
            Ok(false) => {}
            Err(why) => warn!(logger, "could not check for logins that wait for a lock"; "why" => why),
        }
        last = now;
    }
}
