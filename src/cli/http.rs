//! `pgfo http`: runs the HTTP server.

use super::{Target, load, pipe};
use pgfo_host::exit::Exit;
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
    let config = load(&args.target.config)?;
    if !args.check {
        return pgfo_http::run(config, &args.target.config, args.detach);
    }
    let url = config.http_url();
    writeln!(
        pipe::stdout(),
        "{}",
        url.as_deref().unwrap_or("http.listen is not set, so there is no HTTP server")
    )?;
    Ok(if url.is_some() { Exit::Ok } else { Exit::Degraded })
}
