//! Tests for the import of Patroni files.

use super::*;
use crate::config::{Config, RejoinMode};

const FILE: &str = "scope: main
name: pg_1
restapi: {listen: '0.0.0.0:8008', connect_address: '10.0.0.1:8008'}
etcd3:
  hosts: 10.0.0.1:2379
bootstrap:
  dcs:
    ttl: 30
    maximum_lag_on_failover: 1048576
    synchronous_mode: false
    postgresql:
      use_pg_rewind: true
postgresql:
  listen: 0.0.0.0:5433
  connect_address: 10.0.0.1:5433
  data_dir: /var/lib/postgresql/15/main
  bin_dir: /usr/lib/postgresql/15/bin
  pre_promote: /opt/may +%F
  authentication:
    superuser:
      username: admin
      password: s3cret
      sslmode: require
    replication: {username: replicator, password: s3cret}
  parameters:
    max_connections: 100
tags:
  failover_priority: 2
  rack: b
";

fn import(text: &str, others: &[&str]) -> Result<Imported, Unfit> {
    let others: Vec<Another> = others.iter().map(|other| Another::parse(other).unwrap()).collect();
    Patroni::read(text)?.import(&others, Host::UNKNOWN)
}

#[test]
fn a_member_keeps_what_means_the_same() {
    let imported = import(FILE, &["pg_2=10.0.0.2", "pg_3=fd00::3", "pg_1=10.9.9.9"]).unwrap();
    let config = imported.parsed();
    let postgres = config.postgres.as_ref().unwrap();
    assert_eq!(
        postgres.conninfo.expose(),
        "host=127.0.0.1 port=5433 user=admin dbname=postgres sslmode=require"
    );
    assert_eq!((config.cluster.name.as_str(), config.node.name.as_str()), ("main", "pg_1"));
    let failover = &config.failover;
    assert_eq!((failover.priority, failover.lag_max), (200, Some(ByteCount(1 << 20))));
    assert_eq!(failover.validation_command.as_ref().unwrap().expose(), "/opt/may +%%F");
    assert_eq!(config.rejoin.mode, RejoinMode::Rewind);
    let members: Vec<String> = config
        .membership
        .members()
        .iter()
        .map(|m| format!("{} {} {}", m.name, m.address, m.conninfo.as_ref().unwrap().expose()))
        .collect();
    let rest = "port=5433 user=admin dbname=postgres sslmode=require";
    assert_eq!(
        members,
        [
            format!("pg_1 10.0.0.1:7654 host=10.0.0.1 {rest}"),
            format!("pg_2 10.0.0.2:7654 host=10.0.0.2 {rest}"),
            format!("pg_3 [fd00::3]:7654 host=fd00::3 {rest}"),
        ]
    );
}

#[test]
fn what_differs_is_reported_with_its_line() {
    let imported = import(FILE, &["pg_2=10.0.0.2"]).unwrap();
    for (key, says) in [
        ("restapi", "Some(3) no equivalent"),
        ("etcd3", "Some(4) not needed"),
        ("bootstrap.dcs", "Some(8) Patroni reads this section only when it bootstraps"),
        ("bootstrap.dcs.ttl", "Some(8) not copied"),
        ("postgresql.authentication.superuser.password", "Some(22) the password was not copied"),
        ("postgresql.authentication.replication", "Some(24) not copied"),
        ("postgresql.parameters", "Some(25) not copied"),
        ("tags.rack", "Some(29) no equivalent"),
    ] {
        assert!(imported.said(key).contains(says), "{key}: {}", imported.said(key));
    }
    assert_eq!(imported.said("bootstrap.dcs.synchronous_mode"), "", "the setting is off");
    assert!(!format!("{imported:?}").contains("s3cret"));
    let renamed = import(&FILE.replace("pg_1", "pg 1"), &[]).unwrap();
    assert!(
        renamed.config.contains("name = \"pg-1\"") && renamed.said("name").contains("was renamed to pg-1")
    );
}

#[test]
fn alone_it_shows_how_to_add_the_others() {
    let imported = import(FILE, &[]).unwrap();
    assert_eq!(imported.parsed().membership.members().len(), 1);
    let example = imported.config.split_once("\n# [[member]]\n").unwrap().1;
    let example: String =
        example.lines().map(|line| line.trim_start_matches("# ").to_owned() + "\n").collect();
    let with = format!("{}\n[[member]]\n{example}", imported.config).replace("HOST", "10.0.0.2");
    let (config, _) = Config::parse(Path::new("pgfo.toml"), &with.replace("\"NAME\"", "\"pg_2\"")).unwrap();
    assert_eq!(
        config.membership.members()[1].conninfo.as_ref().unwrap().expose().split(' ').next(),
        Some("host=10.0.0.2")
    );
}

#[test]
fn tags_and_switches_are_read_as_patroni_does() {
    let with = |from: &str, to: &str| import(&FILE.replace(from, to), &[]).unwrap().parsed();
    assert_eq!(with("failover_priority: 2", "nofailover: 'True'").failover.priority, 0);
    assert_eq!(with("failover_priority: 2", "nofailover: false").failover.priority, 100);
    assert_eq!(
        with("failover_priority: 2", "failover_priority: 99999999999").failover.priority,
        PRIORITY_MAX
    );
    let rebuild = with("  bin_dir:", "  remove_data_directory_on_diverged_timelines: on\n  bin_dir:");
    assert_eq!(rebuild.rejoin.mode, RejoinMode::Rebuild);
    let local = with("0.0.0.0:5433", "'10.0.0.7,127.0.0.1:5434'").postgres.unwrap().conninfo;
    assert!(local.expose().starts_with("host=10.0.0.7 port=5434 "), "{local}");
    let socket = with("  bin_dir:", "  use_unix_socket: yes\n  bin_dir:").postgres.unwrap().conninfo;
    assert!(socket.expose().starts_with("port=5433 "), "{socket}");
}

#[test]
fn a_file_that_says_too_little_is_refused_with_the_remedy() {
    for (from, to, line, why) in [
        ("scope: main\n", "", None, "scope is missing"),
        ("name: pg_1", "name:", Some(2), "name is missing"),
        ("name: pg_1", "name: \u{1f418}", Some(2), "contains none of the characters"),
        (
            "connect_address: 10.0.0.1:5433",
            "connect_address: 10.0.0.1:x",
            Some(15),
            "not a valid HOST or HOST:PORT",
        ),
        ("  data_dir: /var/lib/postgresql/15/main\n", "", None, "data_dir is missing"),
        ("sslmode: require", "sslmode: requird", None, "did you mean require?"),
        ("1048576", "1MB", Some(9), "not a number of bytes"),
        ("failover_priority: 2", "failover_priority: high", Some(28), "not a number"),
    ] {
        let unfit = import(&FILE.replace(from, to), &[]).unwrap_err();
        assert!(unfit.place.line == line && unfit.why.contains(why), "{from}: {unfit:?}");
    }
}

#[test]
fn members_are_named_as_people_type_them() {
    let parse = |text| Another::parse(text).map(|a| (a.name, a.host, a.port));
    let is = |name: &str, host: &str, port| Ok((name.to_owned(), host.to_owned(), port));
    assert_eq!(parse("b=10.0.0.2"), is("b", "10.0.0.2", None));
    assert_eq!(parse(" b = db2:5433"), is("b", "db2", Some(5433)));
    assert_eq!(parse("b=[::1]:5433"), is("b", "::1", Some(5433)));
    assert_eq!((parse("b=::1"), parse("b=[::1]")), (is("b", "::1", None), is("b", "::1", None)));
    for wrong in ["b", "b=", "b=db:x", "b=a b", "b=[::1]x"] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
