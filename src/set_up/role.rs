//! The database roles of the members, and their passwords.

use pgfo_postgres::Feature;
use pgfo_postgres::NO_STATEMENT_LOG;
use pgfo_postgres::inventory::digest;
use rand::seq::IndexedRandom as _;

/// The role with which the data members log in to each other.
pub const ROLE: &str = "pgfo";
/// The superuser with which a daemon logs in to its local instance if the user `postgres` needs a password there.
pub const LOCAL_ROLE: &str = "pgfo_local";
/// The group of the witnesses' roles. It has no privilege.
pub const WITNESSES: &str = "pgfo_witnesses";
/// The comment on the roles. An undo drops a role only if its comment begins like this.
pub const COMMENT: &str = "made by pgfo init";
/// Keeps the commit from waiting for a standby.
const BEGIN: &str = "BEGIN; SET LOCAL synchronous_commit = local;";
const LETTERS: &[u8] = b"abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789";
/// The password length, which gives 185 bits of entropy.
const LENGTH: usize = 32;
/// PostgreSQL's limit for the name of a role.
const NAME_BYTES_MAX: usize = 63;

/// Returns a random password that never needs quoting.
pub fn new_password() -> String {
    let mut random = rand::rng();
    (0..LENGTH).filter_map(|_| LETTERS.choose(&mut random)).map(|letter| char::from(*letter)).collect()
}

/// Returns the role of a witness.
pub fn of_witness(member: &str) -> String {
    let role = format!("pgfo_w_{member}");
    if role.len() <= NAME_BYTES_MAX { role } else { format!("pgfo_w_{}", digest(member.as_bytes())) }
}

/// Returns the password of a witness's role. Every data member can derive it from its own password, but not the other way around.
pub fn password_of_witness(member: &str, password: &str) -> String {
    digest(format!("pgfo witness\n{member}\n{password}").as_bytes())
}

/// Returns the statements that give the members' role exactly the privileges that it needs. They are also shown to the operator.
pub fn statements(major: u32, exists: bool) -> Vec<String> {
    let mut lines = match exists {
        true => vec![
            format!("ALTER ROLE {ROLE} LOGIN REPLICATION NOSUPERUSER;"),
            format!("REVOKE pg_read_server_files FROM {ROLE};"),
            format!("REVOKE ALL ON pg_file_settings FROM {ROLE};"),
            format!(
                "REVOKE ALL ON FUNCTION pg_reload_conf(), pg_show_all_file_settings(), pg_promote(boolean, integer) FROM {ROLE};"
            ),
        ],
        false => vec![format!("CREATE ROLE {ROLE} LOGIN REPLICATION;")],
    };
    lines.extend((exists && Feature::ParameterGrants.is_in(major)).then(|| {
        format!(
            "REVOKE ALL ON PARAMETER primary_conninfo, primary_slot_name, restore_command, wal_retrieve_retry_interval, \
             recovery_target, recovery_target_lsn, recovery_target_name, recovery_target_time, recovery_target_xid, \
             recovery_target_timeline, synchronous_standby_names, restart_after_crash FROM {ROLE};"
        )
    }));
    lines.push(format!(
        "GRANT pg_monitor{} TO {ROLE};",
        if Feature::CheckpointRole.is_in(major) { ", pg_checkpoint" } else { "" }
    ));
    lines.push(
        "GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),"
            .to_owned(),
    );
    lines.push(format!(
        "  pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO {ROLE};"
    ));
    // The copy of a failover slot needs this on an idle cluster.
    lines.extend(
        Feature::FailoverSlots
            .is_in(major)
            .then(|| format!("GRANT EXECUTE ON FUNCTION pg_log_standby_snapshot() TO {ROLE};")),
    );
    lines
}

/// Returns the statements that create the superuser for local logins.
pub fn local_statements(role: &str, exists: bool) -> Vec<String> {
    vec![format!("{} ROLE {role} LOGIN SUPERUSER;", if exists { "ALTER" } else { "CREATE" })]
}

/// Returns the statement that sets a password. It has only a SCRAM verifier.
pub fn set_password(role: &str, password: &str) -> String {
    let secret = postgres_protocol::password::scram_sha_256(password.as_bytes());
    format!("ALTER ROLE \"{role}\" PASSWORD '{secret}';")
}

/// Returns the statement that marks a role as pgfo's.
pub fn mark(role: &str) -> String {
    format!("COMMENT ON ROLE \"{role}\" IS '{COMMENT}';")
}

/// Returns the requests that run these lines in one transaction. Each must be sent by itself, so that no log gets a verifier.
pub fn script(lines: &[String]) -> Vec<String> {
    let statements = lines.split_inclusive(|line| line.ends_with(';')).map(|lines| lines.join("\n"));
    [NO_STATEMENT_LOG, BEGIN]
        .map(str::to_owned)
        .into_iter()
        .chain(statements)
        .chain(["COMMIT;".to_owned()])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_statements() {
        let page = include_str!("../../docs/privileges.md");
        assert!(page.contains(&statements(15, false).join("\n")));
        assert!(page.contains(concat!("```sql\n", include_str!("../../dist/privileges.sql"), "```")));
        assert!(!statements(14, true).join("\n").contains("pg_checkpoint"));
    }

    /// The roles of running clusters have these names and passwords.
    #[test]
    fn a_witness_has_a_stable_role_and_a_password_of_its_own() {
        assert_eq!((of_witness("w1").as_str(), of_witness(&"w".repeat(63)).len()), ("pgfo_w_w1", 39));
        assert_eq!(password_of_witness("w1", "p"), "41ce5454115fcf13f56e507c5c1c9e34");
        let password = new_password();
        assert!(password.len() == LENGTH && password != new_password());
        let statement = set_password(ROLE, &password);
        assert!(statement.contains("PASSWORD 'SCRAM-SHA-256$") && !statement.contains(&password));
    }
}
