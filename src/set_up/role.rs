//! The database role that members use: the statements from docs/privileges.md, and a generated password.

use rand::seq::IndexedRandom as _;

const PAGE: &str = include_str!("../../docs/privileges.md");
/// The role name used in the statements on that page.
pub const ROLE: &str = "pgfo";
/// Whether the role may read configuration files outside the data directory, and the statement that allows it.
pub const READS_FILES: &str = "SELECT pg_has_role('pgfo', 'pg_read_server_files', 'USAGE')";
pub const GRANT_FILES: &str = "GRANT pg_read_server_files TO pgfo";
/// The comment on the role. An undo drops the role only if it has this comment.
pub const COMMENT: &str = "made by pgfo init";
/// The statement for a cluster whose daemons log in to their local instance as the role.
pub const SUPERUSER: &str = "ALTER ROLE pgfo SUPERUSER;";
const LETTERS: &[u8] = b"abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789";
/// The password length, which gives 185 bits of entropy.
const LENGTH: usize = 32;

/// Returns a random password that never needs quoting.
pub fn new_password() -> String {
    let mut random = rand::rng();
    (0..LENGTH).filter_map(|_| LETTERS.choose(&mut random)).map(|letter| char::from(*letter)).collect()
}

/// Returns the statements that create the role and grant its privileges. They are also shown to the operator.
pub fn statements(major: u32, exists: bool) -> Vec<String> {
    let mut lines: Vec<String> = if major < 15 {
        vec![
            "-- Before PostgreSQL 15, only a superuser can run ALTER SYSTEM.".to_owned(),
            format!("CREATE ROLE {ROLE} LOGIN REPLICATION SUPERUSER;"),
        ]
    } else {
        let block = PAGE.split("```sql\n").nth(1).and_then(|rest| rest.split("```").next());
        block.unwrap_or_default().lines().map(str::to_owned).collect()
    };
    if exists {
        for line in &mut lines {
            *line = line.replace("CREATE ROLE", "ALTER ROLE");
        }
    }
    lines
}

/// Returns a script that runs the statements in one transaction. The password is sent as a SCRAM verifier, so the plain text
/// never reaches the server log.
pub fn script(major: u32, exists: bool, password: Option<&str>) -> String {
    let mut lines = vec!["BEGIN;".to_owned(), "SET LOCAL synchronous_commit = local;".to_owned()];
    lines.extend(statements(major, exists));
    if let Some(password) = password {
        let secret = postgres_protocol::password::scram_sha_256(password.as_bytes());
        lines.push(format!("ALTER ROLE {ROLE} PASSWORD '{secret}';"));
    }
    if !exists {
        lines.push(format!("COMMENT ON ROLE {ROLE} IS '{COMMENT}';"));
    }
    lines.push("COMMIT;".to_owned());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statements_are_those_of_the_manual_and_hold_no_password() {
        let reported = statements(15, false).join("\n");
        assert!(
            reported.contains("\nCREATE ROLE pgfo LOGIN REPLICATION;\n")
                && reported.contains("pg_read_binary_file")
        );
        assert!(reported.trim_end().ends_with(';') && !reported.contains("```"));
        assert!(statements(14, true).join("\n").contains("ALTER ROLE pgfo LOGIN REPLICATION SUPERUSER;"));
        let password = new_password();
        assert!(password.len() == LENGTH && password != new_password());
        let script = script(15, false, Some(&password));
        assert!(script.contains("PASSWORD 'SCRAM-SHA-256$") && !script.contains(&password));
    }
}
