//! Installation, upgrade and removal of the packages while PostgreSQL runs.

use crate::hosts::{Hosts, Layout, package};
use crate::quick_start::{MADE, set_up_and_fail_over};
use crate::support::{CHECK, CONFIG, HEALTHY_WITHIN, IS_PRIMARY, postmaster, upgrade};
use std::process::Command;

const DROP_INS: &str = "ls /etc/systemd/system/*.service.d/pgfo.conf 2>/dev/null | cat";

/// A daemon that does not shut down cleanly is killed while the guard of the primary `host` is armed. The command `remove` must
/// fail, and the daemon must restart in time.
fn assert_unsafe_removal_is_refused(hosts: &Hosts, host: &str, remove: &str) {
    let deaf = "/run/systemd/system/pgfo.service.d";
    let text = "[Service]\\nKillSignal=SIGWINCH\\nTimeoutStopSec=2\\n";
    hosts.run(host, &format!("mkdir -p {deaf}; printf '{text}' > {deaf}/deaf.conf; systemctl daemon-reload"));
    let refused = hosts.run(host, &format!("if {remove} 2>&1; then exit 1; fi"));
    assert!(refused.contains("pgfo is not removed"), "{refused}");
    hosts.await_run(host, "guarded again", "systemctl is-active pgfo-guard && pgfo status", HEALTHY_WITHIN);
    assert_ne!(hosts.run(host, DROP_INS), "");
    assert_eq!(hosts.sql(host, "select pg_is_in_recovery()").as_deref(), Some("f"));
    hosts.run(host, &format!("rm -r {deaf}; systemctl daemon-reload"));
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_debian_package_never_stops_a_running_postgresql() {
    let dir = tempfile::tempdir().unwrap();
    let deb = package(dir.path(), None);
    // The tests' package is not compressed, for speed.
    let speed = "uses-no-compression-for-control-tarball,uses-no-compression-for-data-tarball";
    let lintian =
        Command::new("lintian").args(["--fail-on", "error", "--suppress-tags", speed]).arg(&deb).output();
    let lintian = lintian.expect("run `make setup`");
    assert!(lintian.status.success(), "{}", String::from_utf8_lossy(&lintian.stdout));
    let hosts = Hosts::boot(&["node1"], &deb);
    hosts.run("node1", "pg_createcluster --start 15 other");
    let pids = || hosts.run("node1", "head -qn 1 /var/lib/postgresql/15/*/postmaster.pid");
    let before = pids();

    // Installed, and not configured: nothing starts, and nothing fails.
    hosts.run("node1", "apt install ./pgfo_*.deb && systemctl start pgfo");
    assert_eq!(
        hosts.run("node1", "systemctl --failed --no-legend; systemctl is-active pgfo pgfo-guard || true"),
        "inactive\ninactive"
    );

    // This host is the only member of its cluster. The lease is longer because other tests load the machine, which can delay a
    // daemon restart.
    let config = "[cluster]\nname = \"one\"\n[replication]\nmode = \"asynchronous\"\n\
        [lease]\nduration = \"10s\"\n[node]\nname = \"node1\"\n[postgres]\n\
        conninfo = \"host=/var/run/postgresql user=postgres dbname=postgres\"\n\
        data_directory = \"/var/lib/postgresql/15/main\"\nbin_directory = \"/usr/lib/postgresql/15/bin\"\n[tls]\n\
        ca = \"/etc/pgfo/tls/ca.crt\"\ncertificate = \"/etc/pgfo/tls/node1.crt\"\nkey = \"/etc/pgfo/tls/node1.key\"\n\
        [[member]]\nname = \"node1\"\naddress = \"10.0.0.1:7654\"\n\
        conninfo = \"host=/var/run/postgresql user=postgres dbname=postgres\"\n";
    hosts.run("node1", &format!("cat > {CONFIG} <<'END'\n{config}END"));
    hosts.run(
        "node1",
        "cd /etc/pgfo/tls; runuser -u postgres -- pgfo cert ca --cluster one --out . ; \
        runuser -u postgres -- pgfo cert member node1 --ca . --out .",
    );
    hosts.run("node1", "systemctl daemon-reload && systemctl enable --now pgfo");
    let leads = "systemctl show -P StatusText pgfo; test -e /var/lib/postgresql/15/main/pgfo.guarded";
    hosts.await_run("node1", "guarded", leads, HEALTHY_WITHIN);
    assert_eq!(hosts.run("node1", DROP_INS), "/etc/systemd/system/postgresql@15-main.service.d/pgfo.conf");
    // A monitoring user learns that a single member cannot fail over, and has no access to anything else.
    let critical = format!(
        "{{ {CHECK} || echo \"exit $?\"; }} | tr '\\n' ' ' | grep 'CRITICAL .*there is no standby.*exit 2'"
    );
    hosts.await_run("node1", "checked", &critical, HEALTHY_WITHIN);
    assert!(hosts.run("node1", &format!("{CHECK} --cluster one --json || true")).contains("no-standby"));
    hosts.run("node1", "! runuser -u daemon -- ls /run/pgfo");
    let second = format!("touch /run/pgfo-check/two.sock; {CHECK} || echo $?; rm /run/pgfo-check/two.sock");
    let second = hosts.run("node1", &second);
    assert!(second.contains("(one, two): choose one with --cluster") && second.ends_with('3'), "{second}");
    hosts.run(
        "node1",
        "cd /usr/share/pgfo/contrib && test -s prometheus/alerts.yml && test -s grafana/pgfo.json",
    );
    // The guard also runs on a host whose kernel refuses real-time scheduling.
    let policies =
        "chrt --all-tasks --pid $(systemctl show -P MainPID pgfo-guard); chrt --rr 10 true || echo refused";
    let policies = hosts.run("node1", policies);
    assert!(policies.ends_with("refused") || !policies.contains("SCHED_OTHER"), "{policies}");

    // A reload by the daemon's user starts the HTTP server in its own unit, which outlives the daemon.
    assert_eq!(hosts.run("node1", "systemctl is-active pgfo-http || true"), "inactive");
    let add = format!(
        "printf '[http]\\nlisten = \"0.0.0.0:8008\"\\n' >> {CONFIG}; runuser -u postgres -- pgfo reload"
    );
    hosts.run("node1", &add);
    hosts.await_run(
        "node1",
        "checked",
        &format!("{IS_PRIMARY} && systemctl is-active pgfo-http"),
        HEALTHY_WITHIN,
    );
    // systemd restarts a server that is killed while the daemon is stopped.
    hosts.run("node1", &format!("systemctl stop pgfo; {IS_PRIMARY}; systemctl kill --signal=KILL pgfo-http"));
    hosts.await_run("node1", "checked without a daemon", IS_PRIMARY, HEALTHY_WITHIN);
    hosts.run("node1", "systemctl start pgfo");
    hosts.await_run("node1", "healthy", "pgfo status", HEALTHY_WITHIN);
    // No check may fail from here until after the upgrade.
    let server = hosts.run("node1", "systemctl show -P MainPID pgfo-http");
    let poller =
        format!("while sleep 0.02; do {IS_PRIMARY} && echo passed || date; done >> /root/checks 2>&1");
    hosts.run(
        "node1",
        &format!("cat > poller <<'END'\n{poller}\nEND\nsystemd-run --unit poller bash /root/poller"),
    );

    // The guard is killed and then stopped, and systemd reloads its units while the guard is stopped.
    hosts.run("node1", "systemctl kill --signal=KILL pgfo-guard");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );
    // Both units are stopped before the guard has restarted. systemd then does not start the guard, and the daemon exits
    // without it.
    let stop = "systemctl kill --signal=KILL pgfo-guard; time timeout 15 systemctl stop pgfo pgfo-guard";
    hosts.run("node1", &format!("{stop} && systemctl daemon-reload"));
    assert_eq!(hosts.run("node1", "pgrep -u postgres -f '[p]gfo guard' || true"), "");
    assert_eq!(pids(), before);
    hosts.run("node1", "systemctl start pgfo");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );

    hosts.run("node1", "apt install --reinstall ./pgfo_*.deb");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );

    let upgraded = format!("test /proc/{server}/exe -ef /usr/bin/pgfo && {IS_PRIMARY}");
    hosts.await_run("node1", "serving from the new program", &upgraded, HEALTHY_WITHIN);
    assert_eq!(hosts.run("node1", "sort -u checks; systemctl stop poller"), "passed");

    assert_unsafe_removal_is_refused(&hosts, "node1", "apt remove -y pgfo");
    assert_eq!(pids(), before);

    // Switch to shadow mode and back. In shadow mode, PostgreSQL's unit has no pgfo drop-in.
    let mode = "pgfo status --json | grep -o '\"mode\": *\"[a-z]*\"'";
    hosts.run("node1", "pgfo pause --for 1m && systemctl start pgfo-shadow");
    hosts.await_run("node1", "shadowed", &format!("{mode} | grep shadow"), HEALTHY_WITHIN);
    let units = "systemctl is-active pgfo pgfo-guard pgfo-http || true";
    assert_eq!(hosts.run("node1", &format!("{units}; {DROP_INS}")), "inactive\ninactive\ninactive");
    assert_eq!(pids(), before);
    hosts.run("node1", "systemctl start pgfo");
    hosts.await_run(
        "node1",
        "guarded again",
        &format!("{mode} | grep automatic && pgfo resume"),
        HEALTHY_WITHIN,
    );
    hosts.await_run(
        "node1",
        "in force again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );
    assert_eq!(hosts.run("node1", "systemctl is-active pgfo-shadow || true"), "inactive");

    hosts.run("node1", "systemctl is-active pgfo-http && apt remove -y pgfo");
    assert_eq!(hosts.run("node1", "pgrep -a pgfo || true"), "");
    assert_eq!((pids(), hosts.run("node1", DROP_INS)), (before.clone(), String::new()));
    hosts.run("node1", "apt install ./pgfo_*.deb && apt purge -y pgfo");
    assert_eq!(pids(), before);
    assert_eq!(hosts.run("node1", "systemctl --failed --no-legend"), "");
    // After the package is purged, PostgreSQL restarts without pgfo.
    hosts.run("node1", "systemctl restart postgresql@15-main");
}

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn the_rpm_package_sets_up_a_cluster_and_never_stops_a_running_postgresql() {
    let dir = tempfile::tempdir().unwrap();
    let rpm = Layout::Rpm.package(dir.path(), None);
    let rpmlint = Command::new("rpmlint").arg("--strict").arg(&rpm).output().expect("run `make setup`");
    assert!(rpmlint.status.success(), "{}", String::from_utf8_lossy(&rpmlint.stdout));
    let mut hosts = Hosts::boot_layouts(&MADE.map(|host| (host, Layout::Rpm, rpm.as_path())));

    // The package creates the user, and starts nothing without a configuration.
    let installed = "rpm -Uvh pgfo-*.rpm >&2; systemctl start pgfo; systemctl is-active pgfo pgfo-guard || true; \
                     stat -c '%U %a' /etc/pgfo/tls; rpm -e pgfo";
    assert_eq!(hosts.run("witness1", installed), "inactive\ninactive\npostgres 700");

    set_up_and_fail_over(&mut hosts, &[]);
    let (host, before) = ("node2", postmaster(&hosts, "node2"));
    upgrade(&hosts, host, dir.path());
    let guarded = "/etc/systemd/system/postgresql-15.service.d/pgfo.conf";
    assert_eq!(hosts.run(host, DROP_INS), guarded);

    // The refusal takes 2 s, and other tests load the machine, so this needs a longer lease.
    for member in MADE {
        let longer = format!("printf '[lease]\\nduration = \"10s\"\\n' >> {CONFIG}; systemctl restart pgfo");
        hosts.run(member, &longer);
        hosts.await_run(member, "restarted", "pgfo status --json | grep -q node2", HEALTHY_WITHIN);
    }
    hosts.await_run(host, "healthy", "pgfo status", HEALTHY_WITHIN);
    assert_unsafe_removal_is_refused(&hosts, host, "rpm -e pgfo");

    // A removal keeps the configuration and the event log, so that a reinstallation continues.
    hosts.run(host, &format!("rpm -e pgfo; test -e {CONFIG}; test -d /var/lib/pgfo/main"));
    let left = format!(
        "{DROP_INS}; systemctl --failed --no-legend; find /etc/systemd -name 'pgfo*'; pgrep -a pgfo || true"
    );
    assert_eq!(hosts.run(host, &left), "");
    hosts.run(host, "rpm -Uvh newer.rpm; systemctl is-enabled pgfo; systemctl start pgfo");
    hosts.await_run(host, "healthy again", "pgfo status", HEALTHY_WITHIN);
    assert_eq!((postmaster(&hosts, host), hosts.run(host, DROP_INS).as_str()), (before, guarded));
    assert_eq!(hosts.sql(host, "select pg_is_in_recovery()").as_deref(), Some("f"));
}
