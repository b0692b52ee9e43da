//! The successor keeps the primary's hot blocks in its page cache. `fincore` measures that independently of pgfo.

use crate::support::switchover::ready;
use crate::support::{self, expect, within};
use pgfo_lab::testbed::Node;
use rustix::fs::{Advice, fadvise};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Moves a member's empty tablespace to `disk`.
fn move_tablespace(node: &Node, disk: &Path) {
    let oid = node.query_one("SELECT oid FROM pg_tablespace WHERE spcname = 'disk'").unwrap();
    let (link, place) = (node.data_directory().unwrap().join("pg_tblspc").join(oid), disk.join(node.name()));
    assert!(Command::new("mv").arg(&link).arg(&place).status().unwrap().success());
    std::os::unix::fs::symlink(place, link).unwrap();
}

fn table_file(node: &Node) -> PathBuf {
    node.data_directory().unwrap().join(node.query_one("SELECT pg_relation_filepath('hot')").unwrap())
}

fn cached_percent(file: &Path) -> u64 {
    let output =
        Command::new("fincore").args(["--bytes", "--noheadings", "--output=RES"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let cached: u64 = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
    cached * 100 / file.metadata().unwrap().len()
}

fn evict(file: &Path) {
    let opened = std::fs::File::open(file).unwrap();
    opened.sync_all().unwrap();
    fadvise(&opened, 0, None, Advice::DontNeed).unwrap();
    assert!(cached_percent(file) < 25, "{} stays in memory: /var/tmp must be on a disk", file.display());
}

#[test]
fn the_successor_loads_the_hot_blocks_in_a_switchover_and_in_the_background() {
    // The sandbox may be on a tmpfs, from which nothing can be evicted.
    let disk = tempfile::tempdir_in("/var/tmp").unwrap();
    // A scan keeps a table in the shared buffers only if it fills less than a quarter of them.
    let builder = support::quick_cluster().data(2).witness(1).setting("shared_buffers = 128MB");
    let cluster =
        support::healthy(builder.setting("autovacuum = off").setting("allow_in_place_tablespaces = on"));
    let [one, two] = ["node1", "node2"].map(|name| cluster.node(name));
    // The comparison of the data would also read the table.
    expect(one, "set failover.warm_rate_max=32kB verify.background=false", 0);
    one.query("CREATE TABLESPACE disk LOCATION ''").unwrap();
    support::checkpoint(one, two);
    cluster.sandbox().user().own(disk.path()).unwrap();
    [one, two].into_iter().for_each(|node| move_tablespace(node, disk.path()));
    one.query("CREATE TABLE hot TABLESPACE disk AS SELECT repeat('x', 1900) FROM generate_series(1, 10000)")
        .unwrap();
    one.query("VACUUM FREEZE hot").unwrap();
    support::checkpoint(one, two);
    let [first, second] = [one, two].map(table_file);

    // The catalogs, which are warm, are almost half of the hot data.
    evict(&second);
    let text = Vec::from_iter(ready(one, "node2").split_whitespace()).join(" ");
    let (before, _) = text.split_once("% of the primary's").expect(&text);
    let percent: u8 = before.rsplit_once("node2 has ").expect(&text).1.parse().unwrap();
    assert!(percent < 75 && cached_percent(&second) < 50, "{}% is cached: {text}", cached_percent(&second));
    // A primary warms nothing, and the rate limit would allow this much only in ten minutes.
    let text = expect(one, "switchover --to node2 --drain 0", 0);
    assert!(cached_percent(&second) >= 95, "{}% is cached: {text}", cached_percent(&second));

    // Only pg_buffercache can tell that the table is hot now.
    cluster.wait_healthy(within(20)).unwrap();
    two.query("CREATE EXTENSION pg_buffercache; SELECT count(*) FROM hot").unwrap();
    support::checkpoint(two, one);
    evict(&second);
    evict(&first);
    expect(two, "set failover.warm_rate_max=64MB", 0);
    let loaded = cluster.wait_until("node1 to load the table", within(20), || match cached_percent(&first) {
        95.. => Ok(()),
        percent => Err(format!("{percent}% is cached")),
    });
    loaded.unwrap();
    assert!(cached_percent(&second) < 50, "the primary has read the table again");
    support::wait_member(&cluster, (two, "node1"), "warm", within(20), |it| {
        it["warmth"]["warm_bytes"].as_u64() > Some(19_000_000)
    });
    support::finish(cluster);
}
