//! `pgfo demo`: starts temporary clusters, injects failures and shows what happens.

use crate::testbed::acts::{self, DemoOptions};
use crate::testbed::{Audience, Screen};
use pgfo_cli::pipe;
use pgfo_host::exit::Exit;
use std::io::Write as _;
use std::sync::Arc;

/// Arguments of `pgfo demo`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Exit codes: 0 every check passed; 1 a check failed.")]
pub struct DemoArgs {
    /// Prints one JSON object.
    #[arg(long, conflicts_with = "verbose")]
    json: bool,
    #[command(flatten)]
    options: DemoOptions,
}

/// Runs the demo.
pub fn run(args: &DemoArgs) -> anyhow::Result<Exit> {
    let screen = || Arc::new(Screen::default()) as Arc<dyn Audience>;
    let report = acts::run(&args.options, (!args.json).then(screen))?;
    if args.json {
        writeln!(pipe::stdout(), "{}", serde_json::to_string(&report)?)?;
    }
    Ok(if report.good { Exit::Ok } else { Exit::Degraded })
}
