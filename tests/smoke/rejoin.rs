//! A former primary rejoins as a standby, on command or automatically.

use crate::support::rejoin::{ask_kept, past_the_fork, rejoin, said};
use crate::support::{self, finish, healthy, wait_followed, within};

/// A rejoin reports the lost rows by table, and keeps a readable copy of the old data next to the data directory. The member
/// then streams again. The role needs only the documented privileges.
#[test]
fn an_old_primary_rejoins_and_says_what_is_lost() {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = healthy(builder.toml("[rejoin]\nkeep = \"copy\"\n"));
    let old = cluster.node("node1");
    support::least_privilege(old);
    old.query("CREATE TABLE kept (id int)").unwrap();
    let (code, lines) = rejoin(old, &[]);
    assert_eq!((code, &said(&lines, "result")["why"]), (5, &"node1 is the primary".into()), "{lines:?}");
    support::wait_received(&cluster, old, cluster.node("node2"));
    let lost =
        "CREATE TABLE lost (id int); INSERT INTO lost VALUES (1), (2), (3); INSERT INTO kept VALUES (4)";
    let primary = past_the_fork(&cluster, lost);
    let (code, lines) = rejoin(old, &["--dry-run"]);
    assert_eq!((code, &said(&lines, "plan")["method"]), (0, &"rewind".into()), "{lines:?}");
    let (code, lines) = rejoin(old, &[]);
    assert_eq!(code, 0, "{lines:?}");
    let result = said(&lines, "result");
    assert_eq!(result["streams"], true);
    let tables = result["loss"]["tables"].as_array().unwrap();
    let rows: Vec<_> =
        tables.iter().map(|t| (t["name"].as_str().unwrap(), t["inserted"].as_u64().unwrap())).collect();
    assert_eq!(rows, [("public.kept", 1), ("public.lost", 3)]);
    wait_followed(&cluster, primary, &["node1"], within(20));
    assert_eq!(old.query_one("SELECT count(*) FROM kept").unwrap(), "0");
    assert_eq!(ask_kept(&cluster, result, "SELECT string_agg(id::text, NULL) FROM lost"), "123");
    cluster.wait_healthy(within(40)).unwrap();
    let (code, lines) = rejoin(old, &[]);
    assert_eq!((code, &said(&lines, "plan")["method"]), (0, &"nothing".into()), "{lines:?}");
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// If the configuration allows it, the former primary rejoins automatically after a failover.
#[test]
fn an_old_primary_rejoins_by_itself_where_it_may() {
    let builder = support::quick_cluster().data(2).witness(1).toml("[rejoin]\nmode = \"rewind\"\n");
    let cluster = healthy(builder);
    let old = cluster.node("node1");
    let mark = old.log_mark();
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    wait_followed(&cluster, primary, &["node1"], within(60));
    support::await_said(&cluster, old, mark, "node1 rejoined and is streaming");
    cluster.wait_healthy(within(40)).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}
