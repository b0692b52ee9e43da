//! `pgfo supervise` as the first process of a container.

use crate::containers::Containers;
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

pub(crate) const ALL: [&str; 3] = ["node1", "node2", "witness"];
const SUPERVISE: [&str; 2] = ["pgfo", "supervise"];
const VERSION_FILE: &str = "node1/15/docker/PG_VERSION";

pub(crate) fn start_all(containers: &mut Containers, addresses: [u8; 3]) {
    ALL.into_iter().zip(addresses).for_each(|(name, address)| containers.start(name, address));
}

fn await_primary(containers: &Containers, container: &str) {
    containers.until("a primary", || {
        let status = containers.json(container, "status");
        (status["members"][0]["role"] == "primary").then_some(()).ok_or_else(|| status.to_string())
    });
}

fn show(containers: &Containers, container: &str, setting: &str) -> String {
    let psql = "psql -At -h /dev/shm/pgfo-main-node1 -p 5432 -U pgfo_local postgres";
    let shown = containers.exec(container, &format!("{psql} -c 'SHOW {setting}'"));
    assert!(shown.status.success(), "{shown:?}");
    String::from_utf8_lossy(&shown.stdout).trim().to_owned()
}

#[test]
fn members_are_stopped_killed_and_moved_without_a_lost_commit() {
    let mut containers = Containers::new("node1,node2", "witness");
    start_all(&mut containers, [1, 2, 3]);
    let (primary, term) = containers.await_ready(&ALL);
    assert_eq!(primary, "node1");
    let client = containers.client();
    client.check(&containers);
    let psql = "psql -Atw -h /dev/shm/pgfo-main-node1 -U pgfo_local postgres";
    let encrypted = "SELECT count(*) FROM pg_stat_ssl JOIN pg_stat_replication USING (pid) WHERE ssl";
    assert_eq!(containers.exec("node1", &format!("{psql} -c '{encrypted}'")).stdout, b"2\n");
    let loopback = containers.exec("node1", "psql -w -h 127.0.0.1 -U app postgres -c ''");
    assert!(String::from_utf8_lossy(&loopback.stderr).contains("no password supplied"), "{loopback:?}");

    containers.stop("node1");
    assert!(
        containers.log("node1").contains(&format!("node2 is the primary of term {}", term + 1)),
        "{}",
        containers.log("node1")
    );
    client.check(&containers);
    assert!(containers.redundancy(2).is_err());

    // The name server still has the previous address, so the members refuse the new container, and it is not ready.
    containers.launch("node1", "node1", 11, &SUPERVISE);
    containers.await_log("node1", "started streaming WAL");
    assert!(containers.redundancy(11).is_err());
    containers.publish("node1", 11);
    assert_eq!(containers.await_ready(&ALL), ("node2".to_owned(), term + 1));

    // A mistyped secret retires no key.
    containers.stop("witness");
    let secret = containers.variables.insert("PGFO_SECRET_FILE", "/mnt/scripts/1.sql".to_owned()).unwrap();
    containers.start("witness", 3);
    containers.await_log("witness", "PGFO_SECRET differs from that of the last start");
    containers.stop("witness");
    containers.variables.insert("PGFO_SECRET_FILE", secret.clone());
    containers.start("witness", 3);
    containers.await_ready(&ALL);

    // Another process has the ID of the killed postmaster.
    containers.kill("node2");
    client.check(&containers);
    let pid_file = containers.path("node2/15/docker/postmaster.pid");
    let text = fs::read_to_string(&pid_file).unwrap();
    fs::write(&pid_file, format!("1\n{}", text.split_once('\n').unwrap().1)).unwrap();
    // Kubernetes gives the group access to every file of a volume.
    let opened =
        std::process::Command::new("chmod").args(["-R", "g+rwX"]).arg(containers.path("node2")).status();
    assert!(opened.unwrap().success());
    containers.start("node2", 12);
    assert_eq!(containers.await_ready(&ALL).0, "node1");

    // All members stop together, and each gets the address of another one and a new secret.
    ALL.iter().rev().for_each(|name| containers.signal(name, Signal::INT));
    ALL.iter().for_each(|name| assert_eq!(containers.wait(name), Some(0), "{}", containers.log(name)));
    assert!(!containers.log("node2").contains("received promote request"), "{}", containers.log("node2"));
    containers.variables.insert("PGFO_SECRET_FILE", "/mnt/scripts/1.sql".to_owned());
    start_all(&mut containers, [12, 3, 11]);
    containers.await_ready(&ALL);
    containers.stop("witness");
    containers.variables.insert("PGFO_SECRET_FILE", secret);
    containers.start("witness", 11);
    assert!(containers.wait("witness") == Some(2) && containers.log("witness").contains("was replaced"));
    containers.variables.insert("PGFO_SECRET_FILE", "/mnt/scripts/1.sql".to_owned());
    containers.start("witness", 11);
    containers.await_ready(&ALL);
    client.check(&containers);

    // A member that is no longer listed is removed.
    containers.variables.insert("PGFO_WITNESSES", String::new());
    containers.launch("prune", "prune", 5, &["pgfo", "supervise", "--prune"]);
    assert_eq!(containers.wait("prune"), Some(0), "{}", containers.log("prune"));
    assert!(containers.log("prune").contains("removed witness"), "{}", containers.log("prune"));
    client.check(&containers);
    assert!(
        !ALL.iter()
            .any(|name| ["battery", "it's a password"].iter().any(|it| containers.log(name).contains(it)))
    );
}

#[test]
fn an_empty_volume_never_leads_to_a_second_cluster() {
    let mut containers = Containers::new("node1,node2", "witness");
    containers.start("node1", 1);
    containers.start("node2", 2);
    containers.await_log("node1", "waiting for the other members: witness: no answer");
    let secret = containers.variables.insert("PGFO_SECRET_FILE", "/mnt/scripts/1.sql".to_owned()).unwrap();
    containers.start("witness", 3);
    containers.await_log("node1", "has another name, secret or PGFO_CLUSTER");
    containers.stop("witness");
    containers.variables.extend([("PGFO_SECRET_FILE", secret), ("PGFO_MEMBERS", "node2,node1".to_owned())]);
    containers.start("witness", 3);
    containers.await_log("node1", "its PGFO_MEMBERS begins with node2");
    containers.stop("witness");
    assert!(!containers.path(VERSION_FILE).exists());

    // The scripts run again after a failure. The first one would fail if its table were left.
    fs::write(containers.path("scripts/2.sh"), "docker_process_sql <<< 'SELECT 1 / 0'").unwrap();
    containers.variables.insert("PGFO_MEMBERS", "node1,node2".to_owned());
    containers.start("witness", 3);
    assert_eq!(containers.wait("node1"), Some(70), "{}", containers.log("node1"));
    fs::remove_file(containers.path("scripts/2.sh")).unwrap();
    containers.start("node1", 1);
    containers.await_ready(&ALL);
    let client = containers.client();
    client.check(&containers);

    // The first member loses its volume while the only other data member is down.
    containers.stop("node2");
    client.check(&containers);
    containers.kill("node1");
    fs::remove_dir_all(containers.path("node1")).unwrap();
    containers.start("node1", 1);
    containers.await_log("node1", "witness: it is a witness of the cluster");
    assert!(!containers.path(VERSION_FILE).exists());
    containers.start("node2", 2);
    assert_eq!(containers.await_ready(&ALL).0, "node2");
    client.check(&containers);
}

#[test]
fn a_volume_has_one_postmaster_and_one_member() {
    let mut containers = Containers::new("node1", "");
    // A process manager starts the supervisor again after it was killed.
    let manager =
        "for _ in 1 2; do pgfo supervise -c work_mem=7MB -N 120 & echo $! > /dev/shm/pid; wait; done";
    containers.publish("node1", 1);
    containers.launch("node1", "node1", 1, &["bash", "-c", manager]);
    let client = containers.client();
    client.check(&containers);
    await_primary(&containers, "node1");
    assert_eq!(show(&containers, "node1", "work_mem"), "7MB");

    assert!(containers.exec("node1", "pkill -KILL -f '^/mnt/pgfo daemon'").status.success());
    containers.await_log("node1", "starting it again");
    client.check(&containers);
    assert!(containers.exec("node1", "kill -KILL $(cat /dev/shm/pid)").status.success());
    containers.await_log("node1", "processes of an earlier supervisor");
    await_primary(&containers, "node1");
    client.check(&containers);

    containers.variables.insert("PGFO_NAME", "node1".to_owned());
    containers.launch("second", "node1", 2, &["pgfo", "supervise", "--work-mem=7MB"]);
    containers.await_log("second", "another supervisor uses /var/lib/postgresql");
    client.check(&containers);
    assert!(!containers.exec("second", "pgrep -x postgres").status.success());
    containers.publish("node1", 2);
    containers.kill("node1");
    await_primary(&containers, "second");
    client.check(&containers);
    // The data starts as a standby, and therefore keeps the higher limit.
    assert_eq!(show(&containers, "second", "max_connections"), "120");
    containers.stop("second");

    // A member keeps what it had, and reports an edit that it cannot use.
    let before = containers.variables.clone();
    containers
        .variables
        .extend([("PGPORT", "5433".to_owned()), ("PGDATA", "/var/lib/postgresql/data".to_owned())]);
    containers.publish("node1", 1);
    containers.launch("node1", "node1", 1, &["pgfo", "supervise", "-c", "work_mem=plenty"]);
    client.check(&containers);
    assert_eq!(show(&containers, "node1", "work_mem"), "7MB");
    containers.until("the faults", || {
        let faults = containers.json("node1", "status")["faults"].to_string();
        ["keeps its port 5432", "work_mem"].iter().all(|it| faults.contains(it)).then_some(()).ok_or(faults)
    });
    containers.stop("node1");
    containers.variables = before;

    let mut refused = |name, value: &str, words: &str| {
        let before = containers.variables.clone();
        containers.variables.insert(name, value.to_owned());
        containers.start("node1", 1);
        assert!(
            containers.wait("node1") > Some(0) && containers.log("node1").contains(words),
            "{}",
            containers.log("node1")
        );
        containers.variables = before;
    };
    refused("PGFO_CLUSTER", "other", "the volume belongs to the data member node1 of the cluster main");
    refused("PGFO_RUN_DIRECTORY", "/dev/shm/other", "restore the earlier settings");
    refused("PGFO_NAME", "node9", "is neither in PGFO_MEMBERS nor in PGFO_WITNESSES");
    refused("PGFO_SECRET_FILE", "/dev/null", "at least 16 characters");

    // Existing data becomes that of the first member.
    fs::remove_dir_all(containers.path("node1/pgfo")).unwrap();
    // It has taken the place of an initialization that failed.
    fs::create_dir(containers.path("node1/pgfo")).unwrap();
    fs::write(containers.path("node1/pgfo/initializing"), "7000000000000000000").unwrap();
    let owner = fs::metadata(containers.path(VERSION_FILE)).unwrap().uid();
    std::os::unix::fs::chown(containers.path("node1/pgfo"), Some(owner), None).unwrap();
    pgfo_system::os::if_there(fs::remove_file(containers.path("node1/15/docker/standby.signal"))).unwrap();
    containers.start("node1", 1);
    client.check(&containers);
}

#[test]
fn a_base_backup_becomes_a_new_cluster() {
    let mut containers = Containers::new("node1", "");
    fs::create_dir(containers.path("backup")).unwrap();
    fs::set_permissions(containers.path("backup"), fs::Permissions::from_mode(0o777)).unwrap();
    let sql = |containers: &Containers, sql: &str| {
        containers.until(sql, || {
            let said = containers.exec("node1", &format!("psql -At -h node1 -U app postgres -c \"{sql}\""));
            if said.status.success() { Ok(said.stdout) } else { Err(format!("{said:?}")) }
        })
    };
    containers.variables.insert("POSTGRES_HOST_AUTH_METHOD", "trust".to_owned());
    containers.start("node1", 1);
    sql(&containers, "CREATE TABLE IF NOT EXISTS restored AS SELECT 42");
    let backup = containers.exec("node1", "pg_basebackup -h node1 -U pgfo -c fast -N -D /mnt/backup/first");
    assert!(backup.status.success(), "{backup:?}");
    containers.kill("node1");
    fs::remove_dir_all(containers.path("node1")).unwrap();

    containers.variables.insert("PGFO_RESTORE_FROM", "/mnt/backup/first".to_owned());
    containers.variables.insert("PGFO_RESTORE_COMMAND", "false".to_owned());
    containers.start("node1", 1);
    assert!(containers.wait("node1") == Some(5) && containers.log("node1").contains("the WAL archive lacks"));
    assert!(!containers.path(VERSION_FILE).exists());
    containers.variables.insert("PGFO_RESTORE_TO", "backup".to_owned());
    containers.start("node1", 1);
    await_primary(&containers, "node1");
    assert_eq!(sql(&containers, "TABLE restored"), b"42\n");
    // Later releases compare this file with their options.
    let origin = fs::read(containers.path("node1/pgfo/origin.json")).unwrap();
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&origin).unwrap(),
        serde_json::json!({ "from": "/mnt/backup/first", "to": "backup", "timeline": null })
    );

    // The operator unpacks a backup with a tablespace.
    let space = "/var/lib/postgresql/space";
    assert!(containers.exec("node1", &format!("mkdir {space}")).status.success());
    sql(&containers, &format!("CREATE TABLESPACE space LOCATION '{space}'"));
    sql(&containers, "ALTER TABLE restored SET TABLESPACE space");
    let backup =
        containers.exec("node1", "pg_basebackup -h node1 -U pgfo -c fast -N -F t -D /mnt/backup/second");
    assert!(backup.status.success(), "{backup:?}");
    containers.kill("node1");
    fs::remove_dir_all(containers.path("node1")).unwrap();
    containers.variables.retain(|name, _| !name.starts_with("PGFO_RESTORE"));
    containers.variables.insert("PGFO_RESTORE_FROM", "/mnt/backup/second".to_owned());
    containers.start("node1", 1);
    assert_eq!(containers.wait("node1"), Some(5), "{}", containers.log("node1"));
    assert!(containers.log("node1").contains("has tablespaces"), "{}", containers.log("node1"));
    containers.variables.remove("PGFO_RESTORE_FROM");
    let data = VERSION_FILE.replace("node1", "/var/lib/postgresql").replace("/PG_VERSION", "");
    let unpack = format!(
        "cd /mnt/backup/second; mkdir -p {data} {space}; tar -xf base.tar -C {data}; tar -xf pg_wal.tar -C {data}/pg_wal
         tar -xf [0-9]*.tar -C {space}; exec pgfo supervise"
    );
    containers.launch("node1", "node1", 1, &["sh", "-ec", &unpack]);
    await_primary(&containers, "node1");
    assert_eq!(sql(&containers, "TABLE restored"), b"42\n");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn members_are_added_removed_and_added_again() {
    let mut containers = Containers::new("node1,node2", "witness");
    start_all(&mut containers, [1, 2, 3]);
    containers.await_ready(&ALL);
    let (client, four) = (containers.client(), ["node1", "node2", "node3", "witness"]);
    // The new member has other ports, and no password for the superuser.
    let before = containers.variables.clone();
    containers
        .variables
        .extend([("PGFO_MEMBERS", "node1 node2 node3=node3:7000".to_owned()), ("PGPORT", "5433".to_owned())]);
    containers.variables.remove("POSTGRES_PASSWORD");
    containers.start("node3", 4);
    containers.await_ready(&four);
    let switched = containers.exec("node3", "pgfo switchover --to node3 -c $CONFIG");
    assert!(switched.status.success(), "{switched:?}");
    containers.await_ready(&four);

    // The restricted role cannot read the settings of another member.
    let restart = "pgfo config set max_connections=200 -c $CONFIG; pgfo restart --all -c $CONFIG";
    let restarted = containers.exec("node1", restart);
    assert!(restarted.status.success(), "{restarted:?}");
    containers.await_ready(&four);

    let of_node3 = std::mem::replace(&mut containers.variables, before);
    containers.launch("prune", "prune", 5, &["pgfo", "supervise", "--prune"]);
    assert_eq!(containers.wait("prune"), Some(0), "{}", containers.log("prune"));
    containers.stop("node3");
    containers.await_ready(&ALL);
    client.check(&containers);

    containers.variables = of_node3;
    containers.start("node3", 4);
    containers.await_ready(&four);
    client.check(&containers);
}

#[test]
fn the_variables_set_the_locations_and_who_confirms() {
    let mut containers = Containers::new("node1,node2", "witness");
    containers.variables.insert("PGFO_CONFIRM", "other-location".to_owned());
    for (name, address, zone) in [("node1", 1, "eastus-1"), ("node2", 2, "0"), ("witness", 3, "c")] {
        containers.variables.insert("PGFO_LOCATION", zone.to_owned());
        containers.start(name, address);
    }
    containers.await_ready(&ALL);
    let status = containers.json("node1", "status");
    assert_eq!([0, 1, 2].map(|at| status["sites"][at]["name"].clone()), ["0", "c", "eastus-1"]);
    assert_eq!(status["replication"]["confirm"], "other-location");
}

#[test]
fn an_import_needs_wal_that_ends_with_the_checkpoint_of_the_control_file() {
    let mut containers = Containers::new("node1", "");
    containers.publish("node1", 1);
    fs::create_dir(containers.path("old")).unwrap();
    fs::set_permissions(containers.path("old"), fs::Permissions::from_mode(0o777)).unwrap();
    let create = "initdb -N data; cp data/global/pg_control early; echo 'CREATE TABLE t ()' | postgres --single -F -D data postgres";
    for (address, change, code, words) in [
        (1, &*format!("{create}; mv data/pg_wal/0* ."), 5, "mount that too"),
        (
            2,
            "mv 0* data/pg_wal; cp data/global/pg_control late; cp early data/global/pg_control",
            5,
            "newer than its control file",
        ),
        (3, "cp late data/global/pg_control", 0, "start the members now"),
    ] {
        let script = format!("cd /mnt/old; {change}; exec pgfo supervise --import /mnt/old");
        containers.launch("node1", "node1", address, &["sh", "-ec", &script]);
        let (exit, log) = (containers.wait("node1"), containers.log("node1"));
        assert!(exit == Some(code) && log.contains(words), "{exit:?}: {log}");
        assert_eq!(containers.path(VERSION_FILE).exists(), code == 0);
    }
}

#[test]
fn a_volume_of_an_earlier_release_stays_asynchronous_if_the_variable_says_so() {
    let mut containers = Containers::new("node1", "");
    containers.variables.insert("PGFO_REPLICATION", "asynchronous".to_owned());
    let (file, section) =
        (containers.path("node1/pgfo/pgfo.toml"), "[replication]\nmode = \"asynchronous\"\n");
    for _ in 0..2 {
        containers.start("node1", 1);
        containers.await_log("node1", "is the primary");
        containers.stop("node1");
        // Release 0.6.0 did not write the section.
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains(section), "{text}");
        fs::write(&file, text.replace(section, "")).unwrap();
    }
}
