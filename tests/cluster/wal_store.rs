//! Two databases and a witness that keeps WAL lose no commit when the standby fails first and the primary later (Q9).

use crate::small_disk::SmallDisk;
use crate::support;

use pgfo_lab::testbed::{Auth, Cluster, Node, Signal, StopMode};
use serde_json::json;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use support::{await_primary_above, await_said, finish, within, writing};

const SYNCHRONOUS: &str = "SELECT string_agg(application_name, ' ' ORDER BY application_name) \
    FROM pg_stat_replication WHERE sync_state = 'quorum'";

/// Waits until exactly these members confirm the primary's commits, and the setting names no other.
pub(crate) fn await_synchronous(cluster: &Cluster, primary: &Node, names: &str) {
    let seen = || {
        let setting = primary.query_one("SHOW synchronous_standby_names").map_err(|e| e.to_string())?;
        let found = primary.query_one(SYNCHRONOUS).map_err(|e| e.to_string())?;
        let named = setting.matches("node").count() + setting.matches("witness").count();
        if found == names && named == names.split_whitespace().count() {
            Ok(())
        } else {
            Err(format!("{setting}: {found}"))
        }
    };
    cluster.wait_until(&format!("the synchronous standbys to be {names:?}"), within(15), seen).unwrap();
}

/// Waits until these members have recorded that the witness alone confirms commits. The primary's setting changes before that.
fn await_recorded(cluster: &Cluster, nodes: [&Node; 2]) {
    let recorded = |node: &&Node| match node.status().map_err(|e| e.to_string())?.raw["replication"].take() {
        seen if seen["settled"] == true && seen["synchronous_standbys"] == json!(["witness1"]) => Ok(()),
        seen => Err(format!("{}: {seen}", node.name())),
    };
    let seen = || nodes.iter().try_for_each(recorded);
    cluster.wait_until("the synchronous state to name the witness", within(15), seen).unwrap();
}

pub(crate) fn await_status(cluster: &Cluster, node: &Node, words: &str, is_there: bool) {
    let seen = || match node.status().map_err(|e| e.to_string())?.raw.to_string() {
        status if status.contains(words) == is_there => Ok(()),
        status => Err(status),
    };
    cluster.wait_until(&format!("{words:?} in the status to be {is_there}"), within(15), seen).unwrap();
}

fn segments(witness: &Node) -> usize {
    let entries = std::fs::read_dir(witness.dir().join("log/wal")).unwrap();
    entries.filter(|entry| entry.as_ref().unwrap().file_name().len() == 24).count()
}

/// Commits a row at the start of a new segment.
fn fill_segment(primary: &Node) {
    primary.query("SELECT pg_switch_wal()").unwrap();
    primary.query("INSERT INTO marks DEFAULT VALUES").unwrap();
}

/// Makes a server offer TLS, so that the next connection uses it, and SCRAM with channel binding.
pub(crate) fn enable_tls(node: &Node) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let data = node.data_directory().unwrap();
    let owner = std::fs::metadata(data).unwrap();
    for (name, text) in [("server.crt", made.cert.pem()), ("server.key", made.signing_key.serialize_pem())] {
        let owner = Some((owner.uid(), owner.gid()));
        pgfo_system::os::write_whole_for(owner, &data.join(name), text.as_bytes(), 0o600).unwrap();
    }
    node.query("ALTER SYSTEM SET ssl = on").unwrap();
    node.query("SELECT pg_reload_conf()").unwrap();
}

#[test]
fn the_witness_keeps_the_commits_that_the_standby_missed() {
    let builder =
        support::quick_cluster().data(2).witness(1).auth(Auth::Scram).wal_store("size_max = \"64MB\"");
    let cluster =
        builder.toml("[replication]\nmode = \"quorum\"\n[rejoin]\nmode = \"rewind\"").build().unwrap();
    let (first, second, witness) = (cluster.node("node1"), cluster.node("node2"), cluster.node("witness1"));
    await_synchronous(&cluster, first, "node2 witness1");
    first.query("CREATE TABLE marks ()").unwrap();
    let client = writing(&cluster);

    // The standby fails. The witness confirms the commits, also after its own crash and on the primary's next timeline.
    second.kill_node().unwrap();
    await_synchronous(&cluster, first, "witness1");
    enable_tls(first);
    fill_segment(first);
    // Without the pause, the primary would be fenced if its only other voter took longer than a lease to restart.
    let run = |command| {
        let (code, text) =
            support::pgfo(first, &[command, "--config", first.config_file().to_str().unwrap()]);
        assert_eq!(code, 0, "{text}");
    };
    run("pause");
    witness.kill_daemon().unwrap();
    let mark = witness.log_mark();
    witness.start_daemon().unwrap();
    await_said(&cluster, witness, mark, "the WAL store receives WAL");
    support::wait_member(&cluster, (first, "witness1"), "connected", within(20), |m| !m["able"].is_null());
    run("resume");
    await_synchronous(&cluster, first, "witness1");
    let uses_tls = || match first
        .query_one("SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_replication USING (pid)")
    {
        Ok(all) if all == "t" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("the WAL store to connect with TLS", within(15), uses_tls).unwrap();
    let term = first.status().unwrap().term.0;
    first.kill_postmaster().unwrap();
    let term = await_primary_above(&cluster, term, false, within(20)).term.0;
    await_synchronous(&cluster, first, "witness1");
    fill_segment(first);
    client.wait_acks(50, within(20)).unwrap();

    // The primary fails. The standby returns, and fetches two timelines from the witness.
    await_recorded(&cluster, [witness, first]);
    first.kill_node().unwrap();
    second.start_postgres().unwrap();
    second.start_daemon().unwrap();
    let status = await_primary_above(&cluster, term, false, within(20));
    assert_eq!(status.primary.as_deref(), Some("node2"));
    client.wait_acks(50, within(20)).unwrap();
    assert_eq!(client.lost(second).unwrap(), []);
    assert_eq!(second.query_one("SELECT count(*) FROM marks").unwrap(), "2");
    await_synchronous(&cluster, second, "witness1");
    assert!(client.stop().acked() >= 150);

    // At its limit, the store stops counting as a copy.
    let full = "has reached wal_store.size_max";
    (0..4).for_each(|_| fill_segment(second));
    await_status(&cluster, second, full, true);
    await_synchronous(&cluster, second, "");
    assert!(segments(witness) <= 4);

    // It recovers when the former primary has caught up, also if it has missed a timeline, and keeps only the current segment.
    second.kill_postmaster().unwrap();
    await_primary_above(&cluster, status.term.0, false, within(20));
    support::boot(first);
    await_synchronous(&cluster, second, "node1 witness1");
    await_status(&cluster, second, full, false);
    let pruned = || if segments(witness) == 1 { Ok(()) } else { Err(segments(witness).to_string()) };
    cluster.wait_until("the store to remove its old segments", within(5), pruned).unwrap();
    assert!(!witness.dir().join("log/wal/set-aside").exists());

    // The witness gets a new disk while the standby's PostgreSQL is down. The standby may lack WAL from before the store's new beginning, so the
    // store confirms nothing, also after a restart.
    let postgres = |verb| {
        let (code, text) =
            support::pgfo(first, &["postgres", verb, "--config", first.config_file().to_str().unwrap()]);
        assert_eq!(code, 0, "{text}");
    };
    postgres("stop");
    first.kill_daemon().unwrap();
    support::wait_member(&cluster, (second, "node1"), "unreachable", within(20), |m| m["able"].is_null());
    first.start_daemon().unwrap();
    support::wait_member(&cluster, (second, "node1"), "able to vote", within(20), |m| m["able"] == true);
    witness.kill_daemon().unwrap();
    let directory = witness.dir().join("log/wal");
    let disk = SmallDisk::mount(cluster.sandbox(), &directory, "80m");
    await_synchronous(&cluster, second, "");
    fill_segment(second);
    for restarts in [true, false] {
        witness.start_daemon().unwrap();
        await_status(&cluster, witness, "the WAL store confirms no commit", true);
        let confirmed = "SELECT count(flush_lsn) FROM pg_stat_replication";
        assert_eq!(second.query_one(confirmed).unwrap(), "0");
        if restarts {
            witness.kill_daemon().unwrap();
        }
    }
    postgres("start");
    await_synchronous(&cluster, second, "node1 witness1");

    // On a full disk, the store stops counting as a copy until there is space again.
    let filler = disk.fill();
    await_status(&cluster, second, "the WAL store does not count as a copy", true);
    await_synchronous(&cluster, second, "node1");
    std::fs::remove_file(filler).unwrap();
    await_synchronous(&cluster, second, "node1 witness1");
    support::assert_same_contents(&cluster);

    // A clean shutdown does not wait for the store.
    second.stop_postgres(StopMode::Fast).unwrap();
    finish(&cluster);
}

#[test]
fn limits_that_are_too_low_for_the_load_are_hints() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("size_max = \"128MB\"");
    let builder = builder.setting("wal_keep_size = 64MB");
    let cluster = builder.toml("[replication]\nmode = \"quorum\"").build().unwrap();
    let first = cluster.node("node1");
    await_synchronous(&cluster, first, "node2 witness1");
    let [store, kept, slots] = [
        "wal_store.size_max (128MB) would cover",
        "wal_keep_size (64MB) would cover",
        "max_replication_slots is 10",
    ];
    let await_hints = |shown: [&str; 2], absent: &str, load: &str| {
        let mut loads = std::iter::repeat_n(load, 40);
        let seen = || match crate::histories::on(first, &["status"]) {
            (0, said) if shown.iter().all(|it| said.contains(it)) && !said.contains(absent) => Ok(()),
            (_, said) => Err(format!("{said}{:?}", loads.next().map(|load| first.query(load).err()))),
        };
        cluster.wait_until(&format!("a healthy status with {shown:?}"), within(30), seen).unwrap();
    };
    await_hints([store, kept], slots, "SELECT pg_logical_emit_message(true, 'load', repeat('x', 4000000))");

    // Slots without a limit keep all WAL.
    first
        .query("SELECT pg_create_physical_replication_slot('slot' || n) FROM generate_series(1, 9) n")
        .unwrap();
    await_hints([store, slots], kept, "SELECT 1");
    finish(&cluster);
}

#[test]
fn the_witness_sets_aside_the_commits_that_an_election_has_lost() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("");
    let cluster = builder.toml("[replication]\nmode = \"quorum\"").build().unwrap();
    let (first, second, witness) = (cluster.node("node1"), cluster.node("node2"), cluster.node("witness1"));
    await_synchronous(&cluster, first, "node2 witness1");
    second.kill_node().unwrap();
    await_synchronous(&cluster, first, "witness1");
    await_recorded(&cluster, [witness, first]);
    first.query("SELECT pg_logical_emit_message(true, 'early', ''), pg_switch_wal()").unwrap();
    first.query("SELECT pg_logical_emit_message(true, 'late', '')").unwrap();
    first.kill_node().unwrap();

    // The operator accepts the loss while the store's disk is not mounted.
    let (store, away) = (witness.dir().join("log/wal"), witness.dir().join("away"));
    witness.kill_daemon().unwrap();
    std::fs::rename(&store, &away).unwrap();
    witness.start_daemon().unwrap();
    support::boot(second);
    let config = second.config_file();
    let adopt = ["adopt", "node2", "--accept-data-loss", "--config", config.to_str().unwrap()];
    let adopted = || match support::pgfo(second, &adopt) {
        (0, _) => Ok(()),
        (_, said) => Err(said),
    };
    cluster.wait_until("node2 to be adopted", within(40), adopted).unwrap();
    witness.kill_daemon().unwrap();
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::rename(&away, &store).unwrap();

    // The store carries on, and reports the WAL until the operator has removed it, also after a restart.
    for restarts in [true, false] {
        let mark = witness.log_mark();
        witness.start_daemon().unwrap();
        await_said(&cluster, witness, mark, "the WAL store receives WAL");
        if restarts {
            witness.kill_daemon().unwrap();
        }
    }
    let kept: Vec<_> =
        std::fs::read_dir(store.join("set-aside")).unwrap().map(|it| it.unwrap().path()).collect();
    let [kept] = kept.as_slice() else { panic!("{kept:?}") };
    let place = kept.to_str().unwrap();
    await_status(&cluster, second, place, true);
    await_synchronous(&cluster, second, "witness1");
    let note = std::fs::read_to_string(kept.join("README")).unwrap();
    let command = note.lines().find(|line| line.starts_with("pg_waldump")).unwrap();
    let program = cluster.sandbox().postgres().dir().join("pg_waldump");
    let mut dump = std::process::Command::new(program);
    let dump = dump.args(command.split(' ').skip(1)).current_dir(kept).output().unwrap();
    let records = String::from_utf8_lossy(&dump.stdout);
    assert!(dump.status.success() && records.contains("early") && records.contains("late"), "{note}{dump:?}");
    std::fs::remove_dir_all(kept).unwrap();
    await_status(&cluster, second, place, false);
    finish(&cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_status_names_the_event_log_that_keeps_a_store_from_starting() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("");
    let cluster = builder.toml("[replication]\nmode = \"quorum\"").build().unwrap();
    let (first, witness) = (cluster.node("node1"), cluster.node("witness1"));
    await_synchronous(&cluster, first, "node2 witness1");
    first.query("CREATE TABLE marks ()").unwrap();
    witness.kill_daemon().unwrap();

    // The event log moves to a full disk, and the store to one with room.
    let [log, store, saved] = ["log", "log/wal", "saved"].map(|name| witness.dir().join(name));
    std::fs::remove_file(log.join("ballast")).unwrap();
    std::fs::rename(&log, &saved).and_then(|()| std::fs::create_dir(&log)).unwrap();
    let disk = SmallDisk::mount(cluster.sandbox(), &log, "80m");
    std::fs::create_dir(&store).unwrap();
    let _room = SmallDisk::mount(cluster.sandbox(), &store, "200m");
    assert!(std::process::Command::new("cp").arg("-aT").args([&saved, &log]).status().unwrap().success());
    let filler = disk.fill();
    witness.start_daemon().unwrap();
    fill_segment(first);
    // A stream counts as stalled only after 15 s.
    std::thread::sleep(std::time::Duration::from_secs(10));
    for node in [first, witness] {
        await_status(
            &cluster,
            node,
            "witness1 cannot write its event log, and its store does not start",
            true,
        );
        await_status(&cluster, node, "check the network", false);
    }
    std::fs::remove_file(filler).unwrap();
    await_synchronous(&cluster, first, "node2 witness1");
    finish(&cluster);
}

/// Lets only the witness confirm a commit. While the witness is stopped, changes the primary's copy of that commit, or of a later one.
fn store_beside_changed_wal(is_stored: bool) -> Cluster {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("");
    let cluster = builder.toml("[replication]\nmode = \"quorum\"").build().unwrap();
    let [first, second, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_synchronous(&cluster, first, "node2 witness1");
    second.kill_node().unwrap();
    await_synchronous(&cluster, first, "witness1");
    await_recorded(&cluster, [witness, first]);
    first.query("CREATE TABLE marks AS SELECT 1").unwrap();
    support::expect(first, "pause", 0);
    let write = "SELECT file_name || ' ' || file_offset FROM pg_walfile_name_offset(pg_logical_emit_message(true, 'a', repeat('x', 200)) - 100)";
    let stored = first.query_one(write).unwrap();
    // A stopped daemon keeps what it knows, and receives nothing more once its WAL sender has gone.
    support::signal(witness.daemon_pid().unwrap(), Signal::STOP);
    first.query("SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_replication").unwrap();
    let later =
        first.query_one(&format!("{write}, set_config('synchronous_commit', 'local', false)")).unwrap();
    // PostgreSQL would write its current page again, and sends from its buffers since version 17.
    first
        .query("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'a', repeat('x', pg_size_bytes(current_setting('wal_buffers'))::int))")
        .unwrap();
    let (name, offset) = if is_stored { &stored } else { &later }.split_once(' ').unwrap();
    let file =
        std::fs::File::options().write(true).open(first.data_directory().unwrap().join("pg_wal").join(name));
    file.unwrap().write_all_at(&[b'y'; 32], offset.parse().unwrap()).unwrap();
    support::signal(witness.daemon_pid().unwrap(), Signal::CONT);
    cluster
}

#[test]
fn other_wal_on_the_primary_does_not_make_the_store_set_aside_what_the_standby_lacks() {
    the_standby_gets_the_commit_from_the_store(store_beside_changed_wal(true));
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn damaged_wal_on_the_primary_does_not_make_the_store_delete_what_the_standby_lacks() {
    the_standby_gets_the_commit_from_the_store(store_beside_changed_wal(false));
}

fn the_standby_gets_the_commit_from_the_store(cluster: Cluster) {
    let [first, second, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_status(&cluster, witness, "keeps its WAL until a standby has caught up", true);
    first.kill_node().unwrap();
    support::boot(second);
    let adopt = ["adopt", "node2", "--paused-primary-is-gone", "--accept-data-loss"];
    let adopted = || match crate::histories::on(second, &adopt) {
        (0, _) => Ok(()),
        (_, said) => Err(said),
    };
    cluster.wait_until("node2 to be adopted", within(40), adopted).unwrap();
    assert_eq!(second.query_one("TABLE marks").unwrap(), "1");
}

/// The first term after the loss has the number of the term in which the store confirmed the commit.
#[test]
fn the_witness_sets_aside_the_commits_of_a_term_that_every_log_has_forgotten() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("");
    let cluster = builder.toml("[replication]\nmode = \"quorum\"").build().unwrap();
    let (first, second, witness) = (cluster.node("node1"), cluster.node("node2"), cluster.node("witness1"));
    await_synchronous(&cluster, first, "node2 witness1");
    second.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    second.kill_node().unwrap();
    await_synchronous(&cluster, first, "witness1");
    first.query("SELECT pg_logical_emit_message(true, 'confirmed by the witness', '')").unwrap();
    first.kill_node().unwrap();
    witness.kill_daemon().unwrap();
    let (store, away) = (witness.dir().join("log/wal"), witness.dir().join("away"));
    std::fs::rename(&store, &away).unwrap();
    cluster.nodes().iter().for_each(crate::log_lost::lose_log);
    std::fs::rename(&away, &store).unwrap();

    let mark = witness.log_mark();
    witness.start_daemon().unwrap();
    cluster.data_nodes().for_each(support::boot);
    let config = second.config_file();
    let adopt = ["adopt", "node2", "--accept-data-loss", "--config", config.to_str().unwrap()];
    let adopted = || match support::pgfo(second, &adopt) {
        (0, _) => Ok(()),
        (_, said) => Err(said),
    };
    cluster.wait_until("node2 to be adopted", within(60), adopted).unwrap();
    await_said(&cluster, witness, mark, "the WAL store receives WAL");
    let files = |dir: std::path::PathBuf| std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let mut kept = files(store.join("set-aside")).flat_map(files).map(|file| std::fs::read(file).unwrap());
    assert!(kept.any(|bytes| String::from_utf8_lossy(&bytes).contains("confirmed by the witness")));
}
