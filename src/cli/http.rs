//! `pgfo http`: runs the HTTP server.

use super::{Target, pipe};
use pgfo_host::exit::Exit;
use pgfo_http::Origin;
use std::io::Write as _;

/// Arguments of `pgfo http`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the server was stopped; 1 --check found no http.listen; 5 another server is running for this \
                  member."
)]
pub struct HttpArgs {
    #[command(flatten)]
    target: Target,
    /// Takes the settings from the directory that the daemon shares with the packaged unit, instead of the configuration file.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["config", "detach"])]
    directory: Option<std::path::PathBuf>,
    /// Prints the server's URL and exits. Exits with 1 if http.listen is not set, which makes systemd skip the unit.
    #[arg(long)]
    check: bool,
    /// Detaches from the parent's session, and exits once neither the daemon nor PostgreSQL is running. The daemon starts the
    /// server in this way on a host without systemd.
    #[arg(long, conflicts_with = "check")]
    detach: bool,
}

/// Runs the server until it is stopped.
pub fn run(args: &HttpArgs) -> anyhow::Result<Exit> {
    let origin = match &args.directory {
        Some(directory) => Origin::Daemon(std::path::absolute(directory)?),
        None => Origin::File(std::path::absolute(&args.target.config)?),
    };
    let settings = origin.load()?;
    if !args.check {
        return pgfo_http::run(settings, origin, args.detach);
    }
    let url = settings.url;
    writeln!(
        pipe::stdout(),
        "{}",
        url.as_deref().unwrap_or("http.listen is not set, so there is no HTTP server")
    )?;
    Ok(if url.is_some() { Exit::Ok } else { Exit::Degraded })
}
