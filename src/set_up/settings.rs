//! Finds the settings that members need and that PostgreSQL's configuration lacks, and generates the lines for its
//! configuration files.

use super::access::Access;
use super::instance::Instance;
use super::marked::{self, BlockPosition};
use super::{conf_file, files, own_settings};
use anyhow::{Context as _, bail};
use pgfo_events::StartCheck;
use pgfo_postgres::{Unsupported, WAL_ENCRYPTION};
use pgfo_postgres::{check_start, starts_without_settings};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The settings that must be at least as high on a standby as on its primary.
pub const ALIKE: [&str; 5] = [
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
];
/// PostgreSQL's default for `max_wal_senders` and `max_replication_slots`. It is enough for five members.
const SENDERS_MIN: i64 = 10;
/// Nine members need 14 WAL senders. The others are for backup tools and logical replication.
const SENDERS_AMPLE: i64 = 20;
/// Minimum `wal_keep_size`, so that a former primary can rejoin after some time.
const WAL_KEPT_MB_MIN: u64 = 1024;
const GB: u64 = 1 << 30;

/// The current state of one PostgreSQL setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setting {
    pub value: String,
    /// Whether a change requires a restart.
    pub restart: bool,
    /// The source of the value if configuration files cannot override it, and empty otherwise.
    pub fixed_by: String,
}

pub type Settings = BTreeMap<String, Setting>;

/// One setting that has to change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub name: &'static str,
    pub value: String,
    pub was: String,
    pub restart: bool,
}

impl Wanted {
    /// Returns whether a member cannot work with the current value. Otherwise the operator's choice prevails.
    fn is_required(&self) -> bool {
        ["listen_addresses", "wal_level", "hot_standby", "allow_alter_system"].contains(&self.name)
            || ["max_wal_senders", "max_replication_slots"].contains(&self.name) && self.was == "0"
    }
}

/// The other inputs that determine the required settings.
#[derive(Clone, Debug, Default)]
pub struct SetupOptions {
    /// The address at which the other members reach this host.
    pub host: String,
    /// The virtual address, at which clients reach this host while it is the primary.
    pub vip: Option<std::net::IpAddr>,
    /// The free space for WAL.
    pub free_bytes: u64,
    /// The amount of WAL that replication slots already retain.
    pub held_bytes: u64,
    /// Whether the server has no standby and is restarted anyway, so that raising its limits costs nothing.
    pub is_alone: bool,
    /// If set, only these settings are determined. A joining host gets the others from the primary.
    pub only: Option<Vec<&'static str>>,
}

/// The properties of a PostgreSQL instance, and the locations of its configuration files.
#[derive(Clone, Debug, Default)]
pub struct Server {
    pub major: u32,
    pub in_recovery: bool,
    pub system_id: String,
    pub config_file: PathBuf,
    pub hba_file: PathBuf,

    /// The number of user-created databases and tables.
    pub made: u64,
    pub settings: Settings,
    /// Why pgfo cannot manage the instance.
    pub unsupported: Option<Unsupported>,
}

const STATE_QUERY: &str = "SELECT current_setting('server_version_num')::int / 10000, pg_is_in_recovery(), \
 (SELECT system_identifier FROM pg_control_system()), current_setting('config_file'), current_setting('hba_file'), \
 (SELECT count(*) FROM pg_database WHERE oid >= 16384) + (SELECT count(*) FROM pg_class WHERE oid >= 16384)";
/// After `pgfo init --undo`, the instance runs with pgfo's values until its next restart. The values in the files count then.
const SETTINGS: &str = "SELECT name, \
 CASE WHEN pending_restart AND name IN ('listen_addresses', 'wal_log_hints') AND setting IN ('*', 'on') \
 THEN coalesce((SELECT f.setting FROM pg_file_settings f WHERE f.name = pg_settings.name ORDER BY seqno DESC LIMIT 1), boot_val) \
 ELSE setting END, context = 'postmaster', \
 CASE WHEN source = 'command line' THEN 'its command line' WHEN sourcefile LIKE '%/postgresql.auto.conf' THEN 'ALTER SYSTEM' END \
 FROM pg_settings";

/// Examines a running instance.
pub fn inspect(instance: &Instance) -> anyhow::Result<Server> {
    let mut rows = instance
        .ask(&format!("{STATE_QUERY}, coalesce(current_setting('{WAL_ENCRYPTION}', true), 'off')"))?;
    let [major, in_recovery, system_id, config_file, hba_file, made, encryption] = rows
        .pop()
        .and_then(|row| <[String; 7]>::try_from(row).ok())
        .context("PostgreSQL returned no result")?;
    let mut settings = Settings::new();
    for row in instance.ask(SETTINGS)? {
        if let Ok([name, value, restart, fixed_by]) = <[String; 4]>::try_from(row) {
            settings.insert(name, Setting { value, restart: restart == "t", fixed_by });
        }
    }
    let major = major.parse().context("could not parse the PostgreSQL version")?;
    let server = Server {
        major,
        unsupported: Unsupported::check(major, &encryption).err(),
        in_recovery: in_recovery == "t",
        system_id,
        config_file: config_file.into(),
        hba_file: hba_file.into(),
        made: made.parse().context("could not count the databases and tables")?,
        settings,
    };
    Ok(if starts_without_settings(&instance.data_dir) { server.without_command_line() } else { server })
}

impl Server {
    /// Returns the server as it is once its settings have moved from the command line to the files.
    #[must_use]
    pub fn without_command_line(mut self) -> Self {
        self.settings
            .values_mut()
            .filter(|it| it.fixed_by == "its command line")
            .for_each(|it| it.fixed_by.clear());
        self
    }
}

/// Returns the settings that must change.
pub fn wanted(has: &Settings, options: &SetupOptions) -> Vec<Wanted> {
    let value = |name: &str| has.get(name).map_or("", |setting| setting.value.as_str());
    let number = |name: &str| value(name).parse::<i64>().unwrap_or(0);
    let senders = |name: &str| {
        let is_ample = options.is_alone
            && number(name) <= SENDERS_MIN
            && has.get(name).is_some_and(|it| it.fixed_by.is_empty());
        (number(name) < SENDERS_MIN || is_ample)
            .then(|| if is_ample { SENDERS_AMPLE } else { SENDERS_MIN }.to_string())
    };
    let on = |name: &str| (value(name) == "off").then(|| "on".to_owned());
    let listens_on = |host: &str| own_settings::listens_on(value("listen_addresses"), host);
    let listens = listens_on(&options.host) && options.vip.is_none_or(|ip| listens_on(&ip.to_string()));
    let rewinds = value("wal_log_hints") == "on" || value("data_checksums") == "on";
    // Allow half of the current free space, so that an absent standby cannot fill the disk.
    let kept = ((options.free_bytes / 2 + options.held_bytes) / GB).max(1);
    let lacks = [
        ("listen_addresses", (!listens).then(|| "'*'".to_owned())),
        ("wal_level", (value("wal_level") == "minimal").then(|| "replica".to_owned())),
        ("hot_standby", on("hot_standby")),
        ("full_page_writes", on("full_page_writes")),
        ("wal_log_hints", (!rewinds).then(|| "on".to_owned())),
        ("allow_alter_system", on("allow_alter_system")),
        ("max_wal_senders", senders("max_wal_senders")),
        ("max_replication_slots", senders("max_replication_slots")),
        (
            "wal_keep_size",
            (number("wal_keep_size") < WAL_KEPT_MB_MIN.cast_signed()).then(|| "'1GB'".to_owned()),
        ),
        ("max_slot_wal_keep_size", (number("max_slot_wal_keep_size") < 0).then(|| format!("'{kept}GB'"))),
    ];
    let wanted = lacks
        .into_iter()
        .filter(|(name, _)| options.only.as_ref().is_none_or(|only| only.contains(name)))
        .filter_map(|(name, value)| {
            let before = has.get(name).cloned().unwrap_or_default();
            Some(Wanted { name, value: value?, was: before.value, restart: before.restart })
        });
    wanted.collect()
}

/// The changes to PostgreSQL's configuration files.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    pub config_file: PathBuf,
    pub settings: Vec<Wanted>,
    pub hba_file: PathBuf,
    /// The new `pg_hba.conf` lines that allow the members to connect. It is empty if the lines already exist.
    pub clients: Vec<String>,
    /// The inputs of `settings`, unless no server was examined.
    options: Option<SetupOptions>,
}

/// Returns the amount of WAL that is retained by the slot that is furthest behind.
pub fn held_bytes(instance: &Instance) -> anyhow::Result<u64> {
    let sql = "SELECT coalesce(max(pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)), 0)::bigint FROM pg_replication_slots";
    let answer = instance.ask(sql)?.into_iter().flatten().next().unwrap_or_default();
    answer.parse().context("could not determine how much WAL the replication slots retain")
}

/// Determines [`SetupOptions::is_alone`]. A standby would stop its replay if its primary's `max_wal_senders` rose above its own.
pub fn is_alone(instance: &Instance, server: &Server, host: &str) -> anyhow::Result<bool> {
    let sql = "SELECT 1 WHERE current_setting('listen_addresses') = 'localhost' AND current_setting('archive_mode') = 'off' \
         AND NOT EXISTS (SELECT FROM pg_stat_replication) AND NOT EXISTS (SELECT FROM pg_replication_slots)";
    Ok(!server.in_recovery && !own_settings::listens_on("localhost", host) && !instance.ask(sql)?.is_empty())
}

/// Returns the settings that pgfo's block needs, or an error if that block cannot override one of them.
fn missing(server: &Server, options: &SetupOptions) -> anyhow::Result<Vec<Wanted>> {
    let lines = conf_file::assignments(&server.config_file)?;
    let included = |wanted: &Wanted| own_settings::included(&lines, &server.config_file, wanted.name);
    let mut settings = wanted(&server.settings, options);
    settings.retain(|wanted| wanted.is_required() || included(wanted).is_none());
    let fixed = settings.iter().filter_map(|wanted| {
        let mut by = server.settings.get(wanted.name)?.fixed_by.clone();
        let remedy = match by.as_str() {
            "" => {
                let line = included(wanted)?;
                by = format!("{}, line {}", line.file.display(), line.line);
                let verb = if wanted.restart { "restart" } else { "reload" };
                format!("pgfo does not override included files, so change that line, and {verb} PostgreSQL")
            }
            "ALTER SYSTEM" if wanted.restart => {
                format!("run ALTER SYSTEM RESET {}, then restart PostgreSQL", wanted.name)
            }
            "ALTER SYSTEM" => format!("run ALTER SYSTEM RESET {}, then SELECT pg_reload_conf()", wanted.name),
            _ => "remove it from the options that PostgreSQL is started with".to_owned(),
        };
        Some(format!(
            "PostgreSQL has {} set to {:?} by {by}, but it must be {}: {remedy}",
            wanted.name, wanted.was, wanted.value
        ))
    });
    let fixed: Vec<String> = fixed.collect();
    if !fixed.is_empty() {
        bail!("{}", fixed.join("\n"));
    }
    Ok(settings)
}

/// Determines the changes, including those that allow the role to log in.
///
/// # Errors
/// Returns an error if a setting must change but the configuration files cannot override it.
pub fn changes(server: &Server, options: &SetupOptions, access: &Access) -> anyhow::Result<Changes> {
    let clients = access.rules();
    let there = pgfo_system::limited::read(&server.hba_file).unwrap_or_default();
    Ok(Changes {
        config_file: server.config_file.clone(),
        settings: missing(server, options)?,
        hba_file: server.hba_file.clone(),
        clients: if marked::lines(&there) == clients { Vec::new() } else { clients },
        options: Some(options.clone()),
    })
}

impl Changes {
    /// Adds the settings that the server has lost since these changes were determined.
    pub fn complete(&mut self, server: &Server) -> anyhow::Result<()> {
        let Some(options) = &self.options else { return Ok(()) };
        let mut lost = missing(server, options)?;
        lost.retain(|new| self.settings.iter().all(|old| old.name != new.name));
        self.settings.extend(lost);
        Ok(())
    }

    pub fn needs_restart(&self) -> bool {
        self.settings.iter().any(|wanted| wanted.restart)
    }

    pub const fn is_empty(&self) -> bool {
        self.settings.is_empty() && self.clients.is_empty()
    }

    /// Returns the new lines of `postgresql.conf`.
    pub fn lines(&self) -> Vec<String> {
        let line = |wanted: &Wanted| {
            let was = if wanted.was.is_empty() { "empty" } else { &wanted.was };
            let restart = if wanted.restart { "; needs a restart" } else { "" };
            format!("{:<34}# was {was}{restart}", format!("{} = {}", wanted.name, wanted.value))
        };
        self.settings.iter().map(line).collect()
    }

    /// Writes the changes. Other settings that an earlier run wrote are preserved.
    pub fn write(&self) -> anyhow::Result<()> {
        if !self.settings.is_empty() {
            own_settings::add(&self.config_file, &self.lines())?;
        }
        if !self.clients.is_empty() {
            files::edit(&self.hba_file, &self.clients, BlockPosition::Top)?;
        }
        Ok(())
    }
}

const WRONG: &str = "SELECT format('pg_hba.conf, line %s: the view pg_hba_file_rules shows the error', line_number) \
 FROM pg_hba_file_rules WHERE error IS NOT NULL AND error NOT LIKE '%because SSL is disabled' \
 UNION ALL SELECT format('%s, line %s: %s %s', sourcefile, sourceline, name, error) FROM pg_file_settings \
 WHERE error IS NOT NULL AND error <> 'setting could not be applied' AND error NOT LIKE '%without restarting%'";

/// Checks whether PostgreSQL could start with its current configuration files. A restart would reveal a problem too late.
pub fn wrong(instance: &Instance) -> anyhow::Result<Option<String>> {
    let rows: Vec<String> = instance.ask(WRONG)?.into_iter().flatten().collect();
    if !rows.is_empty() {
        return Ok(Some(rows.join("\n")));
    }
    // The views cannot distinguish an invalid value from one that needs a restart, and they do not load libraries.
    match check_start(&instance.bin_dir, &instance.data_dir, true) {
        StartCheck::Passed => Ok(None),
        StartCheck::Failed(why) | StartCheck::BelowPrimary(why) => Ok(Some(why)),
        StartCheck::Unknown(why) => bail!("could not check the PostgreSQL configuration: {why}"),
    }
}

/// Removes the lines that pgfo wrote. A standby keeps the settings that must be at least as high as on its primary, because it
/// would not start without them.
pub fn take_back(server: &Server) -> anyhow::Result<()> {
    own_settings::remove(&server.config_file, |name| server.in_recovery && ALIKE.contains(&name))?;
    files::edit(&server.hba_file, &[], BlockPosition::Top)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(pairs: &[(&str, &str)]) -> Settings {
        let defaults = [
            ("listen_addresses", "localhost"),
            ("wal_level", "replica"),
            ("wal_log_hints", "off"),
            ("data_checksums", "off"),
            ("max_wal_senders", "10"),
            ("max_replication_slots", "10"),
            ("max_connections", "100"),
            ("wal_keep_size", "0"),
            ("max_slot_wal_keep_size", "-1"),
        ];
        let all = defaults.iter().chain(pairs);
        all.map(|(name, value)| {
            let restart = !name.ends_with("keep_size");
            ((*name).to_owned(), Setting { value: (*value).to_owned(), restart, fixed_by: String::new() })
        })
        .collect()
    }

    #[test]
    fn only_what_is_lacking_changes() {
        let options =
            SetupOptions { host: "10.0.0.1".into(), free_bytes: 41 * GB, ..SetupOptions::default() };
        let names = |settings: &Settings, options: &SetupOptions| -> Vec<String> {
            let wanted = wanted(settings, options);
            wanted.iter().map(|wanted| format!("{}={}", wanted.name, wanted.value)).collect()
        };
        assert_eq!(
            names(&has(&[]), &options),
            [
                "listen_addresses='*'",
                "wal_log_hints=on",
                "wal_keep_size='1GB'",
                "max_slot_wal_keep_size='20GB'"
            ]
        );
        let well = has(&[
            ("listen_addresses", "localhost, 10.0.0.1"),
            ("data_checksums", "on"),
            ("wal_keep_size", "2048"),
            ("max_slot_wal_keep_size", "1000"),
        ]);
        assert!(names(&well, &options).is_empty());
        let alone = SetupOptions { is_alone: true, ..options.clone() };
        assert_eq!(names(&well, &alone), ["max_wal_senders=20", "max_replication_slots=20"]);
        let with_vip = SetupOptions { vip: "10.0.0.100".parse().ok(), ..options.clone() };
        let own_address = has(&[("listen_addresses", "10.0.0.1")]);
        assert!(names(&own_address, &with_vip).contains(&"listen_addresses='*'".to_owned()));
        let joining = SetupOptions { only: Some(vec!["listen_addresses"]), ..options };
        assert_eq!(names(&has(&[]), &joining), ["listen_addresses='*'"]);
    }

    #[test]
    fn an_included_file_is_never_overridden() {
        let dir = tempfile::tempdir().unwrap();
        let (config_file, site) = (dir.path().join("postgresql.conf"), dir.path().join("site.conf"));
        std::fs::write(&config_file, "include 'site.conf'\n").unwrap();
        let server = Server { config_file, settings: has(&[]), ..Server::default() };
        let with = |text: &str| {
            std::fs::write(&site, text).unwrap();
            changes(&server, &SetupOptions::default(), &Access::default())
        };
        assert!(with("wal_keep_size = 0").unwrap().settings.iter().all(|it| it.name != "wal_keep_size"));
        let why = with("\nlisten_addresses = localhost").unwrap_err().to_string();
        assert!(why.contains("site.conf, line 2") && why.contains("restart PostgreSQL"), "{why}");
    }

    #[test]
    fn what_an_earlier_run_wrote_stays_beside_what_is_new() {
        let dir = tempfile::tempdir().unwrap();
        let (config_file, hba_file) = (dir.path().join("postgresql.conf"), dir.path().join("pg_hba.conf"));
        std::fs::write(&config_file, "port = 5433\n").unwrap();
        std::fs::write(&hba_file, "local all all peer\n").unwrap();
        let wanted =
            |name, value: &str| Wanted { name, value: value.into(), was: "x".into(), restart: false };
        let write = |settings| {
            let (config_file, hba_file) = (config_file.clone(), hba_file.clone());
            let clients = Access::default().rules();
            Changes { config_file, settings, hba_file, clients, options: None }.write().unwrap();
        };
        write(vec![wanted("a", "1"), wanted("b", "1")]);
        write(vec![wanted("b", "2")]);
        let text = std::fs::read_to_string(&config_file).unwrap();
        let lines: Vec<&str> = text.lines().map(|line| line.split('#').next().unwrap().trim()).collect();
        assert_eq!(lines, ["port = 5433", "", "a = 1", "b = 2", ""]);
        assert!(std::fs::read_to_string(&hba_file).unwrap().ends_with("local all all peer\n"));
        let server =
            Server { config_file: config_file.clone(), hba_file: hba_file.clone(), ..Server::default() };
        take_back(&server).unwrap();
        assert_eq!(std::fs::read_to_string(&config_file).unwrap(), "port = 5433\n");
        assert_eq!(std::fs::read_to_string(&hba_file).unwrap(), "local all all peer\n");
    }
}
