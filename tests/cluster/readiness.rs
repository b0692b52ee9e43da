//! Readiness checks: `pgfo status` on any member reports a problem that would make a failover fail, before the failover and
//! until the problem is fixed.

use crate::support;

use pgfo_events::{Decision, MemberId};
use pgfo_lab::testbed::{Cluster, Deadline, Node, Signal};
use serde_json::Value;
use support::{finish, healthy, signal, within};

/// Returns the grants of `docs/privileges.md`, for the role that the harness created as a superuser.
pub(crate) fn grants() -> Vec<String> {
    let text = include_str!("../../docs/privileges.md");
    let sql: String = text.split("```sql").skip(1).filter_map(|part| part.split("```").next()).collect();
    let lines = sql.lines().filter(|line| !line.trim_start().starts_with("--"));
    let all = lines.collect::<Vec<_>>().join(" ");
    let statements = all.split(';').map(str::trim).filter(|s| s.starts_with("GRANT")).map(str::to_owned);
    std::iter::once("ALTER ROLE pgfo NOSUPERUSER".to_owned()).chain(statements).collect()
}

fn sql(node: &Node, statements: &[&str]) {
    for statement in statements {
        node.query(statement).unwrap_or_else(|e| panic!("{statement}: {e}"));
    }
}

/// Configures `node` to allow only these connections over TCP.
fn allow(node: &Node, lines: &str) {
    let hba = node.data_directory().unwrap().join("pg_hba.conf");
    std::fs::write(hba, format!("local all postgres trust\nhost all postgres 127.0.0.1/32 trust\n{lines}\n"))
        .unwrap();
    sql(node, &["SELECT pg_reload_conf()"]);
}

fn own_line(node: &Node, line: &str) {
    let file = node.data_directory().unwrap().join("postgresql.conf");
    let text = std::fs::read_to_string(&file).unwrap();
    let kept: Vec<&str> = text.lines().filter(|l| l.starts_with("include")).collect();
    std::fs::write(&file, format!("{}\n{line}\n", kept.join("\n"))).unwrap();
    sql(node, &["SELECT pg_reload_conf()"]);
}

struct Case {
    /// The expected fragments: the affected members, the problem and the remedy.
    expected: [&'static str; 3],
    breaks: fn(&Cluster),
    fix: fn(&Cluster),
}

const CASES: [Case; 8] = [
    Case {
        expected: [
            "node1, node2, node3: ",
            "may not set restore_command",
            "GRANT ALTER SYSTEM ON PARAMETER restore_command TO pgfo",
        ],
        breaks: |c| sql(c.node("node1"), &["REVOKE ALTER SYSTEM ON PARAMETER restore_command FROM pgfo"]),
        fix: |c| sql(c.node("node1"), &["GRANT ALTER SYSTEM ON PARAMETER restore_command TO pgfo"]),
    },
    Case {
        expected: [
            "node1, node2, node3: ",
            "may not run pg_promote",
            "GRANT EXECUTE ON FUNCTION pg_promote(boolean, integer) TO pgfo",
        ],
        breaks: |c| {
            sql(c.node("node1"), &["REVOKE EXECUTE ON FUNCTION pg_promote(boolean, integer) FROM pgfo"])
        },
        fix: |c| sql(c.node("node1"), &["GRANT EXECUTE ON FUNCTION pg_promote(boolean, integer) TO pgfo"]),
    },
    Case {
        expected: [
            "node1, node2: if node3 became the primary",
            "no pg_hba.conf entry for replication",
            "`host replication pgfo 127.0.0.1/32",
        ],
        breaks: |c| allow(c.node("node3"), "host all pgfo 127.0.0.1/32 trust"),
        fix: |c| allow(c.node("node3"), "host all,replication pgfo 127.0.0.1/32 trust"),
    },
    Case {
        expected: [
            "cannot query PostgreSQL on node3",
            "pg_hba.conf rejects connection",
            "to pg_hba.conf on that server",
        ],
        breaks: |c| allow(c.node("node3"), "host all all 127.0.0.1/32 reject"),
        fix: |c| allow(c.node("node3"), "host all,replication pgfo 127.0.0.1/32 trust"),
    },
    Case {
        expected: ["if node1 became the primary", "to start", "ALTER ROLE pgfo REPLICATION"],
        breaks: |c| sql(c.node("node1"), &["ALTER ROLE pgfo NOREPLICATION"]),
        fix: |c| sql(c.node("node1"), &["ALTER ROLE pgfo REPLICATION"]),
    },
    Case {
        expected: ["node2: ", "applies no configuration changes at a reload", "correct that"],
        breaks: |c| own_line(c.node("node2"), "work_mem 4 MB is enough"),
        fix: |c| own_line(c.node("node2"), ""),
    },
    Case {
        expected: ["node2: ", "would reject its clients' writes", "default_transaction_read_only = off"],
        breaks: |c| own_line(c.node("node2"), "default_transaction_read_only = on"),
        fix: |c| own_line(c.node("node2"), ""),
    },
    Case {
        expected: ["node1: ", "archive_command is failing for WAL file 0000", "command's output"],
        breaks: |c| {
            own_line(c.node("node1"), "archive_command = 'false'");
            sql(
                c.node("node1"),
                &["SELECT pg_logical_emit_message(true, 'test', 'x')", "SELECT pg_switch_wal()"],
            );
        },
        fix: |c| {
            own_line(c.node("node1"), "archive_command = 'true'");
        },
    },
];

#[test]
fn what_would_fail_is_reported_beforehand_and_no_more_once_it_is_fixed() {
    let mut builder =
        support::cluster_with_daemons().setting("archive_mode = on").setting("archive_command = 'true'");
    builder = builder.toml("[config]\nmay_differ = [\"pg_hba.conf\"]");
    for statement in grants() {
        builder = builder.setup_sql(statement);
    }
    let cluster = healthy(builder);
    // SIGHUP repeats the checks immediately. Their normal interval of a minute is too long for a test.
    let round = || {
        for node in cluster.nodes() {
            signal(node.daemon_pid().unwrap(), Signal::HUP);
        }
    };
    let said = |node: &str, key: &str| -> Result<(i32, Vec<String>), String> {
        let status = cluster.node(node).status().map_err(|e| e.to_string())?;
        let lines = status.raw[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        Ok((status.exit_code, lines.map(str::to_owned).collect()))
    };
    // This cluster has no restore_command, which the primary notices in a task of its own.
    let hinted = cluster.wait_until("only the hint on the archive", within(20), || {
        match said("node1", "hints")?.1.as_slice() {
            [only] if only.contains("cannot read the WAL archive") => Ok(()),
            other => Err(format!("{other:#?}")),
        }
    });
    hinted.unwrap();
    for Case { expected, breaks, fix } in &CASES {
        breaks(&cluster);
        round();
        // Any member reports the findings of the other members.
        let found = cluster.wait_until(&format!("{expected:?}"), Deadline::secs(40), || {
            let (exit, lines) = said("node1", "complaints")?;
            let fits = lines.iter().any(|line| expected.iter().all(|part| line.contains(part)));
            if exit == 1 && fits { Ok(()) } else { Err(format!("exit {exit}: {lines:#?}")) }
        });
        found.unwrap_or_else(|e| panic!("{e}"));
        fix(&cluster);
        round();
        let gone = cluster.wait_until(&format!("the end of {expected:?}"), within(90), || {
            match said("node1", "complaints")? {
                (0, lines) if lines.is_empty() => Ok(()),
                other => Err(format!("{other:#?}")),
            }
        });
        gone.unwrap_or_else(|e| panic!("{e}"));
    }
    finish(&cluster);
    // The election learns from the heartbeats that node2 could not have followed node3.
    let misses_node3 = |decision: &Decision| matches!(decision, Decision::HeartbeatSent(sent) if sent.extensions.reach.missed == [MemberId(2)]);
    assert!(support::history::decisions(&cluster, "node2").iter().any(misses_node3));
}
