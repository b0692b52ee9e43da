//! Finds out which extensions, libraries, locales and collations the databases use. This needs a session in each database, so
//! it runs only while the members' installations differ.

use super::files::{LIBRARIES, locale_name};
use super::property::Kind;
use super::{Row, cell};
use crate::connection::link::{Connector, LinkError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Through JSON, the query needs no column that PostgreSQL 14 lacks. A connection limit of -2 marks a half-dropped database.
const DATABASES: &str = "SELECT datname, datcollate, datctype, coalesce(to_jsonb(d) ->> 'datlocprovider', 'c') AS provider \
 FROM pg_database d WHERE datallowconn AND datconnlimit <> -2 ORDER BY datname";

/// The libraries that settings and replication slots name.
const NAMED_LIBRARIES: &str = "SELECT name AS user_, setting AS list FROM pg_settings WHERE name IN ({settings}) \
 UNION ALL SELECT split_part(item, '=', 1), split_part(item, '=', 2) FROM pg_db_role_setting, unnest(setconfig) AS item \
  WHERE split_part(item, '=', 1) IN ({settings}) \
 UNION ALL SELECT 'the replication slot ' || slot_name, plugin FROM pg_replication_slots WHERE plugin IS NOT NULL";

/// `pg_depend` omits the built-in collations, so the columns are searched too.
const IN_DATABASE: &str = "SELECT 'extension' AS kind, extname::text AS name, '' AS ctype FROM pg_extension \
 UNION SELECT 'library', probin, '' FROM pg_proc WHERE oid >= 16384 AND probin IS NOT NULL \
 UNION SELECT collprovider::text, collcollate::text, collctype::text FROM pg_collation WHERE oid IN ( \
  SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass \
  UNION SELECT attcollation FROM pg_attribute WHERE attrelid >= 16384)";

/// What the cluster uses of its hosts' installations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The key of each property that is in use, with one of its users, such as `database shop`.
    pub users: BTreeMap<String, String>,
    /// Why the list may be incomplete.
    pub incomplete: Option<String>,
}

impl Usage {
    fn add(&mut self, kind: Kind, name: &str, user: &str) {
        let name = match kind {
            Kind::Library => {
                name.trim().trim_matches('"').rsplit('/').next().unwrap_or_default().trim_end_matches(".so")
            }
            _ => name,
        };
        self.users.entry(kind.key(name)).or_insert_with(|| user.to_owned());
    }

    fn add_collation(&mut self, provider: &str, locales: [&str; 2], user: &str) {
        for locale in locales.into_iter().filter(|locale| !["", "C", "POSIX"].contains(locale)) {
            self.add(Kind::Locale, &locale_name(locale), user);
        }
        match provider {
            "i" => self.add(Kind::Collation, "icu", user),
            // As in PostgreSQL, the C locales have no version.
            "c" if !["C", "POSIX"].contains(&locales[0]) && !locales[0].starts_with("C.") => {
                self.add(Kind::Collation, "glibc", user);
            }
            _ => {}
        }
    }
}

/// Queries every database that accepts connections, one after the other.
pub async fn usage(connector: &Connector, deadline: Instant) -> Result<Usage, LinkError> {
    let timeout = || Some(deadline.saturating_duration_since(Instant::now()));
    let link = connector.open(timeout(), deadline).await?;
    let databases = link.table(DATABASES, deadline).await?;
    let settings = LIBRARIES.map(|name| format!("'{name}'")).join(", ");
    let named = link.table(&NAMED_LIBRARIES.replace("{settings}", &settings), deadline).await?;
    drop(link);
    let mut usage = Usage::default();
    for database in &databases {
        let name = cell(database, "datname");
        let user = format!("database {name}");
        let locales = [cell(database, "datcollate"), cell(database, "datctype")];
        usage.add_collation(cell(database, "provider"), locales, &user);
        let rows = async {
            let there = Connector::new(connector.conninfo().in_database(name));
            let there = there.map_err(|why| LinkError::unasked(&why.to_string()))?;
            there.open(timeout(), deadline).await?.table(IN_DATABASE, deadline).await
        };
        let rows: Vec<Row> = rows.await.unwrap_or_else(|why| {
            usage.incomplete.get_or_insert_with(|| format!("pgfo could not query {user}: {}", why.detail));
            Vec::new()
        });
        for row in &rows {
            match cell(row, "kind") {
                "extension" => usage.add(Kind::Extension, cell(row, "name"), &user),
                "library" => usage.add(Kind::Library, cell(row, "name"), &user),
                provider => usage.add_collation(provider, [cell(row, "name"), cell(row, "ctype")], &user),
            }
        }
    }
    for row in &named {
        for library in cell(row, "list").split(',').filter(|library| !library.is_empty()) {
            usage.add(Kind::Library, library, cell(row, "user_"));
        }
    }
    Ok(usage)
}
