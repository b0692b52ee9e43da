//! Compares pgfo's roles on the primary with what the members need, and corrects them. A restored dump or a hardening script may have
//! changed them. Only the roles of the witnesses ever lose a privilege here.

use super::logins::Logins;
use super::session::Session;
use super::verifier;
use anyhow::Context as _;
use pgfo_config::Config;
use pgfo_host::credential_files::off_thread;
use pgfo_postgres::Feature;
use pgfo_set_up::role::{self, COMMENT, LOCAL_ROLE, ROLE, WITNESSES};

const SERVER: &str =
    "SELECT system_identifier, current_setting('server_version_num')::int / 10000 FROM pg_control_system()";
const ROLES: &str = "SELECT rolname, rolpassword, shobj_description(a.oid, 'pg_authid'), \
    rolcanlogin AND rolinherit AND rolconnlimit = -1 AND coalesce(rolvaliduntil, 'infinity') = 'infinity', rolcanlogin, \
    rolreplication, rolsuper, (SELECT string_agg(g.rolname, ' ') FROM pg_roles g \
     WHERE g.rolname IN ('pg_monitor', 'pg_checkpoint', 'pgfo_witnesses') AND pg_has_role(a.oid, g.oid, 'USAGE')) \
    FROM pg_authid a WHERE rolname ~ '^pgfo($|_local$|_witnesses$|_w_[A-Za-z0-9_.-]+$)' ORDER BY 1";
/// Gives the statements for the privileges that the roles lack. Of what a new database grants to `PUBLIC`, the witnesses get only what
/// their probes and `pgfo join` use. The data members can read all data anyway, so they get everything but the large objects.
const GRANTS: &str = "WITH r AS (SELECT oid, rolname, rolname = 'pgfo' AS has_data FROM pg_roles \
     WHERE rolname IN ('pgfo', 'pgfo_witnesses')), \
    private AS (SELECT classoid, objoid FROM pg_init_privs WHERE objsubid = 0 AND initprivs::text !~ '[{,]=[rX]') \
    SELECT format('GRANT CONNECT ON DATABASE %I TO %I;', current_database(), rolname) FROM r \
     WHERE NOT has_database_privilege(oid, current_database(), 'CONNECT') \
    UNION ALL SELECT format('GRANT USAGE ON SCHEMA pg_catalog TO %I;', rolname) FROM r \
     WHERE NOT has_schema_privilege(oid, 'pg_catalog', 'USAGE') \
    UNION ALL SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I;', string_agg(p.oid::regprocedure::text, ', '), rolname) \
     FROM r, pg_proc p WHERE proacl IS NOT NULL AND p.oid < 16384 AND pronamespace = 'pg_catalog'::regnamespace \
     AND NOT has_function_privilege(r.oid, p.oid, 'EXECUTE') \
     AND CASE WHEN ('pg_proc'::regclass::oid, p.oid) IN (TABLE private) THEN has_data AND (proname::text, pronargs::int) IN \
      (('pg_ls_dir', 3), ('pg_stat_file', 2), ('pg_read_binary_file', 1), ('pg_read_binary_file', 4), ('pg_log_standby_snapshot', 0)) \
     WHEN has_data THEN proname !~ '^lo(_|read|write)' \
     ELSE provolatile = 'i' OR proname ~ '^(concat|concat_ws|current_setting|extract|json_build_object|to_jsonb|pg_backend_pid|\
      pg_conf_load_time|pg_control_(checkpoint|recovery|system)|pg_current_wal_(flush_)?lsn|pg_get_replication_slots|pg_has_role|\
      pg_is_in_recovery|pg_is_wal_replay_paused|pg_last_wal_(receive|replay)_lsn|pg_postmaster_start_time|pg_show_all_settings|\
      pg_stat_get_(activity|wal_receiver|wal_senders)|pg_tablespace_location|pg_walfile_name)$' END GROUP BY rolname \
    UNION ALL SELECT format('GRANT SELECT ON %s TO %I;', string_agg(c.oid::regclass::text, ', '), rolname) \
     FROM r, pg_class c WHERE c.oid < 16384 AND relnamespace = 'pg_catalog'::regnamespace AND relkind IN ('r', 'v') \
     AND NOT has_table_privilege(r.oid, c.oid, 'SELECT') \
     AND EXISTS (SELECT FROM pg_init_privs WHERE classoid = 'pg_class'::regclass AND objoid = c.oid AND objsubid = 0 \
      AND initprivs::text ~ '[{,]=r') \
     AND (has_data OR relname ~ '^pg_(replication_slots|settings|stat_(activity|replication|wal_receiver)|tablespace)$') \
     GROUP BY rolname";

/// The members' password. It has no `Debug`, so that it cannot be logged.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) generation: u64,
    pub(super) password: String,
}

#[derive(Clone, PartialEq, Eq)]
struct Role {
    name: String,
    verifier: String,
    comment: String,
    /// Whether the role can log in without a limit, and inherits from its groups.
    is_usable: bool,
    can_log_in: bool,
    streams: bool,
    is_superuser: bool,
    groups: String,
}

/// A role that logs in.
struct Wanted {
    name: String,
    /// `None` leaves the password as it is.
    password: Option<String>,
    /// `None` accepts both.
    streams: Option<bool>,
    is_superuser: bool,
    groups: &'static [&'static str],
}

/// pgfo's roles as the database has them.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Roles {
    system_id: String,
    major: u32,
    roles: Vec<Role>,
    /// The statements for the privileges that are missing.
    grants: Vec<String>,
}

/// Returns the beginning of the comment on the witnesses' group, which ends with the generation of the members' password. A dump of
/// another cluster has another system identifier there.
fn generation_prefix(system_id: &str) -> String {
    format!("{COMMENT}, in system {system_id} with password generation ")
}

impl Roles {
    pub(super) async fn read(session: &Session) -> anyhow::Result<Self> {
        let server = <[String; 2]>::try_from(session.rows(SERVER).await?.concat()).ok();
        let [system_id, major] = server.context("PostgreSQL returned no result")?;
        let role = |row: Vec<String>| {
            let [name, verifier, comment, usable, login, streams, superuser, groups] = row.try_into().ok()?;
            let [is_usable, can_log_in, streams, is_superuser] =
                [usable, login, streams, superuser].map(|it: String| it == "t");
            Some(Role { name, verifier, comment, is_usable, can_log_in, streams, is_superuser, groups })
        };
        let roles = session.rows(ROLES).await?.into_iter().filter_map(role).collect();
        Ok(Self { system_id, major: major.parse()?, roles, grants: missing_grants(session).await? })
    }

    fn find(&self, name: &str) -> Option<&Role> {
        self.roles.iter().find(|role| role.name == name)
    }

    /// Returns the generation of the password that this cluster last gave its roles, or 0 if that is unknown.
    pub(super) fn generation(&self) -> u64 {
        let comment = self.find(WITNESSES).map_or("", |group| &group.comment);
        comment.strip_prefix(&generation_prefix(&self.system_id)).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    /// Returns whether the role has this password.
    pub(super) async fn accepts(&self, name: &str, password: &str) -> anyhow::Result<bool> {
        let (role, password) = (self.find(name).cloned(), password.to_owned());
        off_thread(move || Ok(role.is_some_and(|role| verifier::accepts(&role.verifier, &password)))).await
    }

    /// Returns whether the role can log in with this password.
    pub(super) async fn admits(&self, name: &str, password: &str) -> anyhow::Result<bool> {
        Ok(self.find(name).is_some_and(|role| role.is_usable) && self.accepts(name, password).await?)
    }

    /// Corrects the roles, and returns the names of those that needed it. Without `shared`, the passwords that follow from it stay.
    pub(super) async fn repair(
        &self,
        session: &Session,
        config: &Config,
        shared: Option<Shared>,
    ) -> anyhow::Result<Vec<String>> {
        let (this, config) = (self.clone(), config.clone());
        let scripts = off_thread(move || this.scripts(&config, shared.as_ref())).await?;
        let (mut changed, mut outcome) = (Vec::new(), Ok(()));
        // Each script is a transaction of its own, so that a failure for one role does not affect the others.
        for (name, script) in scripts {
            let done = session.change(script).await;
            outcome = outcome.and(done.with_context(|| format!("could not update the role {name}")));
            changed.push(name);
        }
        let grants = missing_grants(session).await?;
        if !grants.is_empty() {
            session.change(grants).await.context("could not grant the privileges that pgfo's roles lack")?;
            changed.extend([ROLE, WITNESSES].map(str::to_owned));
        }
        changed.sort();
        changed.dedup();
        outcome.map(|()| changed)
    }

    fn scripts(
        &self,
        config: &Config,
        shared: Option<&Shared>,
    ) -> anyhow::Result<Vec<(String, Vec<String>)>> {
        let (logins, mut scripts) =
            (Logins::of(config)?, vec![(WITNESSES.to_owned(), self.of_group(shared))]);
        let mut add = |wanted: Wanted| {
            let script = self.of_login(&wanted);
            scripts.push((wanted.name, script));
        };
        if let Some(password) = logins.local_password(config)? {
            let (name, password) = (LOCAL_ROLE.to_owned(), Some(password));
            add(Wanted { name, password, streams: None, is_superuser: true, groups: &[] });
        }
        if logins.role == ROLE {
            add(Wanted {
                name: ROLE.to_owned(),
                password: shared.map(|it| it.password.clone()),
                streams: Some(true),
                is_superuser: Logins::local(config)?.user() == ROLE,
                groups: if Feature::CheckpointRole.is_in(self.major) {
                    &["pg_monitor", "pg_checkpoint"]
                } else {
                    &["pg_monitor"]
                },
            });
        }
        let (mut current, mut former) = (Vec::new(), Vec::new());
        for member in config.membership.members() {
            let name = role::of_witness(&member.name);
            if member.removed || member.conninfo.is_some() {
                former.push(name);
                continue;
            }
            current.push(name.clone());
            let password = shared.map(|it| role::password_of_witness(&member.name, &it.password));
            let streams = config.access.as_ref().map(|access| access.wal_witnesses.contains(&member.name));
            add(Wanted { name, password, streams, is_superuser: false, groups: &[WITNESSES] });
        }
        let is_witness = |it: &&Role| it.name.starts_with("pgfo_w_") && it.groups.contains(WITNESSES);
        for Role { name, can_log_in, .. } in self.roles.iter().filter(is_witness) {
            let locked = vec![terminate(name, ""), format!("ALTER ROLE \"{name}\" NOLOGIN;")];
            // A removed witness votes until its removal is settled, but it needs no login for that. The witness of another cluster,
            // whose role a dump has brought, must not log in either.
            if !current.contains(name) && *can_log_in {
                scripts.push((name.clone(), locked));
            }
            if !current.contains(name) && former.contains(name) {
                scripts
                    .push((name.clone(), vec![format!("DROP OWNED BY \"{name}\"; DROP ROLE \"{name}\";")]));
            }
        }
        scripts.retain(|(_, script)| !script.is_empty());
        Ok(scripts)
    }

    fn of_group(&self, shared: Option<&Shared>) -> Vec<String> {
        let (found, mut script) = (self.find(WITNESSES), Vec::new());
        if found.is_none() {
            script.extend([format!("CREATE ROLE {WITNESSES};"), role::mark(WITNESSES)]);
        }
        let comment = shared.map(|it| format!("{}{}", generation_prefix(&self.system_id), it.generation));
        let comment = comment.filter(|comment| found.is_none_or(|group| group.comment != *comment));
        script.extend(comment.map(|comment| format!("COMMENT ON ROLE {WITNESSES} IS '{comment}';")));
        script
    }

    fn of_login(&self, wanted: &Wanted) -> Vec<String> {
        let (name, found, mut script) = (&wanted.name, self.find(&wanted.name), Vec::new());
        let is_witness = wanted.groups.contains(&WITNESSES);
        if found.is_none() {
            script.extend([format!("CREATE ROLE \"{name}\";"), role::mark(name)]);
        }
        let has_attributes = |it: &Role| {
            it.is_usable
                && wanted.streams.is_none_or(|streams| streams == it.streams)
                && (it.is_superuser || !wanted.is_superuser)
        };
        if !found.is_some_and(has_attributes) {
            let streams = wanted.streams.map_or("", |it| if it { " REPLICATION" } else { " NOREPLICATION" });
            let superuser = if wanted.is_superuser { " SUPERUSER" } else { "" };
            script.push(format!(
                "ALTER ROLE \"{name}\" LOGIN INHERIT{streams}{superuser} CONNECTION LIMIT -1 VALID UNTIL 'infinity';"
            ));
        }
        let option = if Feature::InheritGrants.is_in(self.major) { " WITH INHERIT TRUE" } else { "" };
        let lacking =
            wanted.groups.iter().filter(|group| found.is_none_or(|it| !it.groups.contains(**group)));
        script.extend(lacking.map(|group| format!("GRANT {group} TO \"{name}\"{option};")));
        let differs = |password: &&String| !found.is_some_and(|it| verifier::accepts(&it.verifier, password));
        if let Some(password) = wanted.password.as_ref().filter(differs) {
            script.push(role::set_password(name, password));
        }
        // A transaction of the role can lock the role's own row.
        if is_witness && !script.is_empty() {
            script.insert(0, terminate(name, " AND backend_xid IS NOT NULL"));
        }
        script
    }
}

async fn missing_grants(session: &Session) -> anyhow::Result<Vec<String>> {
    Ok(if session.is_in_own_database() { session.rows(GRANTS).await?.concat() } else { Vec::new() })
}

fn terminate(role: &str, which: &str) -> String {
    format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'{which};")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The databases of running clusters have this comment.
    #[test]
    fn only_the_generation_of_this_system_counts() {
        let in_system = |system_id: &str, comment: &str| {
            let group = Role {
                name: WITNESSES.to_owned(),
                verifier: String::new(),
                comment: comment.to_owned(),
                is_usable: false,
                can_log_in: false,
                streams: false,
                is_superuser: false,
                groups: String::new(),
            };
            Roles { system_id: system_id.to_owned(), major: 15, roles: vec![group], grants: Vec::new() }
                .generation()
        };
        let stored = "made by pgfo init, in system 7001 with password generation 1798632000";
        assert_eq!(in_system("7001", stored), 1_798_632_000);
        assert_eq!((in_system("700", stored), in_system("7001", "made by pgfo init")), (0, 0));
    }
}
