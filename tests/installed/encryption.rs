//! The members encrypt their logins and WAL, also where PostgreSQL had no TLS, and give nothing to a server that has not proven its
//! identity.

use crate::hosts::{Hosts, Layout};
use crate::support::{HEALTHY_WITHIN, invite, invite_witness, refused};

fn await_true(hosts: &Hosts, host: &str, what: &str, condition: &str) {
    let script = format!("{} -XAtc \"SELECT {condition}\" | grep -x t", hosts.psql(host));
    hosts.await_run(host, what, &script, HEALTHY_WITHIN);
}

/// Waits until the standby demands the proof, and the primary has only encrypted connections, with two WAL streams among them.
pub(crate) fn await_protected(hosts: &Hosts, primary: &str, standby: &str) {
    let binds = "conninfo ~ 'channel_binding=require' AND status = 'streaming' FROM pg_stat_wal_receiver";
    await_true(hosts, standby, "bound to its primary", binds);
    let encrypted = "bool_and(ssl) AND count(*) FILTER (WHERE backend_type = 'walsender') = 2 \
        FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE client_addr IS NOT NULL";
    await_true(hosts, primary, "encrypted", encrypted);
    let knows = format!("grep {primary} /var/lib/pgfo/main.protected.json");
    hosts.await_run("witness1", "demanding the proof", &knows, HEALTHY_WITHIN);
}

#[test]
fn servers_without_tls_get_it_and_still_start_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    let [deb, rpm] = [Layout::Debian, Layout::Rpm].map(|it| it.package(dir.path(), None));
    let hosts = Hosts::boot_layouts(&[
        ("node1", Layout::Rpm, &rpm),
        ("node2", Layout::Rpm, &rpm),
        ("witness1", Layout::Debian, &deb),
    ]);
    // This root certificate is meant for other servers.
    let unrelated = "rpm -U pgfo-*; install -d -o postgres ~postgres/.postgresql
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x -keyout key -out ~postgres/.postgresql/root.crt";
    hosts.run_on_each(&["node1", "node2"], unrelated);
    hosts.run("witness1", "dpkg -i pgfo_*.deb");
    await_true(&hosts, "node1", "without TLS", "current_setting('ssl') = 'off'");
    let data = Layout::Rpm.data_directory();
    hosts.run(
        "node1",
        &format!(
            "cd {data}; echo 'ssl = off' >> postgresql.conf; echo 'hostnossl app app all md5' >> pg_hba.conf"
        ),
    );
    hosts.run("node1", "pgfo init --cluster main --address 10.0.0.1 --http --accept-changes --yes");
    // Another member's TLS does not show that the primary's rules are meant for TLS.
    let other = r#"echo '{"bound":["other"]}' | runuser -u postgres tee /var/lib/pgfo/main.protected.json"#;
    hosts.run("node1", &format!("systemctl stop pgfo; {other}; systemctl start pgfo"));
    let reports = |remedy| format!("! pgfo status --json > status && grep '{remedy}' status");
    hosts.await_run("node1", "reporting the entry", &reports("change them to host"), HEALTHY_WITHIN);
    let reload = format!("{} -c 'SELECT pg_reload_conf()'", hosts.psql("node1"));
    hosts.run("node1", &format!("sed -i s/^hostnossl/host/ {data}/pg_hba.conf; {reload}"));
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "");
    await_protected(&hosts, "node1", "node2");
    hosts.await_run("node1", "healthy", "pgfo status && pgfo config diff", HEALTHY_WITHIN);
    let listening = hosts.run("node2", "ss -Hltn 'sport = 8008' | awk '{ print $4 }' | sort | xargs");
    assert_eq!(listening.trim(), "10.0.0.2:8008 127.0.0.1:8008");

    // A backup has no key, and starts on a host without pgfo's files.
    let restore = "data=$(psql -XAtc 'SHOW data_directory'); bin=$(dirname $(cut -d\" \" -f1 $data/postmaster.opts)); cd /tmp
        $bin/pg_basebackup -c fast -D restored; test -z \"$(grep -rl 'PRIVATE KEY' restored/*.*)\"
        sed -i s,/var/lib/pgfo,/nonexistent, restored/postgresql.conf
        $bin/pg_ctl start -D restored -l log -o '-p 5444'; psql -p 5444 -XAtc 'SHOW ssl' | grep -x off; $bin/pg_ctl stop -D restored -m i";
    hosts.run("node1", &format!("cd /; runuser -u postgres -- bash -e <<'END'\n{restore}\nEND"));

    // A template that drops pgfo's lines does so more than once, and a slow program loses nothing that it writes.
    let has_line = format!("grep pgfo-ssl.conf {data}/postgresql.conf");
    for _ in 0..2 {
        let rewrite =
            "grep -v 'pgfo[-.]' postgresql.conf > /tmp/own; { sleep 1; cat /tmp/own; } > postgresql.conf";
        hosts.run("node1", &format!("cd {data}; {rewrite}; {reload}"));
        hosts.await_run("node1", "restoring the line", &has_line, HEALTHY_WITHIN);
        hosts.run("node1", &format!("grep -v 'pgfo[-.]' {data}/postgresql.conf | cmp - /tmp/own"));
        await_true(&hosts, "node1", "with TLS", "current_setting('ssl') = 'on'");
    }

    // PostgreSQL would not start with a key that is lost, or that its group can read.
    let key = "/var/lib/pgfo/main.pgfo-ssl.pem";
    hosts.run("node1", &format!("chmod g+rw {key}"));
    hosts.run("node2", &format!("rm {key}"));
    for host in ["node1", "node2"] {
        hosts.await_run(
            host,
            "repairing the key",
            &format!("stat -c %a {key} | grep -x 600"),
            HEALTHY_WITHIN,
        );
    }

    // The operator's `ssl = on` needs the operator's certificate, and a reset of that certificate leads back to pgfo's.
    refused(&hosts, "node1", "pgfo config set ssl=on", 5, "set ssl_cert_file and ssl_key_file too");
    let create = "openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=own -keyout server.key -out server.crt; chown postgres server.*";
    hosts.run_on_each(&["node1", "node2"], &format!("cd /srv; {create}"));
    hosts.run("node1", "pgfo config set ssl_cert_file=/srv/server.crt ssl_key_file=/srv/server.key");

    // The WAL receiver may name its upstream in another way than the member list.
    let alias = "ALTER SYSTEM SET primary_conninfo = 'host=db1 user=pgfo passfile=/etc/pgfo/pgpass application_name=node2'";
    hosts.run(
        "node2",
        &format!("echo '10.0.0.1 db1' >> /etc/hosts; {} -c \"{alias}\"; {reload}", hosts.psql("node2")),
    );
    let binds = "conninfo ~ 'db1' AND conninfo ~ 'channel_binding=require' FROM pg_stat_wal_receiver";
    await_true(&hosts, "node2", "bound to the other name", binds);
    // A change that times out can reach the file without a reload.
    let unloaded = format!(
        "systemctl stop pgfo; cd {data}; cp postgresql.auto.conf /tmp/bound; {psql} -c \"{alias}\"; {reload}
        until {psql} -XAtc 'SELECT conninfo FROM pg_stat_wal_receiver' | grep channel_binding=prefer; do sleep 0.2; done
        cat /tmp/bound > postgresql.auto.conf; systemctl start pgfo",
        psql = hosts.psql("node2")
    );
    hosts.run("node2", &unloaded);
    await_true(&hosts, "node2", "bound without the reload", binds);
    hosts.run("node1", "pgfo config reset ssl_cert_file ssl_key_file");
    await_true(
        &hosts,
        "node1",
        "back at pgfo's certificate",
        &format!("current_setting('ssl_cert_file') = '{key}'"),
    );

    hosts.await_run("node1", "healthy", "pgfo status", HEALTHY_WITHIN);
    hosts.run("node1", "pgfo switchover");
    await_protected(&hosts, "node2", "node1");

    // The operator takes TLS away from the primary, whose daemon releases the others.
    let (psql, cut) = (hosts.psql("node2"), "SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
    hosts.run("node2", &format!("{psql} -c 'ALTER SYSTEM SET ssl = off' -c 'SELECT pg_reload_conf()'"));
    await_true(&hosts, "node2", "without TLS", "current_setting('ssl') = 'off'");
    hosts.run("node2", &format!("{psql} -c '{cut}'"));
    let plain = "count(*) = 2 FROM pg_stat_ssl JOIN pg_stat_replication USING (pid) WHERE NOT ssl";
    await_true(&hosts, "node2", "streaming without TLS", plain);
    hosts.await_run("node2", "reporting it", &reports("pgfo config reset ssl"), HEALTHY_WITHIN);

    // The runbook's advice declines the protection.
    let conninfo = "host=10.0.0.2 user=pgfo dbname=postgres passfile=/etc/pgfo/pgpass";
    hosts.run("node2", &format!("pgfo member set node2 conninfo='{conninfo} channel_binding=disable'"));
    hosts.await_run("node2", "healthy without TLS", "pgfo status", HEALTHY_WITHIN);
    hosts.run("node2", &format!("pgfo member set node2 conninfo='{conninfo}'"));
    hosts.run("node2", &format!("{psql} -c 'ALTER SYSTEM RESET ssl'"));
    await_protected(&hosts, "node2", "node1");

    // It makes no difference whether the operator or pgfo has switched TLS on.
    hosts.run("node1", &format!("cd {data}; {create}; echo 'ssl = on' >> postgresql.conf; {reload}"));
    await_true(&hosts, "node1", "using its certificate", "current_setting('ssl_cert_file') = 'server.crt'");
    let alike = "pgfo status && pgfo config sync --dry-run > plan && ! grep \"ssl: 'on'\" plan";
    hosts.await_run("node2", "healthy with two kinds of TLS", alike, HEALTHY_WITHIN);

    // One instance gives up SCRAM, while the other keeps it. The daemon cannot restore its rules in a file of root.
    hosts.run("node1", &format!("cd {data}; chmod 644 pg_hba.conf; chown root pg_hba.conf; sed -i s/scram-sha-256/password/ pg_hba.conf; {reload}"));
    let released = r#"tr -d ' \n' < /var/lib/pgfo/main.protected.json | grep -F '"without_scram":["node1"]'"#;
    for host in ["node2", "witness1"] {
        hosts.await_run(host, "releasing node1", released, HEALTHY_WITHIN);
    }
    let logs_in =
        format!("{} && ! grep -E 'cannot query|could not stream' status", reports("SCRAM passwords"));
    hosts.await_run("node2", "logging in to node1", &logs_in, HEALTHY_WITHIN);
}
