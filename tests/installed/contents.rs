//! Compares the contents of the instances on several hosts.

use crate::hosts::Hosts;
use crate::support::HEALTHY_WITHIN;
use pgfo_lab::testbed::Deadline;
use pgfo_lab::testbed::contents::{Instance, compare_contents};

/// Runs `psql` on the host's only instance, whose processes reveal its programs, port and socket in every layout and version.
/// Only the clusters that Patroni has created ask for the password.
const PSQL: &str = r#"process=/proc/$(pgrep -f '^postgres: .*checkpointer')
    line() { sed -n "$1p" "$process/cwd/postmaster.pid"; }
    runuser -u postgres -- env -C / PGPASSWORD=TOPSECRET "$(dirname "$(readlink "$process/exe")")/psql" -XAtq -v ON_ERROR_STOP=1 -p "$(line 4)" -h "$(line 5)""#;

struct OnHost<'a>(&'a Hosts, &'a str);

impl Instance for OnHost<'_> {
    fn name(&self) -> &str {
        self.1
    }

    fn column(&self, database: &str, sql: &str) -> Result<Vec<String>, String> {
        let output = self.0.try_run(self.1, &format!("{PSQL} -d '{database}' <<'SQL'\n{sql}\nSQL"));
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()),
            false => Err(format!("{}: {}", self.1, String::from_utf8_lossy(&output.stderr))),
        }
    }
}

/// Checks that one of these hosts runs a primary, and that the others have its contents.
pub(crate) fn assert_same_contents(hosts: &Hosts, names: &[&str]) {
    let all: Vec<OnHost<'_>> = names.iter().map(|name| OnHost(hosts, name)).collect();
    let (standbys, primaries): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| it.column("postgres", "SELECT pg_is_in_recovery()").unwrap() == ["t"]);
    assert_eq!(primaries.len(), 1, "the number of primaries among {names:?}");
    compare_contents(primaries[0], &standbys, Deadline::after(HEALTHY_WITHIN)).unwrap();
}
