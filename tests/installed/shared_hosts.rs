//! Three clusters with two major versions on the same three hosts.

use crate::hosts::{Hosts, Layout};
use crate::support::{HEALTHY_WITHIN, NODES, carry, refused};
use pgfo_lab::testbed::Deadline;
use std::path::Path;
use std::time::Duration;

/// Each cluster with its virtual address and PostgreSQL's port.
const CLUSTERS: [(&str, &str, u16); 3] =
    [("a", "10.0.0.101", 5432), ("b", "10.0.0.102", 5433), ("c", "10.0.0.103", 5434)];
const OPTIONS: &str = "--replication quorum --accept-changes --yes";
const PRIMARIES: &str = "pgfo status --all-clusters --json | jq -r '[.clusters[] | .cluster + \":\" + .primary] | sort | join(\" \")'";
/// Prints one line for each series of an expression.
const QUERY: &str = "promtool query instant http://127.0.0.1:9090";

struct Shared {
    hosts: Hosts,
    dir: tempfile::TempDir,
}

impl Shared {
    /// Boots the hosts, and sets up the cluster a, whose witness node3 joins in [`Self::add_clusters`] if it is to be a further member.
    fn boot(layouts: [Layout; 3]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let packages = [&layouts[..], &[Layout::Debian]]
            .concat()
            .into_iter()
            .map(|it| (it, it.package(dir.path(), None)));
        let packages = Vec::from_iter(packages);
        let wanted = NODES
            .into_iter()
            .chain(["app"])
            .zip(&packages)
            .map(|(host, (layout, file))| (host, *layout, &**file));
        let hosts = Hosts::boot_layouts(&Vec::from_iter(wanted));
        hosts.run_on_each(
            &NODES,
            "if test -e pgfo_*.deb; then dpkg -i pgfo_*.deb; else rpm -i pgfo-*.rpm; fi",
        );
        NODES.iter().for_each(|host| hosts.run_file(host, "install-version", "17"));
        let this = Self { hosts, dir };
        this.init("node1", 0, "--http");
        this.join("node1", "a", "node2", "", "");
        this
    }

    fn pgfo(&self, host: &str, arguments: &str) -> String {
        let said = self.hosts.run(host, &format!("pgfo {arguments} 2>&1"));
        println!("{host}# pgfo {arguments}\n{said}");
        said
    }

    fn init(&self, host: &str, number: usize, options: &str) {
        let (cluster, vip, port) = CLUSTERS[number];
        let psql = format!("runuser -u postgres -- psql -h /var/run/postgresql -p {port}");
        let prepare = "-c \"ALTER ROLE postgres PASSWORD 'TOPSECRET'\" -c 'CREATE TABLE numbers (n int)'";
        let admit = format!(
            "echo 'host postgres postgres 10.0.0.20/32 scram-sha-256' >> $({psql} -Atc 'SHOW hba_file')"
        );
        self.hosts.run(host, &format!("cd /; {psql} {prepare}; {admit}"));
        self.pgfo(
            host,
            &format!(
                "init --cluster {cluster} --address 10.0.0.{} --vip {vip}/24 {OPTIONS} {options}",
                &host[4..]
            ),
        );
    }

    fn invite(&self, from: &str, cluster: &str, host: &str, options: &str) {
        self.hosts.run(
            from,
            &format!(
                "pgfo invite {host} --cluster {cluster} --address 10.0.0.{}{options} > {host}.invite",
                &host[4..]
            ),
        );
        carry(&self.hosts, from, host);
    }

    fn join(&self, from: &str, cluster: &str, host: &str, invitation: &str, options: &str) {
        self.invite(from, cluster, host, invitation);
        self.pgfo(host, &format!("join {host}.invite {options}"));
    }

    /// Creates an instance as the host's packages provide for, and returns its data directory.
    fn create_instance(&self, host: &str, major: u32, name: &str, port: u16) -> String {
        if self.hosts.layout(host) == Layout::Debian {
            self.hosts
                .run(host, &format!("pg_createcluster --start --port {port} {major} {name} -- --no-sync"));
            return format!("/var/lib/postgresql/{major}/{name}");
        }
        let (data, unit) = (format!("/var/lib/pgsql/{major}/{name}"), format!("postgresql-{major}-{name}"));
        let script = format!(
            "cd /; runuser -u postgres -- /usr/pgsql-{major}/bin/initdb --no-sync -A scram-sha-256 --auth-local=peer -D {data}
             printf '%s\\n' 'port = {port}' \"unix_socket_directories = '/var/run/postgresql'\" >> {data}/postgresql.conf
             sed 's|/data/|/{name}/|' /usr/lib/systemd/system/postgresql-{major}.service > /etc/systemd/system/{unit}.service
             systemctl enable --now {unit}
             until runuser -u postgres -- psql -h /var/run/postgresql -p {port} -c ''; do sleep 0.1; done"
        );
        self.hosts.run(host, &script);
        data
    }

    /// Adds b, which is the first member of node3 unless that is a's witness already, and c, which begins on node3.
    fn add_clusters(&self, has_witness: bool) {
        let hosts = &self.hosts;
        let data = self.create_instance("node1", 15, "b", 5433);
        self.create_instance("node1", 17, "c", 5434);
        let init = "pgfo init --yes --address 10.0.0.1";
        let first = hosts.layout("node1").data_directory();
        for (options, code, says) in [
            (String::new(), 5, "another name (--cluster)"),
            (" --cluster b".to_owned(), 2, "several PostgreSQL instances"),
            (format!(" --cluster a --data-directory {data}"), 5, "its own name with --cluster"),
            (format!(" --cluster b --data-directory {first}"), 5, "belongs to the cluster a"),
            (format!(":7654 --cluster b --data-directory {data}"), 5, "port 7654 belongs to the cluster a"),
            (
                format!(" --cluster b --data-directory {data} --http=8008"),
                5,
                "port 8008 belongs to the cluster a",
            ),
            (
                format!(" --cluster b --data-directory {data} --vip 10.0.0.101/24"),
                5,
                "belongs to the cluster a",
            ),
        ] {
            refused(hosts, "node1", &format!("{init}{options}"), code, says);
        }
        hosts.run("node1", "test ! -e /etc/pgfo/clusters");
        self.init("node1", 1, &format!("--http --data-directory {data}"));

        let directory = |host, major, name| match hosts.layout(host) {
            Layout::Debian => String::new(),
            Layout::Rpm => format!("--data-directory /var/lib/pgsql/{major}/{name}"),
        };
        self.invite("node1", "b", "node2", ":7654");
        refused(hosts, "node2", "pgfo join node2.invite", 5, "--address 10.0.0.2:PORT");
        self.join("node1", "b", "node2", "", &directory("node2", 15, "b"));
        let (unit, config) = (hosts.layout("node3").unit(), hosts.layout("node3").config_directory());
        hosts.run(
            "node3",
            &format!("echo 'port = 5433' >> {config}/postgresql.conf; systemctl restart {unit}"),
        );
        self.join("node1", "b", "node3", "", "");
        if !has_witness {
            self.join("node1", "a", "node3", " --witness --keep-wal", "");
            self.paste_remedy();
        }
        self.create_instance("node3", 17, "c", 5434);
        self.init("node3", 2, "--http=8010");
        self.join("node3", "c", "node1", "", "");
        self.join("node3", "c", "node2", "", "");
        self.await_healthy();
    }

    /// Pastes a remedy for a on node3, whose first member belongs to b, and whose only further member is a's witness.
    fn paste_remedy(&self) {
        let hosts = &self.hosts;
        let is_paused =
            |cluster: &str| format!("pgfo status --cluster {cluster} --json | jq -e '.paused != null'");
        for cluster in ["a", "b"] {
            hosts.await_run("node1", "paused", &format!("pgfo pause --cluster {cluster}"), HEALTHY_WITHIN);
            hosts.await_run("node3", "told of the pause", &is_paused(cluster), HEALTHY_WITHIN);
        }
        refused(hosts, "node3", "pgfo resume", 2, "--cluster NAME: this host's clusters are");
        let remedy = hosts.run("node1", "pgfo status --cluster a | grep -o 'pgfo resume[^`]*' | sort -u");
        assert_eq!(remedy, "pgfo resume --cluster a");
        hosts.run("node3", &remedy);
        hosts.await_run("node1", "resumed", &is_paused("a").replace("!=", "=="), HEALTHY_WITHIN);
        hosts.run("node1", &format!("{}; pgfo resume --cluster b", is_paused("b")));
    }

    fn await_healthy(&self) {
        let acknowledge = "for cluster in a b c; do pgfo acknowledge --cluster $cluster || true; done";
        for host in NODES {
            self.hosts.await_run(
                host,
                "healthy",
                &format!("pgfo status --all-clusters || {{ {acknowledge}; false; }}"),
                HEALTHY_WITHIN,
            );
        }
    }

    /// Starts a client that writes through a cluster's virtual address, to a file with the cluster's name.
    fn start_writer(&self, number: usize) {
        let (cluster, vip, port) = CLUSTERS[number];
        self.start_writer_at(cluster, vip, port);
    }

    fn start_writer_at(&self, cluster: &str, host: &str, port: u16) {
        let program = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts/writer.py"));
        self.hosts.copy(program, "app", "/root/writer.py");
        let writer = format!("/var/cache/pgfo/patroni/bin/python /root/writer.py 'host={host} port={port}'");
        self.hosts.run(
            "app",
            &format!("touch {cluster}; systemd-run -p StandardOutput=append:/root/{cluster} {writer}"),
        );
        self.await_write(cluster);
    }

    /// Waits for another acknowledged write, and returns the number of its line.
    fn await_write(&self, cluster: &str) -> usize {
        let count = || self.hosts.run("app", &format!("wc -l < {cluster}"));
        let written = format!("tail -n +$(({} + 2)) {cluster} | grep -qv error", count());
        self.hosts.await_run("app", &format!("written to {cluster}"), &written, HEALTHY_WITHIN);
        count().parse().unwrap()
    }

    /// Asserts that `work` ends no session of these clusters, and restarts none of their instances.
    fn assert_untouched(&self, clusters: &[&str], work: impl FnOnce()) {
        let started = |cluster: &&str| {
            let data = format!(
                "sed -n 's/^data_directory = \"\\(.*\\)\"/\\1/p' $(grep -lx 'name = \"{cluster}\"' /etc/pgfo/{{,clusters/*/}}pgfo.toml)"
            );
            NODES.map(|host| {
                self.hosts
                    .run(host, &format!("for data in $({data}); do head -n 1 $data/postmaster.pid; done"))
            })
        };
        let before = Vec::from_iter(clusters.iter().map(|it| (self.await_write(it), started(it))));
        work();
        for (cluster, (line, postmasters)) in clusters.iter().zip(before) {
            let written =
                self.hosts.run("app", &format!("sed -n {line},{}p {cluster}", self.await_write(cluster)));
            assert!(!postmasters[0].is_empty() && !written.contains("error"), "{cluster}: {written}");
            assert_eq!(started(cluster), postmasters, "{cluster}");
        }
    }

    /// Kills node1, asserts that the first clusters lose no commit, and returns their outages in seconds.
    fn lose_node1(&mut self, count: usize) -> Vec<f64> {
        let lines = Vec::from_iter(CLUSTERS[..count].iter().map(|(cluster, ..)| self.await_write(cluster)));
        self.hosts.kill("node1");
        let outage = |((cluster, vip, port), first): (&(&str, &str, u16), usize)| {
            let last = self.await_write(cluster);
            let table =
                format!("PGPASSWORD=TOPSECRET psql -XAt -U postgres -h {vip} -p {port} -c 'TABLE numbers'");
            let lost = format!(
                "head -n {last} {cluster} | awk '/synchronous/ {{ print $1 }}' | sort | comm -23 - <({table} | sort)"
            );
            assert_eq!(self.hosts.run("app", &lost), "", "{cluster}");
            let gap =
                "!/error/ { if (last && $2 - last > gap) gap = $2 - last; last = $2 } END { print gap }";
            self.hosts.run("app", &format!("sed -n {first},{last}p {cluster} | awk '{gap}'")).parse().unwrap()
        };
        let outages = CLUSTERS.iter().zip(lines).map(outage).collect();
        self.hosts.boot_one("node1");
        outages
    }

    fn switch_to_node1(&self, clusters: &[&str]) {
        for cluster in clusters {
            let switch = format!(
                "pgfo status --cluster {cluster} --json | jq -e '.primary == \"node1\"' || pgfo switchover --cluster {cluster} --to node1"
            );
            self.hosts.await_run("node1", "the primary", &switch, HEALTHY_WITHIN);
        }
    }

    /// Crashes, fences, rewinds and rebuilds the members of b.
    fn storm(&self) {
        let (hosts, is_led) = (
            &self.hosts,
            "pgfo status --cluster b --json | jq -e '.primary != null and .primary != \"node1\"'",
        );
        hosts.run("node1", "systemctl kill --signal=STOP pgfo-data@b");
        hosts.await_run("node2", "failed over", is_led, HEALTHY_WITHIN);
        hosts.run("node1", "systemctl kill --signal=CONT pgfo-data@b");
        self.await_healthy();
        self.switch_to_node1(&["b"]);
        self.await_healthy();
        hosts.run("node1", "kill -KILL $(head -n 1 /var/lib/*/15/b/postmaster.pid)");
        hosts.await_run("node2", "failed over", is_led, HEALTHY_WITHIN);
        self.await_healthy();
        self.pgfo("node1", "rejoin --cluster b --rebuild");
        self.pgfo("node1", "rotate password --cluster b");
        self.pgfo("node1", "rotate certificate --all --cluster b");
        self.await_healthy();
    }
}

#[test]
fn three_clusters_share_their_hosts_and_do_not_touch_each_other() {
    let mut shared = Shared::boot([Layout::Debian, Layout::Rpm, Layout::Debian]);
    shared.add_clusters(false);
    (0..3).for_each(|number| shared.start_writer(number));
    let hosts = &shared.hosts;
    for command in [
        "switchover",
        "pause",
        "timing fast",
        "leave --yes",
        "init --undo --yes",
        "guard --uninstall",
        "member remove node2",
    ] {
        refused(
            hosts,
            "node1",
            &format!("pgfo {command}"),
            2,
            "--cluster NAME: this host's clusters are a, b, c",
        );
    }
    refused(hosts, "node1", "pgfo set --cluster b vip.address=10.0.0.103/24", 5, "belongs to the cluster c");
    hosts.run("node2", "systemctl stop pgfo-data@c");
    refused(
        hosts,
        "node1",
        "pgfo member set --cluster b node2 address=10.0.0.2:7656",
        5,
        "does not lead to the daemon",
    );
    hosts.run("node2", "systemctl start pgfo-data@c");
    shared.await_healthy();
    hosts.run("node1", "pgfo timing; pgfo member list; pgfo status 2>&1 | grep 'also has members of b, c'");
    hosts.await_run(
        "node1",
        "checked",
        "for option in '' '--cluster b'; do runuser -u daemon -- pgfo check $option; done",
        HEALTHY_WITHIN,
    );
    assert_eq!(hosts.run("node2", PRIMARIES), "a:node1 b:node1 c:node3");

    for (cluster, ..) in CLUSTERS {
        let text = hosts.run("node1", &format!("pgfo haproxy --cluster {cluster}"));
        hosts.run("app", &format!("mkdir -p conf.d; cat > conf.d/{cluster}.cfg <<'END'\n{text}\nEND"));
    }
    hosts.run("app", "haproxy -c -f conf.d; haproxy -D -f conf.d");
    let ports = "for port in 5000 5002 5004; do PGPASSWORD=TOPSECRET psql -XAt -U postgres -h 127.0.0.1 -p $port -c 'SHOW port'; done";
    hosts.await_run(
        "app",
        "routed",
        &format!("({ports}) | xargs | grep -x '5432 5433 5434'"),
        HEALTHY_WITHIN,
    );

    shared.assert_untouched(&["a", "c"], || shared.storm());
    shared.switch_to_node1(&["b", "c"]);
    shared.await_healthy();
    shared.lose_node1(3);
    shared.await_healthy();

    let hosts = &shared.hosts;
    shared.switch_to_node1(&["a", "c"]);
    shared.await_healthy();
    let before = hosts.run("node1", PRIMARIES);
    shared.pgfo("node1", "pause --cluster c");
    refused(hosts, "node1", "pgfo switchover --all-clusters", 5, "the checks of c failed");
    assert_eq!(hosts.try_run("node1", "pgfo status --all-clusters").status.code(), Some(1));
    shared.pgfo("node1", "resume --cluster c");
    shared.await_healthy();
    let results = |options| {
        hosts.run("node1", &format!("set -o pipefail; pgfo switchover --all-clusters --json {options} | jq -r '.clusters[].result' | xargs"))
    };
    assert_eq!(
        (results("--dry-run"), hosts.run("node1", PRIMARIES)),
        ("ready not_primary ready".to_owned(), before)
    );
    assert_eq!(results(""), "moved not_primary moved");
    assert!(!hosts.run("node1", PRIMARIES).contains("node1"));
    shared.await_healthy();

    shared.assert_untouched(&["c"], || {
        for cluster in ["a", "b"] {
            shared.pgfo("node1", &format!("leave --cluster {cluster} --end-routing --yes"));
        }
    });
    shared.await_healthy();
    assert_eq!(hosts.run("node1", "pgfo status --all-clusters | cut -d ' ' -f 1 | xargs"), "CLUSTER c");

    // The cluster that was first returns as a further one, with another password.

    let data = hosts.layout("node2").data_directory();
    shared.pgfo("node2", &format!("init --cluster a --address 10.0.0.2 --data-directory {data} --yes"));
    shared.join("node2", "a", "node1", "", "");
    hosts.run("node1", "grep -q '^primary_conninfo.*passfile=/etc/pgfo/clusters/a/pgpass' /var/lib/postgresql/15/main/postgresql.auto.conf");
}

/// Also prints the outages.
fn maintain(layout: Layout) {
    let mut shared = Shared::boot([layout; 3]);
    shared.join("node1", "a", "node3", " --witness --keep-wal", "");
    shared.await_healthy();
    shared.start_writer(0);
    let alone = shared.lose_node1(1);
    shared.await_healthy();
    shared.switch_to_node1(&["a"]);
    shared.await_healthy();
    shared.assert_untouched(&["a"], || shared.add_clusters(true));
    (1..3).for_each(|number| shared.start_writer(number));
    shared.switch_to_node1(&["c"]);
    shared.await_healthy();
    println!("outages: {alone:.1?} s alone, {:.1?} s together", shared.lose_node1(3));
    shared.await_healthy();

    let hosts = &shared.hosts;
    shared.assert_untouched(&["a", "b", "c"], || {
        let install = if layout == Layout::Rpm { "rpm -U newer" } else { "dpkg -i newer" };
        hosts.copy(&layout.package(shared.dir.path(), Some("99")), "node2", "/root/newer");
        let units = "pgfo pgfo-data@b pgfo-data@c pgfo-guard@b pgfo-guard@c pgfo-http@b pgfo-vip@c";
        let is_new = format!("for unit in {units}; do test /proc/$(systemctl show -P MainPID $unit)/exe -ef /usr/bin/pgfo; done");
        hosts.run("node2", install);
        hosts.await_run("node2", "upgraded", &is_new, HEALTHY_WITHIN);
        shared.await_healthy();
    });
    if layout == Layout::Rpm {
        // On node2, c has the unit of the packages that a would need.
        refused(hosts, "node1", "pgfo upgrade --cluster a --to 17 --yes", 5, "belongs to the cluster c");
    }
    NODES.iter().for_each(|host| hosts.run_file(host, "install-version", "16"));
    if layout == Layout::Rpm {
        hosts.run(
            "node1",
            "cp /usr/lib/systemd/system/postgresql-16.service /etc/systemd/system/postgresql-16-b.service",
        );
    }
    shared.switch_to_node1(&["b"]);
    shared.await_healthy();
    shared.assert_untouched(&["a", "c"], || {
        shared.storm();
        shared.pgfo("node1", "upgrade --cluster b --to 16 --yes");
        shared.pgfo("node1", "upgrade --cluster b --finish --yes");
        shared.await_healthy();
    });
    let remove = if layout == Layout::Rpm { "rpm -e pgfo" } else { "dpkg -r pgfo" };
    shared.pgfo("node1", "switchover --all-clusters");
    shared.assert_untouched(&["a", "b", "c"], || {
        drop(hosts.run("node1", &format!("{remove}; ! pgrep -x pgfo")))
    });
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn clusters_are_maintained_one_by_one_in_debians_layout() {
    maintain(Layout::Debian);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn clusters_are_maintained_one_by_one_in_the_rpm_layout() {
    maintain(Layout::Rpm);
}

/// The steps of a patch night. PgBouncer and Prometheus run on the host `app`.
impl Shared {
    /// Starts a PgBouncer for one cluster, which sees its own directory as /etc/pgbouncer, and a client that writes through it.
    fn start_pooled_writer(&self, cluster: &str, port: u16) {
        let (root, pooler_port) = (format!("/srv/shared/{cluster}"), port + 1000);
        let files = format!(
            r#"mkdir -p {root}/etc/pgbouncer; cd {root}/etc/pgbouncer; echo '"postgres" "TOPSECRET"' > userlist.txt
            printf '%s\n' '[databases]' 'postgres = host=10.0.0.1 port={port}' '[pgbouncer]' 'listen_addr = *' 'listen_port = {pooler_port}' \
              'auth_type = scram-sha-256' 'auth_file = /etc/pgbouncer/userlist.txt' 'pool_mode = transaction' > pgbouncer.ini
            chown -R postgres: ."#
        );
        self.hosts.run("app", &files);
        self.pgfo("node1", &format!("set --cluster {cluster} pooler=10.0.0.20:{pooler_port}"));
        self.pgfo("node1", &format!("pgbouncer --cluster {cluster} --root {root}"));
        let unit = format!("-p User=postgres -p BindPaths={root}/etc/pgbouncer:/etc/pgbouncer");
        self.hosts
            .run("app", &format!("systemd-run {unit} /usr/sbin/pgbouncer /etc/pgbouncer/pgbouncer.ini"));
        self.start_writer_at(cluster, "10.0.0.20", pooler_port);
    }

    /// Starts Prometheus with the shipped rules, whose delays are shorter than a host's time in [`Self::shut_down`].
    fn start_prometheus(&self) {
        let rules = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/prometheus/alerts.yml"));
        self.hosts.copy(rules, "app", "/root/alerts.yml");
        let script = "sed -Ei 's/^( +for:) .*/\\1 8s/' alerts.yml
            targets=$(printf '\"%s\",' 10.0.0.{1,2,3}:{8008,8009,8010})
            printf '%s\\n' 'global: {scrape_interval: 2s, evaluation_interval: 2s}' 'rule_files: [alerts.yml]' \
              \"scrape_configs: [{job_name: pgfo, static_configs: [{targets: [${targets%,}]}]}]\" > prometheus.yml
            systemd-run prometheus --config.file=/root/prometheus.yml --storage.tsdb.path=/root/data --web.listen-address=127.0.0.1:9090";
        self.hosts.run("app", script);
        self.await_series("sum(pgfo_daemon_up) == 9");
    }

    fn await_series(&self, expression: &str) {
        self.hosts.await_run("app", expression, &format!("{QUERY} '{expression}' | grep ."), HEALTHY_WITHIN);
    }

    /// Waits until the status of each cluster on `host` satisfies a condition of `jq`.
    fn await_statuses(&self, host: &str, what: &str, condition: &str) {
        let script = format!(
            "for cluster in a b c; do
               pgfo status --cluster $cluster --json > status || true; jq -c '.schedule, .faults' status; jq -en 'input | {condition}' status
             done"
        );
        self.hosts.await_run(host, what, &script, HEALTHY_WITHIN);
    }

    fn begin_maintenance(&self, host: &str, options: &str) {
        self.pgfo(host, &format!("maintenance begin --all-clusters --for 10m --return {options}"));
        let is_declared = format!(r#"any(.members[]; .name == "{host}" and .maintenance != null)"#);
        let has_begun = format!(r#"{is_declared} and all(.schedule[]; .state.kind != "running")"#);
        self.await_statuses(host, "in maintenance", &has_begun);
    }

    /// Runs the first half of a clean reboot, and waits until the host has been down for long enough to fire an alert.
    fn shut_down(&mut self, host: &str) {
        let (_, address, systemd) = self.hosts.processes().find(|(name, ..)| *name == host).unwrap();
        let (systemd, deadline) = (Path::new("/proc").join(systemd), Deadline::after(HEALTHY_WITHIN));
        // The shutdown may end the command.
        let output = self.hosts.try_run(host, "systemctl reboot");
        while systemd.exists() {
            assert!(!deadline.has_passed(), "{host} does not shut down: {output:?}");
            std::thread::sleep(Duration::from_millis(200));
        }
        self.hosts.kill(host);
        self.await_series(&format!(r#"max(max_over_time(up{{instance=~"{address}:.*"}}[14s])) == 0"#));
    }
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_patch_night_pages_nobody_unless_a_second_host_is_lost() {
    let mut shared = Shared::boot([Layout::Debian; 3]);
    // As the first member of its host, the witness has an HTTP server too.
    shared.join("node1", "a", "node3", " --witness --keep-wal", "");
    shared.add_clusters(true);
    for (cluster, _, port) in CLUSTERS {
        shared.pgfo("node1", &format!("set --cluster {cluster} failover.return_after=2s"));
        shared.start_pooled_writer(cluster, port);
    }
    shared.await_healthy();
    shared.start_prometheus();
    let primaries = shared.hosts.run("node1", PRIMARIES);
    let first_lines = CLUSTERS.map(|(cluster, ..)| (cluster, shared.await_write(cluster)));

    for host in NODES {
        let at = if host == "node3" { r#"--at "$(date -ud '15 seconds' '+%F %T')""# } else { "" };
        shared.begin_maintenance(host, at);
        shared.shut_down(host);
        shared.hosts.boot_one(host);
        let is_over = r#"all(.members[]; .maintenance == null) and all(.schedule[]; .state.kind == "done")"#;
        shared.await_statuses(host, "back from its maintenance", is_over);
        shared.await_healthy();
        assert_eq!(shared.hosts.run(host, PRIMARIES), primaries, "after the reboot of {host}");
    }
    let critical = r#"ALERTS{alertstate="firing",severity="critical"}"#;
    assert_eq!(shared.hosts.run("app", &format!("{QUERY} 'count_over_time({critical}[1h])'")), "");
    for (cluster, first) in first_lines {
        let errors =
            format!("awk 'NR >= {first} && NR <= {} && /error/' {cluster}", shared.await_write(cluster));
        assert_eq!(shared.hosts.run("app", &errors), "", "{cluster}");
    }

    shared.begin_maintenance("node2", "");
    shared.shut_down("node2");
    shared.hosts.kill("node1");
    shared.await_series(
        r#"count(ALERTS{alertstate="firing",severity="critical",alertname="PgfoNoPrimary"}) == 3"#,
    );
}
