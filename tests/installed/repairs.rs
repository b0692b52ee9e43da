//! pgfo's own roles after a hardening script, a restored dump, and a change of the password that the next primary has missed.

use crate::containers::Containers;
use crate::supervisor::{ALL, start_all};
use std::fs;

const HARDENING: &str = "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; REVOKE ALL ON SCHEMA public, pg_catalog FROM PUBLIC;
    REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_catalog FROM PUBLIC; REVOKE ALL ON ALL TABLES IN SCHEMA pg_catalog FROM PUBLIC";
const LOCKED_ROLES: &str = "REVOKE pg_monitor FROM pgfo; REVOKE pgfo_witnesses FROM pgfo_w_witness;
    ALTER ROLE pgfo NOLOGIN NOREPLICATION NOINHERIT CONNECTION LIMIT 0; ALTER ROLE pgfo_w_witness VALID UNTIL '2020-01-01';
    ALTER ROLE pgfo_local NOLOGIN NOSUPERUSER; REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_catalog FROM pgfo, pgfo_witnesses";
/// What the output of `pg_dumpall` from another cluster does to the roles.
const DUMP: &str = "ALTER ROLE pgfo PASSWORD 'a'; ALTER ROLE pgfo_local PASSWORD 'b'; ALTER ROLE pgfo_w_witness PASSWORD 'c';
    CREATE ROLE pgfo_w_other LOGIN REPLICATION PASSWORD 'd' IN ROLE pgfo_witnesses;
    COMMENT ON ROLE pgfo_witnesses IS 'made by pgfo init, in system 1 with password generation 9000000000'";
/// Without its open session, the daemon cannot repair the roles before the test has stopped the members.
const DISCONNECT: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'pgfo_local'";

fn run(containers: &Containers, name: &str, script: &str, code: i32) -> String {
    let output = containers.exec(name, script);
    assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
}

fn sql(containers: &Containers, name: &str, statements: &str) -> String {
    let psql = format!("psql -XAtq -v ON_ERROR_STOP=1 -h /dev/shm/pgfo-main-{name} -U app postgres");
    run(containers, name, &format!("PGPASSWORD=$POSTGRES_PASSWORD {psql} <<'END'\n{statements}\nEND"), 0)
}

fn password(containers: &Containers, name: &str) -> String {
    pgfo_set_up::files::password_in(&containers.path(&format!("{name}/pgfo/pgpass")), "pgfo").unwrap()
}

/// Waits until the witness can open both kinds of session with the password in its file.
fn await_witness_login(containers: &Containers, primary: &str) {
    let psql = format!("psql -XAtw -h {primary} -U pgfo_w_witness");
    containers.until("the witness's login", || {
        let output = containers
            .exec("witness", &format!("{psql} postgres -c ''; {psql} replication=true -c IDENTIFY_SYSTEM"));
        output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
    });
}

fn await_status(containers: &Containers, name: &str, all: &[&str]) {
    containers.until(&format!("the status to have {all:?}"), || {
        let complaints = containers.json(name, "status")["complaints"].to_string();
        all.iter().all(|words| complaints.contains(words)).then_some(()).ok_or(complaints)
    });
}

#[test]
fn the_roles_are_repaired_and_no_password_is_set_back() {
    let mut containers = Containers::new("node1,node2", "witness");
    fs::write(containers.path("scripts/2.sql"), format!("\\connect postgres\n{HARDENING}")).unwrap();
    start_all(&mut containers, [1, 2, 3]);
    containers.await_log("node1", "creating the cluster");
    containers.kill("node2");
    containers.kill("witness");
    await_status(&containers, "node1", &["node2 is listed", "witness is listed", "only 1 copy instead of 2"]);
    containers.start("node2", 2);
    containers.start("witness", 3);
    containers.await_ready(&ALL);

    sql(&containers, "node1", &format!("BEGIN; {LOCKED_ROLES}; {HARDENING}; COMMIT"));
    let is_repaired = "SELECT rolsuper AND rolcanlogin AND pg_has_role('pgfo', 'pg_monitor', 'USAGE') \
        AND has_function_privilege('pgfo', 'pg_read_binary_file(text)', 'EXECUTE') FROM pg_roles WHERE rolname = 'pgfo_local'";
    containers.until("the repair", || match sql(&containers, "node1", is_repaired) {
        yes if yes == "t" => Ok(()),
        no => Err(no),
    });
    await_witness_login(&containers, "node1");
    let excess = "SELECT has_function_privilege('pgfo', 'lo_create(oid)', 'EXECUTE'), has_table_privilege('pgfo', 'pg_authid', 'SELECT'), \
        has_table_privilege('pgfo_w_witness', 'pg_proc', 'SELECT'), has_database_privilege('public', 'postgres', 'CONNECT')";
    assert_eq!(sql(&containers, "node1", excess), "f|f|f|f");

    // No daemon can log in after this start, and there is no primary that could repair the roles.
    let first = password(&containers, "node1");
    sql(&containers, "node1", &format!("BEGIN; {DUMP}; COMMIT; {DISCONNECT}"));
    ALL.iter().for_each(|name| containers.kill(name));
    start_all(&mut containers, [1, 2, 3]);
    let (primary, _) = containers.await_ready(&ALL);
    assert_eq!(password(&containers, "node1"), first);
    assert_eq!(
        sql(&containers, &primary, "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'pgfo_w_other'"),
        "f"
    );
    containers.until("passwords for the local logins", || {
        let files = ["node1", "node2"]
            .map(|name| ["hba", "ident"].map(|it| format!("{name}/15/docker/pg_{it}.conf")));
        let has_peer =
            |file: &&String| fs::read_to_string(containers.path(file)).unwrap().contains("pgfo_repair");
        files.as_flattened().iter().find(has_peer).map_or(Ok(()), |file| Err(file.clone()))
    });

    // The standby misses these commands, and then takes over with only the witness.
    let standby = if primary == "node1" { ("node2", 2) } else { ("node1", 1) };
    let client = containers.client();
    containers.stop(standby.0);
    client.check(&containers);
    run(&containers, &primary, "pgfo rotate password -c $CONFIG", 0);
    run(&containers, &primary, "pgfo replication quorum --policy available -c $CONFIG", 0);
    let remove = format!("pgfo member remove {}", standby.0);
    for command in ["set failover.lag_max=7MB", "timing tolerant", "rotate certificate"] {
        assert!(run(&containers, &primary, &format!("pgfo {command} -c $CONFIG"), 5).contains(&remove));
    }
    let second = password(&containers, &primary);
    containers.kill(&primary);
    containers.start(standby.0, standby.1);
    containers.await_log(standby.0, "choosing a new one");
    containers.until("a third password", || match password(&containers, standby.0) {
        known if known == first || known == second => Err(String::new()),
        _ => Ok(()),
    });
    containers.stop("witness");
    containers.start("witness", 3);
    await_witness_login(&containers, standby.0);
    client.check(&containers);
    assert_eq!(containers.json(standby.0, "status")["replication"]["policy"], "available");
    let leaked = format!("PGPASSWORD={first} psql -Xw -h {} -U pgfo postgres -c ''", standby.0);
    assert!(run(&containers, standby.0, &leaked, 2).contains("password authentication failed"));

    // The primary paused the cluster when its last voter stopped.
    containers.until("the end of the pause", || {
        let status = containers.json(standby.0, "status");
        let is_over = status["primary"] == standby.0 && status["paused"].is_null();
        is_over.then_some(()).ok_or_else(|| status.to_string())
    });
    run(&containers, standby.0, &format!("pgfo member remove {primary} -c $CONFIG"), 0);
    run(&containers, standby.0, "pgfo set failover.lag_max=7MB -c $CONFIG", 0);
}

/// Follows the runbook for a local role that cannot log in at all.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn another_superuser_repairs_the_local_role_without_a_primary() {
    let mut containers = Containers::new("node1", "");
    containers.start("node1", 1);
    let client = containers.client();
    client.check(&containers);
    containers.await_log("node1", "updated pgfo's roles");
    sql(&containers, "node1", &format!("ALTER ROLE pgfo_local NOLOGIN NOSUPERUSER; {DISCONNECT}"));
    containers.kill("node1");
    containers.start("node1", 1);
    await_status(&containers, "node1", &["name another superuser in postgres.conninfo"]);
    let adopted = containers.exec("node1", "pgfo adopt node1 --timeout 3s -c $CONFIG");
    assert!(!adopted.status.success() && adopted.stdout.is_empty(), "{adopted:?}");

    let edit =
        "sed -i s/user=pgfo_local/user=app/ $CONFIG; echo \"*:*:*:app:$POSTGRES_PASSWORD\" >> $PGPASSFILE";
    run(&containers, "node1", edit, 0);
    containers.kill("node1");
    containers.start("node1", 1);
    client.check(&containers);
    containers.await_log("node1", "updated pgfo's roles");
    run(&containers, "node1", "sed -i s/user=app/user=pgfo_local/ $CONFIG", 0);
    containers.stop("node1");
    containers.start("node1", 1);
    client.check(&containers);
    containers.until("a primary", || match containers.json("node1", "status") {
        status
            if status["primary"] == "node1" && !status["complaints"].to_string().contains("pgfo_local") =>
        {
            Ok(())
        }
        status => Err(status.to_string()),
    });
}
