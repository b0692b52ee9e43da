//! `pgfo config`: compares and changes PostgreSQL's configuration on all members. Each subcommand has its own file.

mod sync;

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
enum ConfigCommand {
    /// Copies the primary's settings, pg_hba.conf and pg_ident.conf to the other members.
    #[command(after_help = sync::EXIT_CODES)]
    Sync(sync::SyncArgs),
}

/// Runs `pgfo config`.
pub fn run(args: &ConfigArgs) -> anyhow::Result<Exit> {
    let Common { json, config } = &args.common;
    match &args.command {
        ConfigCommand::Sync(sync) => sync::run(sync, config, *json),
    }
}
