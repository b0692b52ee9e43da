//! `pgfo config`: compares and changes PostgreSQL's configuration on all members. Each subcommand has its own file.

use crate::exit::Exit;
use std::path::PathBuf;

/// Arguments of `pgfo config`.
#[derive(clap::Args, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
    #[command(flatten)]
    common: Common,
}

/// The options that all subcommands share.
#[derive(clap::Args, Debug)]
struct Common {
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, global = true, value_name = "FILE", default_value = super::DEFAULT_CONFIG)]
    config: PathBuf,
}

#[derive(clap::Subcommand, Debug)]
enum ConfigCommand {}

/// Runs `pgfo config`.
pub fn run(args: &ConfigArgs) -> anyhow::Result<Exit> {
    match args.command {}
}
