//! What must hold after each step, and at the end.

use super::cluster::{APP, Cluster, ROUTES, WITNESS, archive_settings, as_postgres, psql};
use std::time::Duration;

const DATA: [&str; 2] = ["node1", "node2"];
/// The time in which every client must commit again once there is a primary. It is below PgBouncer's `query_wait_timeout`.
const ROUTED_WITHIN: Duration = Duration::from_secs(90);

/// Waits until the cluster is healthy without an operator's help, and checks the clients, the rows, the indexes and the changes.
pub(super) fn settled(cluster: &mut Cluster) {
    for host in DATA.into_iter().chain([WITNESS]) {
        cluster.await_run(host, "healthy", "pgfo status");
    }
    let primary = cluster.hosts.run(WITNESS, "pgfo status --json | jq -r .primary");
    cluster.primary = DATA.into_iter().find(|host| *host == primary).expect("a primary");
    clients_commit(cluster);
    note_acknowledged(cluster);
    for host in DATA.into_iter().chain([APP]) {
        same_rows(cluster, host, "");
    }
    crate::contents::assert_same_contents(&cluster.hosts, &DATA);
    cluster.hosts.run_on_each(&DATA, &as_postgres("pg_amcheck --heapallindexed app"));
    for host in DATA {
        assert_eq!(
            cluster.hosts.run(host, &psql(&["SHOW server_version_num"]))[..2],
            cluster.major.to_string()
        );
        promises_hold(cluster, host);
    }
    // Open sessions would hide a role whose password is not the one in the member's file.
    for (host, role) in [(cluster.standby(), "pgfo"), (WITNESS, "pgfo_w_witness1")] {
        let copy = format!("install -m 600 /etc/pgfo/pgpass /srv/shared/current-{role}");
        cluster.hosts.run(host, &format!("{copy}; {}", log_in("current", role)));
    }
}

/// Returns a command that logs in to the primary with the password in `/srv/shared/COPY-ROLE`.
pub(super) fn log_in(copy: &str, role: &str) -> String {
    let psql = "/usr/lib/postgresql/15/bin/psql -XAtw -h 10.0.0.100";
    format!("PGCONNECT_TIMEOUT=10 PGPASSFILE=/srv/shared/{copy}-{role} {psql} -U {role} postgres -c SELECT")
}

/// Waits for a new commit on each route.
pub(super) fn clients_commit(cluster: &Cluster) {
    let count = |route: &str| format!("grep . /srv/shared/acknowledged-{route} | wc -l");
    let before = ROUTES.map(|(route, _)| (route, cluster.hosts.run(APP, &count(route))));
    for (route, before) in before {
        let has_grown = format!("test $({}) -gt {before}", count(route));
        cluster.hosts.await_run(APP, &format!("served by {route}"), &has_grown, ROUTED_WITHIN);
    }
}

pub(super) fn promises_hold(cluster: &Cluster, host: &str) {
    for (show, value) in &cluster.promised {
        let has_value = format!("shown=$({show}); echo \"$shown\"; test \"$shown\" = '{value}'");
        cluster.await_run(host, &format!("showing {value}"), &has_value);
    }
}

/// Notes the rows that have been acknowledged until now, for [`same_rows`].
fn note_acknowledged(cluster: &Cluster) {
    cluster.hosts.run(
        APP,
        "grep -h . /srv/shared/acknowledged-* | sort > /srv/shared/expected; test -s /srv/shared/expected",
    );
}

/// Waits until an instance has every acknowledged row, and asserts that it has none twice and none that the primary lacks.
fn same_rows(cluster: &Cluster, host: &str, options: &str) {
    let rows = psql(&["TABLE payments"]);
    let none = |what: &str| format!("awk 'NR < 4; END {{ print NR, \"rows are {what}\"; exit NR > 0 }}'");
    let has_all = format!(
        "{rows} {options} | sort > /srv/shared/rows; comm -13 /srv/shared/rows /srv/shared/expected | {}",
        none("missing")
    );
    cluster.await_run(host, "in possession of all rows", &has_all);
    let has_no_other =
        format!("{rows} | sort | comm -13 - /srv/shared/rows | {}", none(&format!("only on {host}")));
    cluster.hosts.run(cluster.primary, &has_no_other);
}

/// Restores the base backup with the archive of the current version, and compares its rows.
pub(super) fn restore(cluster: &Cluster) {
    let major = cluster.major;
    note_acknowledged(cluster);
    let last = cluster.hosts.run(cluster.primary, &psql(&["SELECT pg_walfile_name(pg_switch_wal())"]));
    cluster.await_run(APP, "archived", &format!("test -e /srv/shared/archive-{major}/{last}"));
    let [_, restore_command] = archive_settings(major);
    let pg_ctl = format!("runuser -u postgres -- /usr/lib/postgresql/{major}/bin/pg_ctl -D /srv/restored");
    cluster.hosts.run(
        APP,
        &format!(
            "cp -aT /srv/shared/backup /srv/restored; cd /srv/restored
             touch recovery.signal; echo 'local all all peer' > pg_hba.conf; : > postgresql.auto.conf
             printf '%s\\n' port=5440 \"unix_socket_directories='/run/postgresql'\" hot_standby=off \"{restore_command}\" > postgresql.conf
             {pg_ctl} --no-wait -l /var/log/postgresql/restored.log start"
        ),
    );
    same_rows(cluster, APP, "-p 5440");
    cluster.hosts.run(APP, &as_postgres("pg_amcheck -p 5440 --heapallindexed app"));
    cluster.hosts.run(APP, &format!("cd /; {pg_ctl} stop; rm -r /srv/restored"));
}

/// Waits until the hook's last message about an incident is its end. A failover must have caused a message.
pub(super) fn incidents_are_over(cluster: &Cluster) {
    let accepted = if cluster.has_failed_over { "incident-end" } else { "incident-end|" };
    let is_over = format!(
        "awk '/^incident/ {{ last = $1 }} END {{ print last }}' /srv/shared/events | grep -Ex '{accepted}'"
    );
    cluster.await_run(APP, "told that the incident is over", &is_over);
}
