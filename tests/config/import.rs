//! `pgfo import`: what it prints for other tools' files is a configuration; what it can't know, it says.

use pgfo_config::Config;
use std::path::Path;
use std::process::{Command, Output};

/// Nobody listens there.
const REPMGR: &str = "node_id = 1\nnode_name = 'node1'\ninclude_if_exists 'more'\n\
    conninfo = 'host=127.0.0.1 port=1 user=repmgr dbname=repmgr password=s3cret sslmode=disable'\n\
    data_directory = '/var/lib/postgresql/15/main'\npg_bindir = '/usr/lib/postgresql/15/bin'\nfailover = 'automatic'\n";
const NODES: &str = "node_id,upstream_node_id,active,node_name,type,location,priority,conninfo,repluser,slot_name,config_file\n\
    1,,t,node1,primary,default,100,host=10.0.0.1 user=repmgr dbname=repmgr,repmgr,,/etc/repmgr.conf\n\
    2,1,t,node2,standby,default,100,host=10.0.0.2 user=repmgr dbname=repmgr,repmgr,,/etc/repmgr.conf\n\
    3,1,t,node3,witness,default,0,host=10.0.0.3 user=repmgr dbname=repmgr,repmgr,,/etc/repmgr.conf\n";
const PATRONI: &str = "scope: main\nname: node1\npostgresql:\n  connect_address: 10.0.0.1:5432\n\
    \x20 data_dir: /var/lib/postgresql/15/main\n  bin_dir: /usr/lib/postgresql/15/bin\n\
    \x20 authentication: {superuser: {username: postgres, password: s3cret}}\n";

/// A directory with these files.
fn files(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    dir
}

fn import(dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    command.arg("import").args(args).current_dir(dir).env("HOME", dir).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// The names of the members in what was written.
fn members(config: &str) -> Vec<String> {
    let (config, _) = Config::parse(Path::new("pgfo.toml"), config).unwrap();
    config.membership.members().iter().map(|member| member.name.clone()).collect()
}

#[test]
fn repmgr_conf_becomes_a_configuration_however_it_was_saved() {
    let windows: Vec<u8> = format!("\u{feff}{}", REPMGR.replace('\n', "\r\n"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let marked = ["\u{feff}".as_bytes(), REPMGR.as_bytes()].concat();
    let dir = files(&[
        ("repmgr.conf", REPMGR.as_bytes()),
        ("windows.conf", &windows),
        ("marked.conf", &marked),
        ("nodes.csv", NODES.as_bytes()),
        ("more", b"reconnect_attempts = 6\n"),
    ]);
    let first = import(dir.path(), &["repmgr.conf", "--nodes", "nodes.csv"]);
    let (config, reported) = (text(&first.stdout), text(&first.stderr));
    assert_eq!(first.status.code(), Some(0), "{reported}");
    assert_eq!(members(&config), ["node1", "node2", "node3"]);
    assert!(reported.contains("more:1: reconnect_attempts: not copied"), "{reported}");
    assert!(reported.contains("repmgr.conf:4: conninfo: the password was not copied"), "{reported}");
    assert!(reported.contains("the nodes were read from nodes.csv"), "{reported}");
    assert!(!(config.clone() + &reported).contains("s3cret"));
    for other in ["windows.conf", "marked.conf"] {
        let again = import(dir.path(), &[other, "--nodes", "nodes.csv"]);
        assert_eq!(text(&again.stdout), config, "{other}: {}", text(&again.stderr));
    }
}

#[test]
fn a_database_that_is_not_there_ends_it_with_the_remedy() {
    let dir = files(&[("repmgr.conf", REPMGR.as_bytes())]);
    let out = import(dir.path(), &["repmgr.conf"]);
    let reported = text(&out.stderr);
    assert_eq!((out.status.code(), text(&out.stdout).as_str()), (Some(7), ""), "{reported}");
    assert!(reported.contains("connection refused") && reported.contains("--nodes nodes.csv"), "{reported}");
    assert!(!reported.contains("s3cret"), "{reported}");
}

#[test]
fn patronis_file_becomes_a_configuration_with_the_members_that_are_named() {
    let dir = files(&[("patroni.yml", PATRONI.as_bytes())]);
    let alone = import(dir.path(), &["patroni.yml"]);
    assert_eq!(members(&text(&alone.stdout)), ["node1"]);
    let out = import(
        dir.path(),
        &["patroni.yml", "--member", "node2=10.0.0.2", "--member=node3=db3:5433", "--json"],
    );
    let said: serde_json::Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(members(said["config"].as_str().unwrap()), ["node1", "node2", "node3"]);
    let notes = said["notes"].as_array().unwrap();
    let password =
        notes.iter().find(|note| note["key"] == "postgresql.authentication.superuser.password").unwrap();
    assert!(password["line"] == 7 && password["what"].as_str().unwrap().contains("~/.pgpass"), "{password}");
    assert!(!text(&out.stdout).contains("s3cret") && out.stderr.is_empty());
}

#[test]
fn a_file_that_is_there_is_never_written_over() {
    let dir = files(&[("patroni.yml", PATRONI.as_bytes())]);
    let args = ["patroni.yml", "--out", "pgfo.toml"];
    let first = import(dir.path(), &args);
    assert_eq!((first.status.code(), first.stdout.len()), (Some(0), 0), "{}", text(&first.stderr));
    let written = std::fs::read_to_string(dir.path().join("pgfo.toml")).unwrap();
    assert_eq!(members(&written), ["node1"]);
    std::fs::write(dir.path().join("pgfo.toml"), "mine").unwrap();
    let second = import(dir.path(), &args);
    assert_eq!(second.status.code(), Some(2));
    assert!(text(&second.stderr).contains("pgfo.toml already exists"), "{}", text(&second.stderr));
    assert_eq!(std::fs::read_to_string(dir.path().join("pgfo.toml")).unwrap(), "mine");
}

#[test]
fn what_is_no_file_of_theirs_is_refused_with_its_line() {
    let large = vec![b'#'; 2 << 20];
    let dir = files(&[
        ("repmgr.conf", REPMGR.as_bytes()),
        ("patroni.yml", PATRONI.as_bytes()),
        ("pgfo.toml", b"[cluster]\n"),
        ("broken.yml", b"scope: [main\nname: x\n"),
        ("nodes.csv", b"1,0,0\n2,0,1\n"),
        ("latin", b"node_name = 'n\xf6del'\n"),
        ("large", &large),
        ("empty.yml", b"\n"),
    ]);
    for (args, says) in [
        (["none", "--json"].as_slice(), "none: could not read the file"),
        (&["pgfo.toml"], "is already a pgfo configuration"),
        (&["broken.yml"], "broken.yml:"),
        (&["empty.yml"], "empty.yml contains no settings"),
        (&["latin"], "latin: line 1, column 15"),
        (&["large"], "larger than 1 MB"),
        (
            &["repmgr.conf", "--nodes", "nodes.csv"],
            "nodes.csv:1: the output of `repmgr cluster show --csv` contains neither",
        ),
        (&["repmgr.conf", "--member", "a=b"], "repmgr's nodes come from its database"),
        (&["patroni.yml", "--nodes", "nodes.csv"], "specify Patroni's members with --member"),
        (&["patroni.yml", "--member", "a"], "NAME=HOST"),
    ] {
        let out = import(dir.path(), args);
        let reported = text(&out.stderr);
        assert!(
            out.status.code() == Some(2) && out.stdout.is_empty() && reported.contains(says),
            "{args:?}: {reported}"
        );
    }
}

#[test]
fn patronis_directory_environment_and_dynamic_configuration_have_patronis_precedence() {
    let dir = files(&[
        (
            "10-base.yml",
            format!("{PATRONI}tags: {{nofailover: true}}\nbootstrap: {{dcs: {{pause: true}}}}\n").as_bytes(),
        ),
        ("20-host.yaml", b"scope: other\nname: second\ntags:\n"),
        ("patroni.dynamic.json", br#"{"maximum_lag_on_failover": 4096, "synchronous_mode": true}"#),
    ]);
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    command
        .arg("import")
        .arg(dir.path())
        .env("PATRONI_NAME", "third")
        .env("PATRONI_POSTGRESQL_DATA_DIR", dir.path());
    let out = command.output().unwrap();
    let reported = text(&out.stderr);
    assert!(out.status.success(), "{reported}");
    let (config, _) = Config::parse(Path::new("pgfo.toml"), &text(&out.stdout)).unwrap();
    assert_eq!((config.cluster.name.as_str(), config.node.name.as_str()), ("other", "third"));
    assert_eq!((config.failover.priority, config.failover.lag_max.map(|lag| lag.0)), (100, Some(4096)));
    let mut warnings = reported.lines().take_while(|line| line.starts_with("warning: "));
    assert!(
        warnings.any(|line| line.contains("dynamic.json:1: bootstrap.dcs.synchronous_mode")),
        "{reported}"
    );
    assert!(!reported.contains("pause"), "{reported}");
}
