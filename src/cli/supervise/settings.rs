//! C4: gives PostgreSQL the settings of this start. An edit reaches all members at once, so a member keeps its last working settings
//! if PostgreSQL would not start with the new ones.

use super::note::note;
use super::server::Server;
use super::supervisor::Supervisor;
use super::wanted::{Member, Wanted};
use anyhow::Context as _;
use pgfo_events::StartCheck;
use pgfo_host::upgrade::{read, write};
use pgfo_postgres::{SUPERVISOR_SETTINGS, SettingChange, check_start_with};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::files;
use pgfo_set_up::marked::{self, BlockPosition};
use pgfo_set_up::ssl::Situation;
use pgfo_set_up::transfer::Target;
use pgfo_system::os::write_whole;
use pgfo_system::raw_text;
use rustix::fs::{Access, access};

/// The file in the supervisor's directory with the settings that last passed the trial start.
const ACCEPTED: &str = "settings.json";
const SOCKETS: &str = "unix_socket_directories";

/// Returns the settings that the options ask for, or why they cannot be used.
pub(super) fn wanted(supervisor: &Supervisor, server: &Server) -> Result<Wanted, String> {
    let args = &supervisor.args;
    let given = args.data_directory.as_deref().unwrap_or(&server.data_dir);
    let member =
        Member { port: server.port, data_dirs: [&server.data_dir, given], members: args.all().count() };
    let settings = args.settings.iter().flat_map(|setting| ["-c".to_owned(), setting.clone()]);
    Wanted::read(&settings.chain(args.postgres_options.clone()).collect::<Vec<_>>(), &member)
}

/// Writes the wanted settings, or else the last working ones. Returns why the wanted ones were not used.
pub(super) fn apply(supervisor: &Supervisor, server: &Server) -> anyhow::Result<Option<String>> {
    let (accepted, file) = (accepted(supervisor, server)?, supervisor.home.state.join(ACCEPTED));
    let why = match wanted(supervisor, server) {
        // Without data there is no trial, so the copy gets the last working settings.
        Ok(wanted) if wanted != accepted && server.has_data()? => {
            write(&file, &accepted, 0o600)?;
            write_files(supervisor, server, &wanted)?;
            match check_start_with(&server.bin_dir, &server.data_dir, false, &preloaded(&wanted)) {
                StartCheck::Passed | StartCheck::BelowPrimary(_) => {
                    note_overridden(server, &wanted)?;
                    return write(&file, &wanted, 0o600).map(|()| None);
                }
                StartCheck::Failed(why) => Some(format!("PostgreSQL would not start with them: {why}")),
                StartCheck::Unknown(why) => Some(format!("they could not be tried: {why}")),
            }
        }
        Ok(wanted) if wanted != accepted => {
            Some("they could not be tried before the data was copied".to_owned())
        }
        outcome => outcome.err(),
    };
    write_files(supervisor, server, &accepted).map(|()| why)
}

/// Gives a stopped instance TLS, unless the options do. The daemon does that for a running one.
pub(super) fn switch_ssl_on(supervisor: &Supervisor, server: &Server) -> anyhow::Result<()> {
    let is_stopped = server.has_data()? && pgfo_postgres::Postmaster::open(&server.data_dir).is_err();
    let Some(config) = supervisor.config()?.filter(|_| is_stopped) else { return Ok(()) };
    let own = config.this_member().conninfo.as_ref();
    if own.and_then(|it| pgfo_postgres::Protection::Binding.of(it.expose())).is_none() {
        return Ok(());
    }
    let target = Target::find(&server.data_dir, &server.bin_dir, supervisor.home.user()?)?;
    let situation = Situation::read(&target, &config.log.directory)?;
    situation.settle(&target, &config.node.name, !config.membership.protected.is_empty()).map(drop)
}

/// The trial start opens no session, so its postmaster loads the libraries that every session would need.
fn preloaded(wanted: &Wanted) -> Vec<SettingChange> {
    let list = |name: &str| wanted.settings.iter().find(|it| it.0 == name).map_or("", |it| it.1.trim());
    let items = |name| list(name).split(',').map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
    let local = items("local_preload_libraries")
        .map(|it| if it.contains('/') { it } else { format!("$libdir/plugins/{it}") });
    let of_sessions: Vec<String> = items("session_preload_libraries").chain(local).collect();
    if of_sessions.is_empty() {
        return Vec::new();
    }
    let all: Vec<String> = items("shared_preload_libraries").chain(of_sessions).collect();
    vec![SettingChange { name: "shared_preload_libraries".to_owned(), value: Some(all.join(",")) }]
}

/// Returns the last working settings. A new copy of the data, and a volume of release 0.3.0, have them only in the data directory.
fn accepted(supervisor: &Supervisor, server: &Server) -> anyhow::Result<Wanted> {
    if let Some(stored) = read(&supervisor.home.state.join(ACCEPTED))? {
        return Ok(stored);
    }
    let text = conf_file::read_if_there(&server.data_dir.join(SUPERVISOR_SETTINGS))?.unwrap_or_default();
    let is_own = |name: &str| ["listen_addresses", "port", SOCKETS, "hba_file", "ident_file"].contains(&name);
    let settings = conf_file::lines(&text).filter_map(conf_file::parse).filter(|(name, _)| !is_own(name));
    Ok(Wanted { settings: settings.collect(), ..Wanted::default() })
}

pub(super) fn write_files(supervisor: &Supervisor, server: &Server, wanted: &Wanted) -> anyhow::Result<()> {
    let (state, listen) = (&supervisor.home.state, supervisor.listen);
    // A read-only container cannot use the directory of the official image.
    let further =
        wanted.settings.iter().filter(|(name, _)| name == SOCKETS).flat_map(|(_, list)| list.split(','));
    let run = supervisor.run_directory.to_string_lossy();
    let further = further.map(str::trim).filter(|it| *it != run && access(*it, Access::WRITE_OK).is_ok());
    let mut own = vec![
        ("listen_addresses", if listen.is_unspecified() { "*".to_owned() } else { listen.to_string() }),
        ("port", server.port.to_string()),
        (SOCKETS, std::iter::once(&*run).chain(further).collect::<Vec<_>>().join(",")),
    ];
    // The members' rules stand before the operator's.
    let hba = wanted.hba.as_ref().map(|rules| {
        let current = conf_file::read_if_there(&state.join("pg_hba.conf"))?.map(|it| marked::lines(&it));
        let members = current.unwrap_or_else(|| Supervisor::access(false).rules());
        anyhow::Ok(marked::renewed(&raw_text::encode(rules), &members, BlockPosition::Top))
    });
    let ident = wanted.ident.as_deref().map(raw_text::encode);
    for (name, file, text) in
        [("hba_file", "pg_hba.conf", hba.transpose()?), ("ident_file", "pg_ident.conf", ident)]
    {
        let (Some(text), file) = (text, state.join(file)) else { continue };
        write_whole(&file, &text, 0o600).with_context(|| format!("could not write {}", file.display()))?;
        own.push((name, file.to_string_lossy().into_owned()));
    }
    let others = wanted
        .settings
        .iter()
        .filter(|(name, _)| name != SOCKETS)
        .map(|(name, value)| (name.as_str(), value.clone()));
    let lines: String =
        own.into_iter().chain(others).map(|(name, value)| conf_file::line(name, &value) + "\n").collect();
    let text = raw_text::encode(&format!("# `pgfo supervise` writes this file at each start.\n{lines}"));
    write_whole(&server.data_dir.join(SUPERVISOR_SETTINGS), &text, 0o600)
        .context("could not write the settings")?;
    if !server.has_data()? {
        return Ok(());
    }
    let include = format!("\ninclude_if_exists = '{SUPERVISOR_SETTINGS}'\n");
    files::change(&server.data_dir.join("postgresql.conf"), |text| {
        let is_included = String::from_utf8_lossy(text).contains(SUPERVISOR_SETTINGS);
        [text, if is_included { b"" } else { include.as_bytes() }].concat()
    })
}

/// In the official image, an option overrides `ALTER SYSTEM`. Here pgfo needs the last word, and so does `pgfo config set`.
fn note_overridden(server: &Server, wanted: &Wanted) -> anyhow::Result<()> {
    let text = conf_file::read_if_there(&server.data_dir.join(AUTO_CONF))?.unwrap_or_default();
    for (name, value) in conf_file::lines(&text).filter_map(conf_file::parse) {
        if name != "restore_command" && wanted.settings.iter().any(|it| it.0 == name && it.1 != value) {
            note(format!(
                "ALTER SYSTEM overrides the option for {name}: run `pgfo config reset {name}` to use the option"
            ));
        }
    }
    Ok(())
}
