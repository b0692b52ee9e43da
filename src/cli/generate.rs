//! `pgfo generate`: writes man pages and shell completions from the same definitions as `--help`. The command is meant for
//! packaging and is hidden from the help.

use anyhow::Context as _;
use clap_complete::Shell;
use pgfo_host::exit::Exit;
use std::fs;
use std::path::{Path, PathBuf};

/// Where each shell looks for completions, below a prefix such as `/usr`.
const COMPLETIONS: [(Shell, &str); 3] = [
    (Shell::Bash, "share/bash-completion/completions/pgfo"),
    (Shell::Zsh, "share/zsh/vendor-completions/_pgfo"),
    (Shell::Fish, "share/fish/vendor_completions.d/pgfo.fish"),
];
const MAN: &str = "share/man/man1";

/// Arguments of `pgfo generate`.
#[derive(clap::Args, Debug)]
pub struct GenerateArgs {
    /// Installation prefix to write to, such as /usr/local.
    #[arg(value_name = "PREFIX")]
    prefix: PathBuf,
}

/// Runs the command.
pub fn run(args: &GenerateArgs, pgfo: clap::Command) -> anyhow::Result<Exit> {
    let mut pgfo = without_help(pgfo);
    for (shell, path) in COMPLETIONS {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut pgfo, "pgfo", &mut text);
        write(&args.prefix.join(path), &text)?;
    }
    let pages = args.prefix.join(MAN);
    fs::create_dir_all(&pages).with_context(|| format!("could not create directory {}", pages.display()))?;
    // One page for each subcommand, as `man pgfo-status`.
    clap_mangen::generate_to(pgfo, &pages)
        .with_context(|| format!("could not write to {}", pages.display()))?;
    Ok(Exit::Ok)
}

/// Removes the `help` subcommands, which need no man pages of their own.
fn without_help(command: clap::Command) -> clap::Command {
    command.disable_help_subcommand(true).mut_subcommands(without_help)
}

fn write(path: &Path, text: &[u8]) -> anyhow::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(path, text))
        .with_context(|| format!("could not write {}", path.display()))
}
