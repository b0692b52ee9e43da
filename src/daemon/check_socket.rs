//! The socket for `pgfo check`, which every user of the host may connect to. The daemon reads nothing from it: it writes one line
//! of JSON to each client and closes the connection. Clients are served one at a time and at a limited rate, so they can exhaust
//! neither the daemon nor the control socket.

use crate::handle::Daemon;
use anyhow::{Context as _, ensure};
use pgfo_actors::spawn_vital;
use pgfo_api::check::{CHECK_SOCKET, CheckReport, maintenance_file};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_system::blocking::blocking;
use pgfo_system::os::{RESTORE_INTERVAL, if_there, is_missing, write_whole};
use serde_json::json;
use slog::{Logger, warn};
use std::fs::{self, Permissions};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The variable in which the systemd units name the directory that they have created for the socket.
const DIRECTORY_VARIABLE: &str = "PGFO_CHECK_DIRECTORY";
/// The minimum interval between the refreshes that clients cause. A refresh queries PostgreSQL on every member.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How long an answer is reused.
const REUSED_FOR: Duration = Duration::from_millis(100);
/// The delay after each client.
const CLIENT_INTERVAL: Duration = Duration::from_millis(5);
/// An answer fits into the socket's buffer, so a client that does not read causes no wait.
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);

/// Serves the socket for as long as the daemon runs, and restores a deleted one. Its file then remains, so that `pgfo check` can tell a stopped daemon from a
/// wrong path. The daemon also runs without the socket.
pub(crate) async fn start(
    configured: watch::Receiver<Config>,
    view: watch::Receiver<MemberView>,
    api: Daemon,
    logger: &Logger,
) {
    let config = &configured.borrow().clone();
    let link = config.node.run_directory.join(CHECK_SOCKET);
    let shared = shared_path(config, std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from));
    let (mut listener, logger) = (listen_anywhere(&shared, &link, logger).await, logger.clone());
    // Without the shared directory, the socket is in the link's place.
    let socket = if link.is_symlink() { &shared } else { &link };
    spawn_vital(
        "maintenance file",
        &logger,
        publish_maintenance(configured, view, maintenance_file(socket), logger.clone()),
    );
    spawn_vital("check socket", &logger.clone(), async move {
        while let Some(current) = listener {
            // The link also counts as missing if the socket is.
            let deleted = async {
                while !is_missing(&link) {
                    sleep(RESTORE_INTERVAL).await;
                }
            };
            tokio::select! {
                () = serve(current, &api) => {}
                () = deleted => {}
            }
            // The control socket restores the run directory in this time.
            sleep(RESTORE_INTERVAL).await;
            listener = listen_anywhere(&shared, &link, &logger).await;
        }
        std::future::pending().await
    });
}

/// Keeps the end of this member's maintenance in a file, which `pgfo check` reads while the daemon is stopped. No maintenance excuses
/// the daemon of the primary.
async fn publish_maintenance(
    mut config: watch::Receiver<Config>,
    mut view: watch::Receiver<MemberView>,
    file: PathBuf,
    logger: Logger,
) {
    let end = |config: &Config| Some(config.overrides.plans.maintenance_of(&config.node.name)?.until);
    let leads = |view: &MemberView| view.primary() == Some(view.me());
    loop {
        let (until, was_primary, path) = (end(&config.borrow()), leads(&view.borrow()), file.clone());
        let written = blocking(move || match until {
            Some(until) if !was_primary => write_whole(&path, until.to_string().as_bytes(), 0o644),
            _ => if_there(fs::remove_file(path)).map(drop),
        });
        if let Err(why) = written.await {
            warn!(logger, "could not tell `pgfo check` of this member's maintenance"; "file" => %file.display(), "why" => %why);
        }
        tokio::select! {
            Ok(_) = config.wait_for(|config| end(config) != until) => {}
            Ok(_) = view.wait_for(|view| leads(view) != was_primary), if until.is_some() => {}
            else => std::future::pending().await,
        }
    }
}

async fn listen_anywhere(shared: &Path, link: &Path, logger: &Logger) -> Option<UnixListener> {
    let listener = match listen_shared(shared, link).await {
        Ok(listener) => Ok(listener),
        Err(why) => {
            warn!(logger, "only root and the daemon's user can run `pgfo check`, and only with --config; create the socket's \
                 directory with the daemon's user as its owner, and restart the daemon";
                "socket" => %shared.display(), "why" => format!("{why:#}"));
            listen_private(link).await
        }
    };
    listener
        .inspect_err(
            |why| warn!(logger, "could not create the socket for `pgfo check`"; "why" => format!("{why:#}")),
        )
        .ok()
}

/// Returns the socket's path. It is outside the run directory, which only the daemon's user may enter.
fn shared_path(config: &Config, directory: Option<PathBuf>) -> PathBuf {
    let run_directory: PathBuf = config.node.run_directory.components().collect();
    let default = || run_directory.starts_with("/run/pgfo").then(|| config.placement.check_directory());
    if let Some(directory) = directory.filter(|it| it.is_absolute()).or_else(default) {
        return directory.join(format!("{}.sock", config.cluster.name));
    }
    let mut sibling = run_directory.into_os_string();
    sibling.push("-check");
    Path::new(&sibling).join(CHECK_SOCKET)
}

async fn listen_shared(path: &Path, link: &Path) -> anyhow::Result<UnixListener> {
    let directory = path.parent().context("the path has no directory")?;
    // The mode of an existing directory is kept, so that an administrator can restrict it to a group.
    if if_there(fs::symlink_metadata(directory))?.is_none() {
        fs::create_dir(directory).context("could not create its directory")?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    let owner = fs::symlink_metadata(directory)?.uid();
    ensure!(
        owner == 0 || owner == rustix::process::geteuid().as_raw(),
        "its directory belongs to user {owner}"
    );
    let listener = listen(path).await?;
    fs::set_permissions(path, Permissions::from_mode(0o666))?;
    if_there(fs::remove_file(link))?;
    std::os::unix::fs::symlink(path, link).with_context(|| format!("could not create {}", link.display()))?;
    Ok(listener)
}

async fn listen_private(path: &Path) -> anyhow::Result<UnixListener> {
    if_there(fs::remove_file(path))?;
    listen(path).await
}

/// Replaces the socket of a stopped daemon, but never that of a running one.
async fn listen(path: &Path) -> anyhow::Result<UnixListener> {
    if let Some(found) = if_there(fs::symlink_metadata(path))? {
        ensure!(found.file_type().is_socket(), "the file exists and is not a socket");
        let refusal = UnixStream::connect(path).await.err();
        let is_stale = refusal.is_some_and(|why| why.kind() == std::io::ErrorKind::ConnectionRefused);
        ensure!(is_stale, "another daemon is listening on it");
        fs::remove_file(path)?;
    }
    Ok(UnixListener::bind(path)?)
}

async fn serve(listener: UnixListener, api: &Daemon) {
    let is_within = |at: Option<Instant>, limit| at.is_some_and(|at| at.elapsed() < limit);
    let (mut refreshed, mut answered, mut answer) = (None, None, String::new());
    loop {
        // `accept` fails while the process has no free descriptor. The client then stays in the backlog.
        if let Ok((mut client, _)) = listener.accept().await {
            if !is_within(refreshed, REFRESH_INTERVAL) {
                api.refresh_for_check().await;
                refreshed = Some(Instant::now());
            }
            if !is_within(answered, REUSED_FOR) {
                let (status, assessment) = api.assessed_status_for_check();
                answer = format!("{}\n", json!(CheckReport::new(&status, assessment)));
                answered = Some(Instant::now());
            }
            // The client may have stopped waiting.
            let _gone = timeout(WRITE_TIMEOUT, client.write_all(answer.as_bytes())).await;
        }
        sleep(CLIENT_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_is_outside_the_run_directory() {
        let path = |node: &str, directory: Option<&str>| {
            let text = format!(
                "[cluster]\nname = \"c\"\n[node]\nname = \"w\"\n{node}\n\
                 [[member]]\nname = \"w\"\naddress = \"127.0.0.1:1\"\nrole = \"witness\"\n\
                 [[member]]\nname = \"n\"\naddress = \"127.0.0.1:2\"\nconninfo = \"host=h\"\n"
            );
            shared_path(
                &Config::parse(Path::new("pgfo.toml"), &text).unwrap().0,
                directory.map(PathBuf::from),
            )
        };
        let custom = "run_directory = \"/dev/shm/db/\"";
        assert_eq!(path("", None), Path::new("/run/pgfo-check/c.sock"));
        assert_eq!(path(custom, None), Path::new("/dev/shm/db-check/check.sock"));
        assert_eq!(path(custom, Some("/run/pgfo-check")), Path::new("/run/pgfo-check/c.sock"));
    }

    #[test]
    fn only_the_socket_of_a_stopped_daemon_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("check/c.sock"), dir.path().join("link"));
        actix::System::new().block_on(async {
            let first = listen_shared(&path, &link).await.unwrap();
            let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
            assert_eq!((mode(path.parent().unwrap()), mode(&link)), (0o755, 0o666));
            assert!(listen_shared(&path, &link).await.unwrap_err().to_string().contains("another daemon"));
            drop(first);
            fs::set_permissions(path.parent().unwrap(), Permissions::from_mode(0o750)).unwrap();
            listen_shared(&path, &link).await.unwrap();
            assert_eq!(mode(path.parent().unwrap()), 0o750);
        });
    }
}
