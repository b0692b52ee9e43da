//! `pgfo import`: reads the input files, queries repmgr's database if necessary, and writes the resulting configuration.

use super::{member_hosts, pipe};
use anyhow::Context as _;
use pgfo_config::import::{
    Another, Host, Imported, Node, Note, QUERY, REMEDY, Unfit, nodes_of_rows, nodes_of_text,
};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::{ConnInfo, Connector, Environment};
use pgfo_set_up::manager_files::{ManagerFile, describe, read};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for the database query.
const ASK_MAX: Duration = Duration::from_secs(10);

/// Arguments of `pgfo import`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the configuration was written; 2 invalid file or command line; 7 could not query the database for \
         repmgr's nodes."
)]
pub struct ImportArgs {
    /// A repmgr.conf, a Patroni YAML configuration file, or a directory of Patroni's files.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Writes the configuration to a new file instead of standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// For repmgr: reads the nodes from a file instead of the database. Create the file with `\copy repmgr.nodes to 'FILE' csv
    /// header`, or save the output of `repmgr cluster show`.
    #[arg(long, value_name = "FILE")]
    nodes: Option<PathBuf>,
    /// For Patroni: the name and PostgreSQL address of another member. Repeat the option for each member.
    #[arg(long = "member", value_name = "NAME=HOST[:PORT]", value_parser = Another::parse)]
    members: Vec<Another>,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub fn run(args: &ImportArgs) -> anyhow::Result<Exit> {
    match imported(args) {
        Ok(imported) => print_result(args, &imported).map(|()| Exit::Ok),
        Err(refusal) => Ok(refusal.report()),
    }
}

fn imported(args: &ImportArgs) -> Result<Imported, Refusal> {
    let variables: Vec<_> = std::env::vars_os()
        .map(|(name, value)| (name.display().to_string(), value.display().to_string()))
        .collect();
    match ManagerFile::read(&args.file, &variables)? {
        ManagerFile::Pgfo => Err(format!("{} is already a pgfo configuration", args.file.display()).into()),
        ManagerFile::Patroni(_) if args.nodes.is_some() => {
            Err("--nodes applies only to a repmgr.conf: specify Patroni's members with --member".to_owned().into())
        }
        ManagerFile::Patroni(file) => on_this_host(&args.file, member_hosts::PORT, |host| file.import(&args.members, host)),
        ManagerFile::Repmgr(_) if !args.members.is_empty() => {
            Err("--member applies only to a Patroni configuration: repmgr's nodes come from its database or from --nodes".to_owned().into())
        }
        ManagerFile::Repmgr(file) => {
            let nodes = match &args.nodes {
                Some(path) => nodes_of_text(&read(path)?).map_err(|unfit| describe(&unfit, path))?,
                None => ask(file.conninfo().map_err(|unfit| describe(&unfit, &args.file))?)?,
            };
            let mut imported = on_this_host(&args.file, member_hosts::PORT, |host| file.import(&nodes, host))?;
            let note = |path: &PathBuf| format!("the nodes were read from {}; the database was not queried", path.display());
            imported.notes.extend(args.nodes.iter().map(|path| Note::overall("--nodes", note(path))));
            Ok(imported)
        }
    }
}

/// Runs the import of the file `path` with the facts of this host.
pub(super) fn on_this_host(
    path: &Path,
    port: u16,
    import: impl FnOnce(Host<'_>) -> Result<Imported, Unfit>,
) -> Result<Imported, Refusal> {
    let absolute = std::path::absolute(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let host = Host { programs: &programs, directory: absolute.parent().unwrap_or(&absolute), port };
    Ok(import(host).map_err(|unfit| describe(&unfit, path))?)
}

/// Queries repmgr's database for the nodes.
fn ask(conninfo: &str) -> Result<Vec<Node>, Refusal> {
    let refused = |why: String| {
        let why = format!("could not query the database in conninfo for repmgr's nodes: {why}\n{REMEDY}");
        Refusal { exit: Exit::Unreachable, why }
    };
    let connector = ConnInfo::parse(conninfo, &Environment::of_process()).and_then(Connector::new);
    let connector = connector.map_err(|error| refused(format!("{error}; {}", error.remedy())))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let rows = runtime.map_err(|error| refused(error.to_string()))?.block_on(async {
        let deadline = Instant::now() + ASK_MAX;
        connector.open(Some(ASK_MAX), deadline).await?.table(QUERY, deadline).await
    });
    let nodes = nodes_of_rows(&rows.map_err(|error| refused(error.to_string()))?).map_err(refused)?;
    if nodes.is_empty() { Err(refused("the database lists no nodes".to_owned())) } else { Ok(nodes) }
}

/// Finds PostgreSQL's bin directory for a data directory: first in the packages' locations, then in PATH.
fn programs(data: &Path) -> Option<PathBuf> {
    let version = pgfo_system::limited::read_to_string(data.join("PG_VERSION"))
        .ok()
        .map(|version| version.trim().to_owned());
    // Only PostgreSQL's user can read PG_VERSION, but packages name the data directory after the version.
    let named = || {
        data.iter()
            .filter_map(|part| part.to_str())
            .find(|part| part.parse::<u8>().is_ok())
            .map(str::to_owned)
    };
    let packaged = version.or_else(named).map(|version| {
        [format!("/usr/lib/postgresql/{version}/bin"), format!("/usr/pgsql-{version}/bin")].map(PathBuf::from)
    });
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut all = packaged.into_iter().flatten().chain(std::env::split_paths(&path));
    all.find(|dir| dir.is_absolute() && dir.join("pg_ctl").is_file())
}

fn print_result(args: &ImportArgs, imported: &Imported) -> anyhow::Result<()> {
    if let Some(out) = &args.out {
        write_new(out, &imported.config)?;
    }
    let mut stdout = pipe::stdout();
    if args.json {
        return writeln!(stdout, "{}", serde_json::to_string(imported)?).map_err(Into::into);
    }
    if args.out.is_none() {
        write!(stdout, "{}", imported.config)?;
        stdout.flush()?;
    }
    let mut reported: BTreeMap<&str, String> = BTreeMap::new();
    for Note { place, key, what, safety, .. } in &imported.notes {
        let place = format!("{}{}", if *safety { "warning: " } else { "" }, place.describe(&args.file));
        match reported.get(what.as_str()) {
            Some(before) if !safety => pgfo_system::eprint_line!("{place}: {key}: same as {before}"),
            _ => pgfo_system::eprint_line!("{place}: {key}: {what}"),
        }
        reported.entry(what).or_insert_with(|| key.clone());
    }
    Ok(())
}

fn write_new(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut file = match OpenOptions::new().write(true).create_new(true).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            anyhow::bail!("{} already exists and was not changed: choose another --out", path.display())
        }
        other => other.with_context(|| format!("could not write {}", path.display()))?,
    };
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).with_context(|| {
        // A partial file would block the next attempt.
        let _gone = std::fs::remove_file(path);
        format!("could not write {}", path.display())
    })
}
