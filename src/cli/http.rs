//! `pgfo http`: runs the HTTP server.

use super::{Target, load};
use crate::exit::Exit;

/// Arguments of `pgfo http`.
#[derive(clap::Args, Debug)]
pub struct HttpArgs {
    #[command(flatten)]
    target: Target,
}

/// Runs the server until it is stopped.
pub fn run(args: &HttpArgs) -> anyhow::Result<Exit> {
    crate::http::run(load(&args.target.config)?).map(|()| Exit::Ok)
}
