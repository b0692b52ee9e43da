//! The option `--cluster NAME`, which stands for `--config` with the file of this host's member in that cluster.

use super::home::Home;
use clap::{Arg, ArgMatches, Command};
use std::ffi::OsString;
use std::path::PathBuf;

const ID: &str = "cluster_config";

pub(super) fn read_cluster(text: &str) -> Result<String, String> {
    pgfo_config::is_name(text)
        .then(|| text.to_owned())
        .ok_or_else(|| "this is not the name of a cluster".to_owned())
}

/// Adds the option to every command that has `--config`.
pub fn with_cluster_option(command: Command) -> Command {
    let find = |long| command.get_arguments().find(|it| it.get_long() == Some(long));
    let option = find("config").filter(|_| find("cluster").is_none()).map(|config| {
        let file = |name: &str| Home::of(Some(&read_cluster(name)?)).map(|home| home.config);
        let option =
            Arg::new(ID).long("cluster").value_name("NAME").value_parser(file).global(config.is_global_set());
        option.help("Selects this host's member of the named cluster instead of a configuration file")
    });
    command.args(option).mut_subcommands(with_cluster_option)
}

/// Parses this program's command line.
pub fn matches(mut command: Command) -> Result<ArgMatches, clap::Error> {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    let matches = command.try_get_matches_from_mut(&words)?;
    let mut levels = std::iter::successors(Some(&matches), |it| Some(it.subcommand()?.1));
    let Some(file) = levels.find_map(|it| it.try_get_one::<PathBuf>(ID).ok()?) else { return Ok(matches) };
    let at = words
        .iter()
        .position(|word| word.as_encoded_bytes().starts_with(b"--cluster"))
        .unwrap_or(words.len());
    words.splice(at..at, ["--config".into(), file.into()]);
    command.try_get_matches_from(words)
}
