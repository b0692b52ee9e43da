//! The proof that a real PostgreSQL serves (I4): what it needs, what it waits for, what it costs.

use crate::support_pg;

use pgfo_postgres::{Connector, Prober, sending_work};
use pgfo_system::control_file::ControlFile;
use std::time::Duration;
use support_pg::{Cluster, deadline};

#[tokio::test]
async fn a_commit_needs_no_right_no_table_and_no_standby() {
    let cluster = Cluster::primary();
    cluster.sql("CREATE TABLE written (n int)");
    cluster.sql("CREATE ROLE plain LOGIN");
    cluster.sql("ALTER ROLE plain SET default_transaction_read_only = on");
    // Nobody of that name will ever confirm anything.
    cluster.set("synchronous_standby_names", "nobody");
    cluster.wait_for("SELECT current_setting('synchronous_standby_names') = 'nobody'");
    let connector = Connector::new(cluster.conninfo("user=plain")).unwrap();
    let link = connector.open(None, deadline(20_000)).await.unwrap();
    let before = cluster.sql("SELECT pg_current_wal_flush_lsn()");
    let proven = tokio::time::timeout(Duration::from_secs(5), link.commit()).await.unwrap().unwrap();
    let flushed = format!("SELECT pg_current_wal_flush_lsn() > '{}'", before.trim());
    assert_eq!(cluster.sql(&flushed).trim(), "t", "it is on the disk when it returns");

    let mut prober = Prober::new(cluster.connector(), Duration::from_secs(600));
    prober.probe(true, deadline(20_000)).await;
    assert!(!prober.has_written_since(proven, deadline(20_000)).await, "an idle cluster stays idle");
    cluster.sql("SET synchronous_commit = local; INSERT INTO written VALUES (1)");
    assert!(prober.has_written_since(proven, deadline(20_000)).await);
    assert!(prober.commit_kept().await.unwrap().is_ok());
}

#[test]
fn the_data_directory_reports_when_nothing_is_written_any_more() {
    let primary = Cluster::primary();
    let standby = Cluster::standby_of(&primary);
    assert!(!ControlFile::read(&primary.data()).unwrap().is_shut_down());
    assert!(sending_work(&primary.data()).unwrap().is_some());
    assert!(sending_work(&standby.data()).unwrap().is_none());
    primary.stop("fast");
    assert!(ControlFile::read(&primary.data()).unwrap().is_shut_down());
    assert!(sending_work(&primary.data()).unwrap().is_none());
    primary.start();
    assert!(!ControlFile::read(&primary.data()).unwrap().is_shut_down());
}
