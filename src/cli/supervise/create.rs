//! Creates the cluster on the first member. A new database is initialized as the official PostgreSQL image does it.

use super::note::note;
use super::options::variable;
use super::supervisor::{LOG_PIPE, SETTINGS, Server, Supervisor, UNFINISHED, exists};
use super::volume::create_private;
use crate::host::config_text;
use crate::init::choices;
use crate::init::roles::Roles;
use anyhow::Context as _;
use pgfo_events::ListedMember;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::guard::seal;
use pgfo_postgres::rejoin::free_bytes;
use pgfo_postgres::shell_quote;
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::settings::{self, SetupOptions};
use pgfo_set_up::{conf_file, files, layout, role};
use pgfo_system::control_file::ControlFile;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// `initdb` chooses the system identifier within this time after its start.
const BOOTSTRAP_SECONDS_MAX: u64 = 20;

/// Runs the files of a directory by the rules of the official image, whose function `docker_process_sql` some scripts call.
const SCRIPTS: &str = r#"set -eo pipefail
docker_process_sql() { psql -v ON_ERROR_STOP=1 --no-password --no-psqlrc --username "$POSTGRES_USER" --dbname "$POSTGRES_DB" "$@"; }
shopt -s nullglob
for pgfo_script in "$1"/*; do
  case $pgfo_script in *.sh | *.sql | *.sql.gz | *.sql.xz | *.sql.zst) echo "running $pgfo_script" ;; esac
  case $pgfo_script in
    *.sh) if [[ -x $pgfo_script ]]; then "$pgfo_script"; else source "$pgfo_script"; fi ;;
    *.sql) docker_process_sql -f "$pgfo_script" ;;
    *.sql.gz) gunzip -c "$pgfo_script" | docker_process_sql ;;
    *.sql.xz) xzcat "$pgfo_script" | docker_process_sql ;;
    *.sql.zst) zstd -dc "$pgfo_script" | docker_process_sql ;;
    *) echo "ignoring $pgfo_script" ;;
  esac
done"#;

/// The variables of the official image.
struct Database {
    user: String,
    password: Option<String>,
    name: String,
}

impl Database {
    fn of_environment() -> Result<Self, Refusal> {
        let user = variable("POSTGRES_USER")?.unwrap_or_else(|| "postgres".to_owned());
        if [role::ROLE, role::LOCAL_ROLE].contains(&user.as_str()) {
            return Err(format!("pgfo needs the role {user} for itself: choose another POSTGRES_USER").into());
        }
        let name = variable("POSTGRES_DB")?.unwrap_or_else(|| user.clone());
        Ok(Self { user, password: variable("POSTGRES_PASSWORD")?, name })
    }
}

/// Removes the data of an initialization that did not reach its end, so that no script is skipped.
pub(super) fn discard_unfinished(supervisor: &Supervisor, server: &Server) -> anyhow::Result<()> {
    let marker = supervisor.home.state.join(UNFINISHED);
    if !exists(&marker)? {
        return Ok(());
    }
    if !is_marked(&marker, server)? {
        return files::remove(&marker);
    }
    note("the last initialization did not finish: discarding its data");
    let wal = std::fs::read_link(server.data_dir.join("pg_wal")).ok();
    for directory in wal.iter().chain([&server.data_dir]) {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries
            .filter(|entry| entry.file_name() != "lost+found")
            .try_for_each(|entry| files::remove(&entry.path()))?;
    }
    files::remove(&marker)
}

/// Returns whether the data is that of the marked initialization. The operator may have put a database in its place.
fn is_marked(marker: &Path, server: &Server) -> anyhow::Result<bool> {
    let failed = || format!("could not read {}", marker.display());
    let marked = pgfo_system::limited::read_to_string(marker).with_context(failed)?;
    if !exists(&server.data_dir.join("global/pg_control"))? {
        return Ok(marked.is_empty());
    }
    let found = system_id(server)?;
    if !marked.is_empty() {
        return Ok(marked == found.to_string());
    }
    // `initdb` was interrupted. The upper half of an identifier is the second in which `initdb` chose it.
    let begun = std::fs::metadata(marker).with_context(failed)?.mtime().unsigned_abs();
    Ok((begun..=begun + BOOTSTRAP_SECONDS_MAX).contains(&(found >> 32)))
}

fn system_id(server: &Server) -> anyhow::Result<u64> {
    let control = ControlFile::read(&server.data_dir);
    Ok(control.with_context(|| format!("could not examine {}", server.data_dir.display()))?.system_id().0)
}

/// Makes the data directory that of a cluster with this one member, and initializes it first if it is empty.
pub(super) fn run(supervisor: &Supervisor, server: &Server) -> Result<(), Refusal> {
    let (home, args, database) = (&supervisor.home, &supervisor.args, Database::of_environment()?);
    let (is_new, marker) = (!server.has_data()?, home.state.join(UNFINISHED));
    note(format!("no other member knows a cluster: creating the cluster {}", args.cluster));
    if is_new {
        initdb(supervisor, server, &database, &marker)?;
    } else if exists(&server.data_dir.join(seal::SEAL_FILE))? {
        let why = format!("{} has the data of a standby", server.data_dir.display());
        return Err(Refusal::refused(format!(
            "{why}: give the first member the data of the primary, or an empty volume"
        )));
    }
    write_settings(supervisor, server)?;
    let instance = start_privately(supervisor, server, &database)?;
    if is_new {
        fill(supervisor, server, &database, &instance)?;
    }
    prepare_replication(supervisor, &instance)?;
    require(supervisor, pg_ctl(supervisor, server, "stop").arg("-mfast"), "PostgreSQL did not stop")?;
    // The next start would take over the options of this one.
    files::remove(&server.data_dir.join("postmaster.opts"))?;
    files::remove(&marker)?;
    let (me, beside) = (ListedMember { votes: true, ..supervisor.listed() }, supervisor.beside());
    let text = config_text(
        home,
        &args.cluster,
        &supervisor.me.name,
        beside.as_ref(),
        Some(&supervisor.http()),
        &[me],
    );
    Ok(files::write(
        &home.config,
        &(text + &choices::sections(args.replication, args.timing)),
        0o644,
        home.user()?,
    )?)
}

fn require(supervisor: &Supervisor, command: &mut Command, failure: &str) -> Result<(), Refusal> {
    match supervisor.processes.step(command)?.success() {
        true => Ok(()),
        false => Err(Refusal {
            exit: Exit::Internal,
            why: format!("{failure}: correct the cause above, and start again"),
        }),
    }
}

fn initdb(
    supervisor: &Supervisor,
    server: &Server,
    database: &Database,
    marker: &Path,
) -> Result<(), Refusal> {
    let (home, data_dir) = (&supervisor.home, &server.data_dir);
    let method = variable("POSTGRES_HOST_AUTH_METHOD")?.unwrap_or_else(|| "scram-sha-256".to_owned());
    if database.password.is_none() && method != "trust" {
        return Err("the new database needs a password for its superuser: set POSTGRES_PASSWORD"
            .to_owned()
            .into());
    }
    let options = shlex::split(&variable("POSTGRES_INITDB_ARGS")?.unwrap_or_default());
    let options = options.ok_or_else(|| "POSTGRES_INITDB_ARGS has a quote without its end".to_owned())?;
    // Only files that this function creates may ever be discarded.
    let wal = variable("POSTGRES_INITDB_WALDIR")?.map(PathBuf::from);
    if let Some(entry) = wal.iter().chain([data_dir]).find_map(|directory| layout::foreign_entry(directory)) {
        return Err(Refusal::refused(format!(
            "a new database needs empty directories: move {} away",
            entry.display()
        )));
    }
    files::write(marker, "", 0o600, home.user()?)?;
    create_private(data_dir)?;
    let (mut initdb, password_file) =
        (home.command(&server.bin_dir.join("initdb")), supervisor.run_directory.join("password"));
    initdb.arg("--no-instructions").arg("-D").arg(data_dir).arg("-U").arg(&database.user);
    if let Some(password) = &database.password {
        files::write(&password_file, password, 0o600, home.user()?)?;
        initdb.arg("--pwfile").arg(&password_file);
    }
    initdb.args(wal.iter().flat_map(|wal| [Path::new("--waldir"), wal])).args(options);
    let done = require(supervisor, &mut initdb, "initdb failed");
    files::remove(&password_file)?;
    // After a failure, `initdb` has removed its files.
    done.or_else(|why| files::remove(marker).map_err(Refusal::from).and(Err(why)))?;
    files::write(marker, &system_id(server)?.to_string(), 0o600, home.user()?)?;
    let rule = format!("\nhost all all all {method}\n");
    Ok(files::change(&data_dir.join("pg_hba.conf"), |text| [text, rule.as_bytes()].concat())?)
}

/// Gives PostgreSQL the settings of this start.
pub(super) fn write_settings(supervisor: &Supervisor, server: &Server) -> anyhow::Result<()> {
    let listen =
        if supervisor.listen.is_unspecified() { "*".to_owned() } else { supervisor.listen.to_string() };
    let own = [
        ("listen_addresses", listen),
        ("port", supervisor.args.port.to_string()),
        ("unix_socket_directories", supervisor.run_directory.to_string_lossy().into_owned()),
    ];
    let own = own.iter().map(|(name, value)| conf_file::line(name, value));
    let lines: Vec<String> =
        own.chain(supervisor.args.settings.clone()).map(|it| it.trim_end().to_owned()).collect();
    let text = format!("# `pgfo supervise` writes this file at each start.\n{}\n", lines.join("\n"));
    files::write(&server.data_dir.join(SETTINGS), &text, 0o600, supervisor.home.user()?)?;
    let (main, include) =
        (server.data_dir.join("postgresql.conf"), format!("\ninclude_if_exists = '{SETTINGS}'\n"));
    if !server.has_data()? {
        return Ok(());
    }
    files::change(&main, |text| match String::from_utf8_lossy(text).contains(SETTINGS) {
        true => text.to_vec(),
        false => [text, include.as_bytes()].concat(),
    })
}

fn pg_ctl(supervisor: &Supervisor, server: &Server, action: &str) -> Command {
    let mut command = supervisor.home.command(&server.bin_dir.join("pg_ctl"));
    command.args([action, "-s", "-w", "-t", "3600", "-D"]).arg(&server.data_dir);
    command
}

/// Starts PostgreSQL with only its socket, whose directory no other user can enter.
fn start_privately(
    supervisor: &Supervisor,
    server: &Server,
    database: &Database,
) -> Result<Instance, Refusal> {
    let rules = supervisor.run_directory.join("setup.hba");
    files::write(&rules, "local all all trust\n", 0o600, supervisor.home.user()?)?;
    let options = format!(
        "-c listen_addresses= -c synchronous_standby_names= -c hba_file={}",
        shell_quote(&rules.to_string_lossy())
    );
    let mut start = pg_ctl(supervisor, server, "start");
    start.arg("-l").arg(supervisor.run_directory.join(LOG_PIPE)).args(["-o", &options]);
    require(supervisor, &mut start, "PostgreSQL did not start")?;
    let instance =
        instance::chosen(&instance::running()?, Some(&server.data_dir))?.context("PostgreSQL has stopped")?;
    Ok(Instance { superuser: Some(database.user.clone()), ..instance })
}

/// Creates the database, and runs the scripts.
fn fill(
    supervisor: &Supervisor,
    server: &Server,
    database: &Database,
    instance: &Instance,
) -> Result<(), Refusal> {
    if !["postgres", "template1"].contains(&database.name.as_str()) {
        instance.ask(&format!("CREATE DATABASE \"{}\"", database.name.replace('"', "\"\"")))?;
    }
    if !exists(&supervisor.args.init_scripts)? {
        return Ok(());
    }
    let directory = &supervisor.args.init_scripts;
    std::fs::read_dir(directory).with_context(|| format!("could not read {}", directory.display()))?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path =
        std::env::join_paths(std::iter::once(server.bin_dir.clone()).chain(std::env::split_paths(&path)));
    let mut bash = supervisor.home.command(Path::new("bash"));
    bash.args(["-c", SCRIPTS, "initialization"]).arg(directory).env("PATH", path.context("invalid PATH")?);
    bash.env("PGHOST", &supervisor.run_directory)
        .env("PGPORT", instance.port.to_string())
        .env("PGDATA", &server.data_dir);
    bash.env("POSTGRES_USER", &database.user).env("POSTGRES_DB", &database.name);
    bash.envs(database.password.iter().map(|password| ("POSTGRES_PASSWORD", password)));
    require(supervisor, &mut bash, "an initialization script failed")
}

/// Makes the changes of `pgfo init`.
fn prepare_replication(supervisor: &Supervisor, instance: &Instance) -> Result<(), Refusal> {
    let mut server = settings::inspect(instance)?;
    // These two values apply only to the private start.
    server.hba_file = instance.data_dir.join("pg_hba.conf");
    server.settings.entry("listen_addresses".to_owned()).or_default().value = "*".to_owned();
    let options = SetupOptions {
        free_bytes: free_bytes(&instance.data_dir).context("could not determine the free disk space")?,
        held_bytes: settings::held_bytes(instance)?,
        ..SetupOptions::default()
    };
    let access = Supervisor::access(false);
    let changes =
        settings::changes(&server, &options, &access).map_err(|why| Refusal::refused(why.to_string()))?;
    Roles::inspect(&supervisor.home, instance, server.major, &access)?.set_up(&supervisor.home, instance)?;
    Ok(changes.write()?)
}
