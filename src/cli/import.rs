//! `pgfo import`: reads the input files, queries repmgr's database if necessary, and writes the resulting configuration.

use super::{member, pipe};
use anyhow::Context as _;
use pgfo_config::import::{
    Another, FILE_BYTES_MAX, Format, Host, Imported, Include, Node, Note, Patroni, QUERY, REMEDY, Repmgr,
    Unfit, nodes_of_rows, nodes_of_text,
};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::{ConnInfo, Connector, Environment};
use pgfo_system::text::decode;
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
    let unfit = |unfit: Unfit| Refusal::from(format!("{}: {}", unfit.place.describe(&args.file), unfit.why));
    let absolute =
        std::path::absolute(&args.file).map_err(|error| format!("{}: {error}", args.file.display()))?;
    let directory = absolute.parent().unwrap_or(&absolute);
    let host = Host { programs: &programs, directory, port: member::PORT };
    let text = if args.file.is_dir() { None } else { Some(read(&args.file)?) };
    let format = text.as_deref().map_or(Format::Patroni, Format::of);
    match format {
        Format::Empty => {
            Err(format!("{} contains no settings: specify a repmgr.conf or a Patroni configuration file", args.file.display()).into())
        }
        Format::Pgfo => Err(format!("{} is already a pgfo configuration", args.file.display()).into()),
        Format::Patroni if args.nodes.is_some() => {
            Err("--nodes applies only to a repmgr.conf: specify Patroni's members with --member".to_owned().into())
        }
        Format::Patroni => {
            patroni(&args.file, text.as_deref(), host).and_then(|file| file.import(&args.members, host)).map_err(unfit)
        }
        Format::Repmgr if !args.members.is_empty() => {
            Err("--member applies only to a Patroni configuration: repmgr's nodes come from its database or from --nodes".to_owned().into())
        }
        Format::Repmgr => {
            let file = Repmgr::read(&args.file, &text.unwrap_or_default(), &included).map_err(unfit)?;
            let Some(path) = &args.nodes else {
                return file.import(&ask(file.conninfo().map_err(unfit)?)?, host).map_err(unfit);
            };
            let nodes = nodes_of_text(&read(path)?);
            let nodes = nodes.map_err(|unfit| format!("{}: {}", unfit.place.describe(path), unfit.why))?;
            let mut imported = file.import(&nodes, host).map_err(unfit)?;
            let what = format!("the nodes were read from {}; the database was not queried", path.display());
            imported.notes.push(Note::overall("--nodes", what));
            Ok(imported)
        }
    }
}

/// Reads a Patroni member's configuration from the same sources as Patroni. `text` is the contents of `path`, unless that is a
/// directory.
fn patroni(path: &Path, text: Option<&str>, host: Host<'_>) -> Result<Patroni, Unfit> {
    let mut patroni = Patroni::default();
    if let Some(text) = text {
        patroni.add_file(None, text)?;
    } else {
        let files = files_in(path, &["yml", "yaml"]).map_err(Unfit::overall)?;
        if files.is_empty() {
            return Err(Unfit::overall(
                "the directory contains no .yml or .yaml file: specify the configuration file",
            ));
        }
        for file in files {
            patroni.add_file(Some(&file), &read(&file).map_err(Unfit::overall)?)?;
        }
    }
    for (name, value) in std::env::vars_os() {
        patroni.add_variable(&name.to_string_lossy(), &value.to_string_lossy());
    }
    // If this user cannot see the file, a note asks the operator to compare the values.
    if let Some(file) = patroni.dynamic_file(host).filter(|file| file.is_file()) {
        patroni.set_dynamic(&file, &read(&file).map_err(Unfit::overall)?)?;
    }
    Ok(patroni)
}

/// Returns the files of a directory that have one of these extensions, sorted by name.
fn files_in(directory: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>, String> {
    let entries = directory
        .read_dir()
        .map_err(|error| format!("{}: could not read the directory: {error}", directory.display()))?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| {
        path.is_file() && extensions.iter().any(|known| path.extension().is_some_and(|own| own == *known))
    });
    paths.sort();
    Ok(paths)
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

/// Reads a text file of bounded size.
fn read(path: &Path) -> Result<String, String> {
    let reported = |why: String| format!("{}: {why}", path.display());
    let bytes = pgfo_system::limited::read_argument(path, FILE_BYTES_MAX).map_err(|error| {
        reported(match error.kind() {
            ErrorKind::FileTooLarge => format!(
                "the file is larger than {} MB, which is too large for a configuration",
                FILE_BYTES_MAX >> 20
            ),
            _ => format!("could not read the file: {error}"),
        })
    })?;
    decode(&bytes).map_err(|error| reported(error.to_string()))
}

/// Reads the files that a repmgr.conf includes.
fn included(how: Include, path: &Path) -> Result<Vec<(PathBuf, String)>, String> {
    let paths = match how {
        Include::FileIfExists if !path.exists() => Vec::new(),
        Include::File | Include::FileIfExists => vec![path.to_path_buf()],
        Include::Directory => {
            let mut paths = files_in(path, &["conf"])?;
            // PostgreSQL also skips hidden files.
            let hidden =
                |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
            paths.retain(|path| !hidden(path));
            paths
        }
    };
    paths.into_iter().map(|path| read(&path).map(|text| (path, text))).collect()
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
    for Note { place, key, what, safety } in &imported.notes {
        let place = format!("{}{}", if *safety { "warning: " } else { "" }, place.describe(&args.file));
        match reported.get(what.as_str()) {
            Some(before) if !safety => anstream::eprintln!("{place}: {key}: same as {before}"),
            _ => anstream::eprintln!("{place}: {key}: {what}"),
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
