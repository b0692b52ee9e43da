//! Lists the properties of a PostgreSQL instance and its host that replication does not copy: settings, authentication rules,
//! extensions, libraries and collations. This module changes nothing, and its results contain no secret.

pub(crate) mod collations;
mod commands;
mod files;
mod observable;
mod property;
mod rules;
mod settings;
mod usage;

pub use commands::missing_program;
pub use files::LIBRARIES;
pub use property::{Inventory, Kind, Problem, Property, Value, digest};
pub use rules::has_rule;
pub use usage::{Usage, usage};

use super::synchronous::{MANAGED_SETTINGS, SyncMarker};
use crate::Feature;
use crate::connection::link::{Connector, LinkError};
use crate::connection::sql::cell;
use crate::start::options::{MAY_READ_OPTIONS, READ_OPTIONS, has_no_settings};
use rules::LoadedRules;
use settings::Settings;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

type Row = BTreeMap<String, String>;

/// Runs before the session sets anything, because a session's own values hide the server's. It therefore uses no operator and
/// no unqualified name. `reset_val` has the stored value, whereas `setting` may depend on the session.
const RUNNING: &str =
    "SELECT name, reset_val, boot_val, unit, vartype, context, source FROM pg_catalog.pg_settings";

/// A denied query would appear in PostgreSQL's log, so the privileges are queried first. The libraries that provide collations
/// report their versions through any collation of theirs.
const SERVER: &str = "SET search_path = pg_catalog; SET statement_timeout = '5s'; \
SELECT current_setting('server_version_num') AS version, (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint AS loaded, \
 pg_has_role('pg_read_all_settings', 'USAGE') AND has_table_privilege('pg_file_settings', 'SELECT') \
  AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE') AS reads_settings, \
 has_table_privilege('pg_hba_file_rules', 'SELECT') AND has_function_privilege('pg_hba_file_rules()', 'EXECUTE') AS reads_rules, \
 has_table_privilege('pg_config', 'SELECT') AND has_function_privilege('pg_config()', 'EXECUTE') AS reads_build, \
 (SELECT pg_collation_actual_version(oid) FROM pg_collation WHERE collprovider = 'c' AND collcollate ~ '^[a-z]+_' \
  ORDER BY oid LIMIT 1) AS glibc, \
 (SELECT pg_collation_actual_version(oid) FROM pg_collation WHERE collprovider = 'i' ORDER BY collname <> 'und-x-icu', oid \
  LIMIT 1) AS icu";

/// `pg_settings` omits the settings that no loaded library defines, so their values are queried by name. A removed setting that
/// needs a restart has a row without a name. That row is left out, because it would look like a syntax error.
const IN_FILES: &str = "SELECT lower(name) AS name, setting, applied, sourcefile, \
 CASE WHEN name LIKE '%.%' THEN current_setting(name, true) END AS running, \
 EXISTS (SELECT FROM pg_db_role_setting r, unnest(r.setconfig) AS item WHERE lower(split_part(item, '=', 1)) = lower(name) \
  AND r.setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user)) \
  AND r.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))) AS masked \
 FROM pg_file_settings WHERE name IS NOT NULL OR error NOT LIKE '%cannot be changed without restarting%' ORDER BY seqno";

const EXTENSIONS: &str = "SELECT name, default_version FROM pg_available_extensions()";
const LIBRARY_DIRECTORY: &str = "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'";
/// The error text is not queried, because it can quote a password.
const INVALID_RULE: &str =
    "SELECT line_number FROM pg_hba_file_rules WHERE error IS NOT NULL AND type IS NULL LIMIT 1";

/// Why an instance has no inventory.
#[derive(Clone, Debug, thiserror::Error)]
pub enum InventoryError {
    #[error("{0}")]
    Query(#[from] LinkError),
    #[error("pgfo's role lacks pg_monitor or may not read pg_file_settings")]
    Privileges,
    #[error("{0}")]
    File(String),
}

/// What the server reports about itself. [`Self::inventory`] adds what only its host's files show.
pub struct ServerFacts {
    settings: Settings,
    /// The settings with which pgfo has switched `ssl` on.
    own_ssl: Vec<String>,
    server: Row,
    extensions: Vec<Row>,
    library_directory: Option<String>,
    invalid_rule: Option<String>,
}

/// The authentication rules that PostgreSQL has loaded. PostgreSQL shows only those in its files, so they are remembered.
#[derive(Default)]
pub struct RuleMemory([LoadedRules; 3]);

impl ServerFacts {
    /// Queries the instance over a new session, which inherits the postmaster's current settings.
    pub async fn query(connector: &Connector, deadline: Instant) -> Result<Self, InventoryError> {
        let link = connector.clone().without_settings().open_needed(None, deadline).await?;
        // A standby refuses serializable transactions. The default may change only after it has been read.
        link.rows("BEGIN ISOLATION LEVEL READ COMMITTED", deadline).await?;
        let mut running = link.table(RUNNING, deadline).await?;
        link.rows("SET default_transaction_isolation = 'read committed'; COMMIT", deadline).await?;
        link.rows(crate::connection::link::NO_TIMEOUTS, deadline).await?;
        let server = link.table(SERVER, deadline).await?.pop().unwrap_or_default();
        let may = |column| cell(&server, column) == "t";
        if !may("reads_settings") {
            return Err(InventoryError::Privileges);
        }
        let value_if = async |allowed: bool, query: &str| -> Result<Option<String>, LinkError> {
            let rows = if allowed { link.rows(query, deadline).await? } else { Vec::new() };
            Ok(rows.into_iter().flatten().flatten().next())
        };
        let options = value_if(value_if(true, MAY_READ_OPTIONS).await?.is_some(), READ_OPTIONS).await?;
        if options.is_some_and(|it| has_no_settings(&it)) {
            let sources = running.iter_mut().filter_map(|row| row.get_mut("source"));
            sources.filter(|it| *it == "command line").for_each(|it| "configuration file".clone_into(it));
        }
        let in_files = link.table(IN_FILES, deadline).await?;
        let own = in_files.iter().filter(|row| cell(row, "sourcefile").ends_with(crate::SSL_FILE));
        Ok(Self {
            settings: Settings::new(&running, &in_files),
            own_ssl: own.map(|row| cell(row, "name").to_owned()).collect(),
            extensions: link.table(EXTENSIONS, deadline).await?,
            library_directory: value_if(may("reads_build"), LIBRARY_DIRECTORY).await?,
            invalid_rule: value_if(may("reads_rules"), INVALID_RULE).await?,
            server,
        })
    }

    /// Reads the host's files and returns the inventory. The call blocks while a disk hangs. `members` has the names of all
    /// members.
    pub fn inventory(
        &self,
        bin_dir: &Path,
        data_dir: &Path,
        members: &[String],
        memory: &mut RuleMemory,
    ) -> Result<Inventory, InventoryError> {
        let number = |column| cell(&self.server, column).parse::<u64>().unwrap_or_default();
        let version = format!("{}.{}", number("version") / 10_000, number("version") % 10_000);
        let mut inventory = Inventory { properties: self.settings.properties(members), problems: Vec::new() };
        let properties = &mut inventory.properties;
        // In quorum mode, these values depend on the member's role.
        if SyncMarker::exists(data_dir) {
            properties.retain(|property| !MANAGED_SETTINGS.contains(&property.name.as_str()));
        }
        properties.push(Property::new(Kind::Version, "server_version", Value::plain(version)));
        let glibc = self.server.get("glibc").cloned().or_else(files::glibc_version);
        for (name, version) in [("glibc", glibc), ("icu", self.server.get("icu").cloned())] {
            properties.extend(version.map(|it| Property::new(Kind::Collation, name, Value::plain(it))));
        }
        properties.extend(self.extensions.iter().map(|row| {
            Property::new(Kind::Extension, cell(row, "name"), Value::plain(cell(row, "default_version")))
        }));
        properties.extend(files::libraries(&self.settings, bin_dir, self.library_directory.as_deref()));
        properties.extend(files::locales());
        properties.extend(files::referenced(&self.settings, data_dir));
        // Each member switches TLS on in its own time. No client relies on that yet, and none verifies pgfo's certificate.
        if self.own_ssl.iter().any(|name| name == "ssl_cert_file") {
            properties.retain(|it| !it.name.starts_with("ssl_cert_file."));
        }
        for property in properties.iter_mut().filter(|it| matches!(it.kind, Kind::Setting | Kind::File)) {
            property.is_harmless |= !self.own_ssl.is_empty() && property.name.starts_with("ssl");
        }
        // The order of directory entries varies, and must not change the inventory's digest.
        properties.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
        properties.dedup_by(|a, b| (a.kind, &a.name) == (b.kind, &b.name));

        let loaded_at = SystemTime::UNIX_EPOCH + Duration::from_micros(number("loaded"));
        let files = [(Kind::Hba, "hba_file"), (Kind::Ident, "ident_file"), (Kind::Hosts, "hosts_file")];
        let has_hosts = Feature::HostsFile.is_in((number("version") / 10_000) as u32);
        let files = files.into_iter().filter(|(kind, _)| has_hosts || *kind != Kind::Hosts);
        for ((kind, setting), loaded) in files.zip(&mut memory.0) {
            let path = data_dir.join(pgfo_system::raw_text::os_string(self.settings.running(setting)));
            let rules = rules::read(kind, &path).map_err(InventoryError::File)?;
            let key = kind.key("");
            if !loaded.confirms(&rules, loaded_at) {
                let what = format!("{key} was edited after the last reload; reload PostgreSQL there");
                inventory.problems.push(Problem { key, what });
            }
            inventory.properties.extend(rules.list);
        }
        inventory.problems.extend(self.invalid_rule.as_ref().map(|line| Problem {
            key: Kind::Hba.key(""),
            what: format!(
                "PostgreSQL cannot load pg_hba.conf because of the rule in line {line}; correct the error that \
                 pg_hba_file_rules shows, and reload PostgreSQL there"
            ),
        }));
        Ok(inventory)
    }
}
