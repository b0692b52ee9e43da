//! What a failover will need of PostgreSQL, looked at while all is well. It must change nothing, and write nothing into
//! PostgreSQL's log where all is as it should be: it asks for rights instead of using them.

mod archive;
mod certificates;
mod disk;
mod kept;
mod login;
mod rights;
mod room;
mod settings;
mod streaming;
mod synchronous;

pub use certificates::{clients_certificate, servers_certificate};
pub use disk::{fixed_settings, no_room, unarchived};
pub use login::{Refused, refused};
pub(super) use settings::ALIKE;
pub use streaming::{Stream, Streamed};
pub use synchronous::{Quorum, quorum};

use super::conninfo::ConnInfo;
use super::link::{Connector, Link, LinkError};
use super::settings::Setting;
use crate::events::Foreseen;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// One thing to look at in the local PostgreSQL.
struct Check {
    name: &'static str,
    /// Whether a failover succeeds all the same.
    hint: bool,
    /// Whether it may pass by itself: told when it was found twice.
    lasting: bool,
    /// Since which version of PostgreSQL, as `server_version_num` has it.
    since: i32,
    /// An expression that tells whether the query is allowed: a refusal would be an error in PostgreSQL's log.
    allowed: &'static str,
    /// Returns a row for each thing that is wrong: what, and the remedy.
    query: &'static str,
}

impl Check {
    const fn new(name: &'static str, query: &'static str) -> Self {
        Self { name, hint: false, lasting: false, since: 0, allowed: "true", query }
    }

    const fn hint(self) -> Self {
        Self { hint: true, ..self }
    }

    const fn lasting(self) -> Self {
        Self { lasting: true, ..self }
    }

    const fn since(self, since: i32) -> Self {
        Self { since, ..self }
    }

    const fn allowed(self, allowed: &'static str) -> Self {
        Self { allowed, ..self }
    }
}

/// All that is looked at, a file a kind.
const TABLE: [&[Check]; 5] =
    [&archive::CHECKS, &rights::CHECKS, &settings::CHECKS, &room::CHECKS, &kept::CHECKS];

/// What the local PostgreSQL would need if this member became the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// How many other members have a PostgreSQL.
    pub followers: usize,
    /// How many of them stream already, as far as they say.
    pub streaming: usize,
}

/// What one look at a PostgreSQL told.
#[derive(Clone, Debug, Default)]
pub struct Look {
    /// When it read its configuration last, microseconds since 1970.
    pub loaded: i64,
    pub in_recovery: bool,
    pub system_id: String,
    /// The settings that a standby must have as high as its primary, and what else must be alike.
    pub alike: BTreeMap<String, String>,
    /// Whether it archives as a primary only, and is none.
    pub archives_no_more: bool,
    /// The name under which it streams, or would; empty: its member's.
    pub streams_as: String,
    /// Its `primary_conninfo`, which the next one is made from.
    pub primary_conninfo: Setting,
    /// Whom its commits would wait for, were it the primary.
    pub synchronous_standby_names: String,
    /// The file of its certificate, as it names it; empty: it has none.
    pub certificate: String,
    /// How many more WAL senders it would start.
    pub senders_left: i64,
    pub slots: Vec<String>,
    /// The slot that it asks its primary for.
    pub primary_slot_name: String,
    pub found: Vec<Foreseen>,
    /// Of these, what may pass by itself.
    pub passing: Vec<Foreseen>,
}

const IDENTITY: &str = "SELECT coalesce((extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint, 0), \
 pg_is_in_recovery(), (SELECT system_identifier FROM pg_control_system()), \
 current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication), \
 current_setting('server_version_num'), pg_is_in_recovery() AND current_setting('archive_mode') = 'on', \
 current_setting('synchronous_standby_names'), current_setting('cluster_name'), \
 CASE WHEN pg_has_role('pg_read_all_settings', 'USAGE') THEN current_setting('primary_conninfo') END, \
 CASE current_setting('ssl') WHEN 'on' THEN current_setting('ssl_cert_file') END, \
 (SELECT string_agg(slot_name, ' ') FROM pg_replication_slots WHERE slot_type = 'physical'), \
 current_setting('primary_slot_name')";

/// The one session over which a PostgreSQL is looked at; a kept one appears in its log once.
#[derive(Debug)]
pub struct Looker {
    connector: Connector,
    link: Option<Link>,
}

impl Looker {
    /// Returns one that is not connected yet.
    pub const fn new(connector: Connector) -> Self {
        Self { connector, link: None }
    }

    /// Returns how PostgreSQL is reached.
    pub const fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Ends the session; the next look opens another.
    pub fn close(&mut self) {
        self.link = None;
    }

    /// Looks at what another member has to know of this PostgreSQL.
    pub async fn identify(&mut self, deadline: Instant) -> Result<Look, LinkError> {
        self.identity(deadline).await.map(|(look, _)| look)
    }

    /// Looks at everything that a failover would need of this PostgreSQL.
    pub async fn look(&mut self, needs: Needs, deadline: Instant) -> Result<Look, LinkError> {
        let (mut look, version) = self.identity(deadline).await?;
        for check in TABLE.into_iter().flatten().filter(|check| check.since <= version) {
            let allowed = format!("SELECT 1 WHERE {}", check.allowed);
            if check.allowed != "true" && self.rows(&allowed, deadline).await?.is_empty() {
                continue;
            }
            let query = check
                .query
                .replace("{followers}", &needs.followers.to_string())
                .replace("{streaming}", &needs.streaming.to_string());
            let rows = match self.rows(&query, deadline).await {
                // Recovery ended between two functions of it, or this version has it otherwise: the next round tells.
                Err(error) if error.by_server => continue,
                other => other?,
            };
            for row in rows {
                let text = |n: usize| row.get(n).cloned().flatten().unwrap_or_default();
                let (check_name, hint) = (check.name.to_owned(), check.hint);
                let found = Foreseen { hint, check: check_name, what: text(0), remedy: text(1) };
                if check.lasting {
                    look.passing.push(found);
                } else {
                    look.found.push(found);
                }
            }
        }
        Ok(look)
    }

    async fn identity(&mut self, deadline: Instant) -> Result<(Look, i32), LinkError> {
        let rows = self.rows(IDENTITY, deadline).await?;
        let text = |n: usize| rows.first().and_then(|row| row.get(n).cloned().flatten()).unwrap_or_default();
        let alike = self.rows(ALIKE, deadline).await?.into_iter();
        let pair = |row: Vec<Option<String>>| match <[Option<String>; 2]>::try_from(row) {
            Ok([Some(name), Some(value)]) => Some((name, value)),
            _ => None,
        };
        let look = Look {
            loaded: text(0).parse().unwrap_or_default(),
            in_recovery: text(1) == "t",
            system_id: text(2),
            archives_no_more: text(5) == "t",
            streams_as: ConnInfo::application_name_of(&text(8)).unwrap_or_else(|| text(7)),
            synchronous_standby_names: text(6),
            certificate: text(9),
            primary_conninfo: Setting { value: text(8), set_by_alter_system: false },
            senders_left: text(3).parse().unwrap_or_default(),
            slots: text(10).split_whitespace().map(str::to_owned).collect(),
            primary_slot_name: text(11),
            alike: alike.filter_map(pair).collect(),
            ..Look::default()
        };
        Ok((look, text(4).parse().unwrap_or_default()))
    }

    /// Runs a query as text: its answer is text, too, whatever the types are.
    async fn rows(&mut self, query: &str, deadline: Instant) -> Result<Vec<Vec<Option<String>>>, LinkError> {
        let link = match self.link.take().filter(|link| !link.is_closed()) {
            Some(link) => link,
            None => self.connector.open(None, deadline).await?,
        };
        let rows = link.rows(query, deadline).await;
        // One that did not answer is not asked over the same connection again.
        if rows.as_ref().map_or_else(|e| e.by_server, |_| true) {
            self.link = Some(link);
        }
        rows
    }
}

/// Returns the settings of which `own` has less than a PostgreSQL with `theirs`, which it therefore could not follow.
pub fn too_low(own: &Look, theirs: &Look) -> Vec<String> {
    let lower = |(name, value): (&String, &String)| {
        let (own, theirs) = (own.alike.get(name)?.parse::<i64>().ok()?, value.parse::<i64>().ok()?);
        (own < theirs).then(|| format!("{name} = {own}, there it is {theirs}"))
    };
    theirs.alike.iter().filter_map(lower).collect()
}
