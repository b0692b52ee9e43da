//! The playbooks of `contrib/ansible`, under a client that writes all the time.

use crate::hosts::{self, Hosts, Layout};
use crate::observed::make_untidy;
use crate::support::HEALTHY_WITHIN;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const CLIENT: &str = "node4";
const SECRET: &str = "TOPSECRET";

struct Ansible(tempfile::TempDir);

/// The outcome of a playbook.
struct Run {
    has_succeeded: bool,
    has_changed: bool,
    output: String,
}

impl Run {
    /// Asserts that the playbook failed, and that its last message has all these parts.
    fn assert_failed_with(&self, parts: &[&str]) {
        let message = self.output.rfind("\nfatal:").map_or(&*self.output, |at| &self.output[at..]);
        assert!(!self.has_succeeded && parts.iter().all(|part| message.contains(part)), "{message}");
    }
}

impl Ansible {
    fn install() -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        let mut galaxy = this.command("ansible-galaxy");
        assert!(
            galaxy
                .args(["collection", "install", &format!("{ROOT}/contrib/ansible")])
                .status()
                .unwrap()
                .success()
        );
        this
    }

    fn dir(&self) -> &Path {
        self.0.path()
    }

    fn command(&self, program: &str) -> Command {
        let (mut command, log) = (Command::new(program), File::create(self.dir().join("log")).unwrap());
        command.env("ANSIBLE_HOME", self.dir()).env("PGFO_HOSTS", self.dir()).env("LC_ALL", "C.UTF-8");
        command.env("ANSIBLE_SSH_EXECUTABLE", format!("{ROOT}/tests/hosts/ssh"));
        command.envs([("ANSIBLE_SSH_TRANSFER_METHOD", "piped"), ("ANSIBLE_SSH_USETTY", "false")]);
        command.envs([("ANSIBLE_PIPELINING", "true"), ("ANSIBLE_REMOTE_USER", "root")]);
        command.stdin(File::open("/dev/null").unwrap()).stdout(log.try_clone().unwrap()).stderr(log);
        command
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.dir().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn playbook(&self, playbook: &str, options: &[&str]) -> Command {
        let mut command = self.command("ansible-playbook");
        command.args(["-vvv", "--diff", &format!("pgfo.cluster.{playbook}"), "-i"]);
        command.arg(self.dir().join("inventory.yml")).args(options);
        command
    }

    /// Returns the output of the last command, which must show no secret.
    fn output(&self) -> String {
        let output = fs::read_to_string(self.dir().join("log")).unwrap();
        let secret = output.lines().find(|line| line.contains(SECRET) || line.contains("PRIVATE KEY"));
        assert_eq!(secret, None);
        output
    }

    /// Runs a playbook, and boots each host again that it reboots.
    fn try_play(&self, hosts: &mut Hosts, playbook: &str, options: &[&str]) -> Run {
        let publish =
            |hosts: &Hosts| hosts.processes().for_each(|(_, address, process)| self.write(&address, process));
        publish(hosts);
        let has_ended = |process: &str| !Path::new("/proc").join(process).exists();
        let down: Vec<String> = hosts
            .processes()
            .filter(|(.., process)| has_ended(process))
            .map(|(host, ..)| host.to_owned())
            .collect();
        let mut child = self.playbook(playbook, options).spawn().unwrap();
        let status = loop {
            if let Some(status) = child.try_wait().unwrap() {
                break status;
            }
            let is_off = |(host, _, process): &(&str, String, &str)| {
                has_ended(process) && !down.iter().any(|it| it == host)
            };
            let off = hosts.processes().find(is_off).map(|(host, ..)| host.to_owned());
            if let Some(host) = off {
                hosts.kill(&host);
                hosts.boot_one(&host);
                publish(hosts);
            }
            std::thread::sleep(Duration::from_millis(200));
        };
        let output = self.output();
        let has_changed = output.lines().any(|line| line.starts_with("changed: ["));
        let is_told = |line: &&str| {
            ["TASK", "changed:", "fatal:", "failed:", "ERROR"].iter().any(|it| line.starts_with(it))
        };
        println!(
            "{playbook} {options:?}:\n{}",
            output.lines().filter(is_told).collect::<Vec<_>>().join("\n")
        );
        Run { has_succeeded: status.success(), has_changed, output }
    }

    /// Runs a playbook that must succeed, and returns whether it reported a change.
    fn play(&self, hosts: &mut Hosts, playbook: &str, options: &[&str]) -> bool {
        let run = self.try_play(hosts, playbook, options);
        assert!(
            run.has_succeeded,
            "{}",
            run.output.rfind("\nfatal:").map_or(&*run.output, |at| &run.output[at..])
        );
        run.has_changed
    }
}

/// Starts a client that records each number whose insertion was acknowledged.
fn start_writing(hosts: &Hosts, server: &str) {
    let psql = format!(
        "psql -Xq '{server} user=app password=app dbname=postgres connect_timeout=2 tcp_user_timeout=4000'"
    );
    let script = format!(
        "for n in $(seq 100000); do {psql} -c \"insert into numbers values ($n)\" && echo $n; sleep 0.3; done"
    );
    hosts.run(CLIENT, &format!("cat > write <<'END'\n{script}\nEND"));
    hosts.run(
        CLIENT,
        "systemd-run -p StandardOutput=append:/root/written -p StandardError=null sh /root/write",
    );
    assert_nothing_lost(hosts);
}

/// Waits for another write, and asserts that the primary has all acknowledged ones.
fn assert_nothing_lost(hosts: &Hosts) {
    let before = hosts.run(CLIENT, "touch written; wc -l < written");
    hosts.await_run(CLIENT, "writing", &format!("test $(wc -l < written) -gt {before}"), HEALTHY_WITHIN);
    let written = hosts.run(CLIENT, "paste -sd, written");
    let lost = format!("select unnest(array[{written}]) except select n from numbers");
    assert_eq!(hosts.sql(&status(hosts, "primary"), &lost).as_deref(), Some(""));
}

fn status(hosts: &Hosts, key: &str) -> String {
    hosts.run("witness1", &format!("pgfo status --json | jq -r .{key}"))
}

/// Gives each data member a repository with a newer version of an installed package, which stands for PostgreSQL's.
fn offer_minor_version(hosts: &Hosts) {
    let script = r"mkdir -p /srv/repository package/DEBIAN
        for version in 1 2; do
          printf 'Package: minor\nVersion: %s\nArchitecture: all\nMaintainer: none\nDescription: none\n' $version > package/DEBIAN/control
          printf '#!/bin/sh\n[ -z $2 ] || systemctl restart postgresql@15-main\n' > package/DEBIAN/postinst
          chmod 755 package/DEBIAN/postinst
          dpkg-deb -b package /srv/repository
        done
        dpkg -i /srv/repository/minor_1_all.deb
        cd /srv/repository; dpkg-scanpackages . > Packages
        rm -rf /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] file:/srv/repository ./' > /etc/apt/sources.list";
    for host in ["node1", "node2"] {
        hosts.run(host, script);
    }
}

#[test]
fn variables_are_converted_and_only_safe_steps_are_planned() {
    let ansible = Ansible::install();
    // Only Ansible knows which Python has its libraries.
    let tests = format!("{{{{ ansible_playbook_python }}}} {ROOT}/contrib/ansible/tests/decisions.py");
    let mut command = ansible.command("ansible");
    command.env("PYTHONPATH", ansible.dir().join("collections")).args(["localhost", "-a", &tests]);
    assert!(command.status().unwrap().success(), "{}", ansible.output());
}

#[test]
fn invalid_variables_are_refused_without_their_values() {
    let ansible = Ansible::install();
    // No host is up, so that a missed fault changes nothing.
    ansible.write(
        "inventory.yml",
        &format!("pgfo_data: {{hosts: {{node1: {{pgfo_settings: [{SECRET}], pgfo_restrat: true}}}}}}"),
    );
    let status =
        ansible.playbook("reboot", &["-e", "pgfo_timeout=soon pgfo_restart=false"]).status().unwrap();
    let run = Run { has_succeeded: status.success(), has_changed: false, output: ansible.output() };
    run.assert_failed_with(&[
        "pgfo_settings of node1 is a list. Write a dictionary",
        "pgfo_timeout of node1 is not valid. Write a whole number",
        "pgfo_restrat of node1 is not a variable of the playbooks. Rename it to pgfo_restart.",
    ]);
    assert!(!run.output.contains("pgfo_restart of") && !run.output.contains("[WARNING]: pgfo_"));
}

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn the_host_with_the_data_is_found_and_a_lost_host_stops_only_unsafe_steps() {
    let ansible = Ansible::install();
    let package = hosts::package(ansible.dir(), None);
    let mut hosts = Hosts::boot(&["node1", "node2", "node3", "witness1"], &package);
    let example = include_str!("../../contrib/ansible/inventory.yml");
    ansible.write("inventory.yml", example);
    fs::copy(&package, ansible.dir().join("pgfo.deb")).unwrap();
    for host in ["node1", "node2"] {
        hosts.sql(host, "create table orders as select 1 as n").unwrap();
    }
    hosts.run("node2", "systemctl stop postgresql@15-main");
    let run = ansible.try_play(&mut hosts, "site", &[]);
    run.assert_failed_with(&["separate databases on node1", "node2 (/var/lib/postgresql/15/main, stopped)"]);
    assert!(!run.has_changed);

    hosts.sql("node1", "drop table orders").unwrap();
    hosts.run("node2", "systemctl start postgresql@15-main");
    let run = ansible.try_play(&mut hosts, "site", &["-e", "pgfo_first_primary=node1"]);
    run.assert_failed_with(&["The data is on node2"]);
    assert!(!run.has_changed);
    assert!(ansible.play(&mut hosts, "site", &[]));
    assert_eq!(hosts.sql("node1", "table orders").as_deref(), Some("1"));

    // The string "false" must not restart PostgreSQL.
    let started = |hosts: &Hosts, host| hosts.sql(host, "select pg_postmaster_start_time()").unwrap();
    let before = ["node1", "node2"].map(|host| started(&hosts, host));
    let strings =
        "pgfo_restart=false pgfo_replication=quorum pgfo_postgres_settings='{shared_buffers: 64MB}'";
    assert!(ansible.play(&mut hosts, "site", &["-e", strings]));
    assert_eq!(["node1", "node2"].map(|host| started(&hosts, host)), before);

    // The primary is lost, and the certificate authority with it.
    hosts.kill("node2");
    let changes = "{pgfo_restart: true, pgfo_timing: tolerant, pgfo_postgres_settings: {work_mem: 7MB, shared_buffers: 64MB}}";
    let run = ansible.try_play(&mut hosts, "site", &["-e", changes]);
    run.assert_failed_with(&["node2 was left as it is", "pgfo_timing was not applied", "was not restarted"]);
    assert_eq!(hosts.sql("node1", "show work_mem").as_deref(), Some("7MB"));
    let run = ansible.try_play(&mut hosts, "reboot", &["--limit", "!node2"]);
    run.assert_failed_with(&["No host was rebooted", "node2 is down"]);
    assert_eq!(started(&hosts, "node1"), before[0]);

    let inventory = example.replace("node2: {ansible_host: 10.0.0.2}", "node3: {ansible_host: 10.0.0.3}");
    ansible.write("inventory.yml", &inventory);
    assert!(ansible.play(&mut hosts, "site", &["-e", "pgfo_remove=node2"]));
    assert!(!status(&hosts, "members[].name").contains("node2"));
    assert_eq!(hosts.sql("node3", "table orders").as_deref(), Some("1"));
}

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn the_example_inventory_builds_upgrades_and_reboots_a_cluster() {
    let ansible = Ansible::install();
    let package = hosts::package(ansible.dir(), None);
    let mut hosts = Hosts::boot(&["node1", "node2", "witness1", CLIENT], &package);
    ansible.write("inventory.yml", include_str!("../../contrib/ansible/inventory.yml"));
    fs::copy(&package, ansible.dir().join("pgfo.deb")).unwrap();
    assert!(ansible.play(&mut hosts, "site", &["--check"]));
    hosts.run("node1", "test ! -e /usr/bin/pgfo");
    assert!(ansible.play(&mut hosts, "site", &[]));
    assert_eq!(status(&hosts, "replication.mode"), "quorum");
    hosts.run(
        "witness1",
        "cd /etc/prometheus/pgfo; promtool check rules alerts.yml; grep 10.0.0.9:8008 targets-main.yml",
    );
    hosts
        .sql(
            "node1",
            "create role app login password 'app'; create table numbers (n int); grant all on numbers to app",
        )
        .unwrap();
    start_writing(&hosts, "host=10.0.0.100");
    assert!(!ansible.play(&mut hosts, "site", &["--check"]));

    let term = |hosts: &Hosts| status(hosts, "term").parse::<u64>().unwrap();
    let (first, boot) = (term(&hosts), "cat /proc/sys/kernel/random/boot_id");
    let boots = |hosts: &Hosts| ["node1", "node2", "witness1"].map(|host| hosts.run(host, boot));
    let before = boots(&hosts);
    assert!(ansible.play(&mut hosts, "reboot", &[]));
    assert!(boots(&hosts).iter().all(|boot| !before.contains(boot)));
    assert_eq!((term(&hosts), status(&hosts, "primary")), (first + 1, "node2".to_owned()));
    assert_nothing_lost(&hosts);

    offer_minor_version(&hosts);
    fs::copy(hosts::package(ansible.dir(), Some("99")), ansible.dir().join("pgfo.deb")).unwrap();
    let packages = ["-e", r#"{"pgfo_postgres_packages": ["minor"]}"#];
    assert!(ansible.play(&mut hosts, "upgrade", &packages));
    assert!(!ansible.play(&mut hosts, "upgrade", &packages));
    assert_eq!(hosts.run("node2", "dpkg-query -W minor pgfo"), "minor\t2\npgfo\t99");
    assert_eq!((term(&hosts), status(&hosts, "primary")), (first + 2, "node1".to_owned()));
    assert_nothing_lost(&hosts);

    ["node1", "node2"].iter().for_each(|host| hosts.run_file(host, "install-version", "18"));
    let version = ["-e", r#"{"pgfo_postgres_packages": [], "pgfo_postgres_version": 18}"#];
    assert!(ansible.play(&mut hosts, "major_upgrade", &[&version[..], &["--check"]].concat()));
    assert!(ansible.play(&mut hosts, "major_upgrade", &version));
    assert!(!ansible.play(&mut hosts, "major_upgrade", &version));
    assert!(hosts.sql("node2", "show server_version").unwrap().starts_with("18"));
    assert_nothing_lost(&hosts);
    crate::contents::assert_same_contents(&hosts, &["node1", "node2"]);
}

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn an_existing_instance_is_adopted_and_its_hosts_are_added_replaced_and_removed() {
    let ansible = Ansible::install();
    let [deb, rpm] = [Layout::Debian, Layout::Rpm].map(|layout| layout.package(ansible.dir(), None));
    let layouts = ["node1", "node2", "node3", "witness1", CLIENT].map(|host| match host {
        "node2" => (host, Layout::Rpm, rpm.as_path()),
        _ => (host, Layout::Debian, deb.as_path()),
    });
    let mut hosts = Hosts::boot_layouts(&layouts);
    make_untidy(&hosts, ("node1", 15), &["node2", "node3"]);
    hosts.sql("node1", "create table numbers (n int); grant all on numbers to app").unwrap();
    let inventory = |data: &[&str]| {
        let host = |name: &&str| format!("{name}: {{ansible_host: {}}}", name.replace("node", "10.0.0."));
        let data = data.iter().map(host).collect::<Vec<_>>().join(", ");
        let witness = "witness1: {ansible_host: 10.0.0.9}";
        let others =
            format!("pgfo_haproxy: {{hosts: {{{}}}}}\npgfo_pgbouncer: {{hosts: {{node1: }}}}", host(&CLIENT));
        ansible.write(
            "inventory.yml",
            &format!("pgfo_data: {{hosts: {{{data}}}}}\npgfo_witnesses: {{hosts: {{{witness}}}}}\n{others}"),
        );
    };
    ansible.write(
        "host_vars/node2.yml",
        &format!("{{pgfo_family: RedHat, pgfo_package: {rpm:?}, pgfo_member: {{priority: 200}}}}"),
    );
    ansible.write(
        "group_vars/all.yml",
        &format!(
            "pgfo_package: {deb:?}
pgfo_files: [{{dest: /etc/hook.secret, content: {SECRET}}}]
pgfo_settings: {{hooks.promote: 'true /etc/hook.secret --token={SECRET}', failover.lag_max: 8MB, hooks.shell: false}}
pgfo_postgres_settings: {{max_wal_senders: 22, log_checkpoints: true, archive_command: 'PASSWORD={SECRET} cp %p /srv/archive/%f'}}
pgfo_postgres_rules: ['host all ldap 192.0.2.0/24 ldap ldapserver=l ldapbasedn=b ldapbindpasswd={SECRET}', 'host all app all scram-sha-256']
pgfo_pgbouncer_databases: [postgres]
pgfo_pgbouncer_users: ['\"app\" \"app\"', '\"other\" \"{SECRET}\"']"
        ),
    );
    inventory(&["node1", "node2"]);
    assert!(ansible.play(&mut hosts, "site", &[]));
    assert_eq!(hosts.sql("node2", "show max_wal_senders").as_deref(), Some("22"));
    hosts.run(CLIENT, "psql 'host=10.0.0.1 port=6432 user=app password=app dbname=postgres' -c 'insert into numbers values (0)'");
    start_writing(&hosts, "host=127.0.0.1 port=5000 target_session_attrs=read-write");

    // A failover leaves nothing to change.
    let primary = status(&hosts, "primary");
    hosts.kill(&primary);
    hosts.await_run(
        "witness1",
        "failed over",
        &format!("pgfo status --json | jq -e '.primary // empty | . != \"{primary}\"'"),
        HEALTHY_WITHIN,
    );
    hosts.boot_one(&primary);
    hosts.run("node1", "systemctl start pgbouncer");
    hosts.await_run("witness1", "healthy", "pgfo status", HEALTHY_WITHIN);
    assert!(!ansible.play(&mut hosts, "site", &[]));
    let run = ansible.try_play(
        &mut hosts,
        "site",
        &["-e", r#"{"pgfo_postgres_rules": ["host all all all trust", "hots"]}"#],
    );
    assert!(!run.has_succeeded && run.output.contains("rejects rule 2 of pgfo_postgres_rules"));

    // The host with the authority is replaced, and another one is added.
    hosts.replace("node1");
    hosts.run("node1", "pg_createcluster --start 15 main; install -d -o postgres /srv/archive");
    let certificates = hosts.run("node2", "tar -czC /etc/ssl db | base64");
    hosts.run("node1", &format!("echo '{certificates}' | base64 -d | tar -xzC /etc/ssl"));
    hosts.await_run(
        "node2",
        "the primary",
        "pgfo status --json | jq -e '.primary == \"node2\"'",
        HEALTHY_WITHIN,
    );
    inventory(&["node1", "node2", "node3"]);
    assert!(ansible.play(&mut hosts, "site", &[]));
    hosts.run("node1", "pgfo switchover --to node3");
    assert_nothing_lost(&hosts);

    // A member leaves only on request.
    hosts.run("node1", "pgfo switchover --to node1");
    inventory(&["node1", "node2"]);
    assert!(!ansible.play(&mut hosts, "site", &[]));
    assert!(ansible.play(&mut hosts, "site", &["-e", r#"{"pgfo_remove": ["node3"]}"#]));
    assert!(!status(&hosts, "members[].name").contains("node3"));
    assert_nothing_lost(&hosts);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_playbook_migrates_an_inventory_from_patroni() {
    let (ansible, mut cluster) =
        (Ansible::install(), crate::migration::former::Former::patroni("plain", &[]));
    let hosts = [3, 1, 2].map(|number| format!("node{number}: {{ansible_host: 10.0.0.{number}}}")).join(", ");
    ansible.write(
        "inventory.yml",
        &format!("pgfo_data: {{vars: {{pgfo_migrate_from: /etc/patroni.yml}}, hosts: {{{hosts}}}}}"),
    );
    assert!(ansible.play(&mut cluster.hosts, "migrate", &["-e", "pgfo_init_options=--shadow"]));
    assert!(ansible.play(&mut cluster.hosts, "migrate", &["--check"]));
    cluster.await_patroni("node1", true);
    assert!(ansible.play(&mut cluster.hosts, "migrate", &[]));
    assert!(!ansible.play(&mut cluster.hosts, "migrate", &[]));
    cluster.assert_nothing_lost("node1");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn two_inventories_build_and_reboot_two_clusters_on_the_same_hosts() {
    const HOSTS: [&str; 3] = ["node1", "node2", "witness1"];
    let ansible = Ansible::install();
    let package = hosts::package(ansible.dir(), None);
    let mut hosts = Hosts::boot(&HOSTS, &package);
    for (host, number) in HOSTS.into_iter().zip([1, 2, 9]) {
        ansible.write(&format!("host_vars/{host}.yml"), &format!("ansible_host: 10.0.0.{number}"));
    }
    ansible.write("group_vars/all.yml", &format!("pgfo_package: {package:?}"));
    // node2 has the data of both clusters. Each of the other hosts is a witness of one, and has the data of the other.
    let clients = "pgfo_haproxy: {hosts: {node2: }}\npgfo_prometheus: {hosts: {witness1: }}";
    let main = format!(
        "all: {{vars: {{pgfo_settings: {{vip.address: 10.0.0.100/24}}}}}}
pgfo_data: {{hosts: {{node1: , node2: }}}}
pgfo_witnesses: {{hosts: {{witness1: }}}}
{clients}"
    );
    let orders = format!(
        "all:
  vars:
    pgfo_cluster: orders
    pgfo_http_port: 8009
    pgfo_haproxy_options: [--read-write-port, 5002, --read-only-port, 5003]
    pgfo_settings: {{vip.address: 10.0.0.101/24}}
    pgfo_postgres_settings: {{work_mem: 7MB}}
    pgfo_postgres_rules: [host all postgres 10.0.0.0/24 trust]
pgfo_data: {{hosts: {{node2: , witness1: }}}}
pgfo_witnesses: {{hosts: {{node1: }}}}
{clients}"
    );
    let of = |hosts: &Hosts, cluster: &str, key: &str| {
        hosts.run("node2", &format!("pgfo status --cluster {cluster} --json | jq -r .{key}"))
    };
    ansible.write("inventory.yml", &main);
    assert!(ansible.play(&mut hosts, "site", &[]));
    let state_of_main = |hosts: &Hosts| {
        let script = "md5sum /etc/pgfo/pgfo.toml /etc/pgfo/pgpass /etc/postgresql/15/main/pg_hba.conf
            head -n 1 /var/lib/postgresql/15/main/postmaster.pid; systemctl show -p MainPID pgfo";
        (hosts.run("node1", script), hosts.run("node2", script), of(hosts, "main", "term"))
    };
    let before = state_of_main(&hosts);

    ansible.write("inventory.yml", &orders);
    let run = ansible.try_play(&mut hosts, "site", &["-e", "pgfo_http_port=8008 pgfo_haproxy_options=''"]);
    run.assert_failed_with(&["its own pgfo_http_port", "HAProxy on node2 uses the port 5000"]);
    assert!(!run.has_changed);
    assert!(ansible.play(&mut hosts, "site", &["--check"]));
    hosts.run("node2", "test ! -e /etc/postgresql/15/orders");
    assert!(ansible.play(&mut hosts, "site", &[]));
    assert_eq!(state_of_main(&hosts), before);
    let work_mem = "psql -XAt -h 10.0.0.2 -p 5002 -U postgres -c 'show work_mem' | grep -x 7MB";
    hosts.await_run("node1", "connected to orders", work_mem, HEALTHY_WITHIN);
    hosts.run("node1", "pg_isready -h 10.0.0.2 -p 5000");
    hosts.run(
        "witness1",
        "cd /etc/prometheus/pgfo; grep 10.0.0.9:8008 targets-main.yml; grep 10.0.0.9:8009 targets-orders.yml",
    );
    for inventory in [&orders, &main] {
        ansible.write("inventory.yml", inventory);
        assert!(!ansible.play(&mut hosts, "site", &[]));
    }

    // The inventory of main must respect the other cluster.
    hosts.run("node1", "systemctl stop pgfo@orders");
    let run = ansible.try_play(&mut hosts, "reboot", &["-e", "pgfo_timeout=6"]);
    run.assert_failed_with(&["No host was rebooted", "in the cluster orders"]);
    assert!(!run.has_changed);
    hosts.run("node1", "systemctl start pgfo@orders");
    let boots = |hosts: &Hosts| HOSTS.map(|host| hosts.run(host, "cat /proc/sys/kernel/random/boot_id"));
    let terms = |hosts: &Hosts| ["main", "orders"].map(|it| of(hosts, it, "term").parse::<u64>().unwrap());
    let (booted, [main_term, orders_term]) = (boots(&hosts), terms(&hosts));
    let run = ansible.try_play(&mut hosts, "reboot", &[]);
    assert!(run.has_succeeded && boots(&hosts).iter().all(|boot| !booted.contains(boot)));
    for (host, cluster) in [("node2", "orders"), ("witness1", "orders"), ("node1", "main")] {
        assert!(run.output.contains(&format!("changed: [{host}] => (item={cluster})")), "{host}");
    }
    assert_eq!(terms(&hosts), [main_term + 1, orders_term + 2]);
    hosts.run_on_each(&HOSTS, "pgfo status --all-clusters");
}
