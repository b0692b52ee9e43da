//! Settings with bytes that are not UTF-8, on a real PostgreSQL.

use crate::support_pg::{Cluster, deadline};
use pgfo_events::Timeline;
use pgfo_postgres::{Connector, Session, archived_history};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

#[tokio::test]
async fn a_setting_in_latin1_is_read_run_and_written_unchanged() {
    const LINE: &[u8] = b"restore_command = 'cp b\xfccher/%f %p'\n";
    let cluster = Cluster::primary();
    let (archive, file) =
        (cluster.data().join(OsStr::from_bytes(b"b\xfccher")), cluster.data().join("postgresql.auto.conf"));
    std::fs::create_dir(&archive).unwrap();
    std::fs::write(archive.join("00000002.history"), "1\t0/3000000\treason\n").unwrap();
    std::fs::write(&file, LINE).unwrap();
    cluster.sql("SELECT pg_reload_conf()");
    cluster.wait_for("SELECT 1 WHERE current_setting('restore_command') <> ''");
    cluster.sql("CREATE DATABASE ascii TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'");
    let has = |part: &[u8]| std::fs::read(&file).unwrap().windows(part.len()).any(|it| it == part);

    for database in ["postgres", "ascii"] {
        let connector = Connector::new(cluster.conninfo(&format!("dbname={database}"))).unwrap();
        let mut session = Session::new(connector.clone(), &cluster.data());
        let old = session.read_upstream_settings(deadline(20_000)).await.unwrap();
        let command = &old.restore_command.value;
        let link = connector.open(None, deadline(20_000)).await.unwrap();
        let rows = link.rows("SELECT current_setting('restore_command'), true, NULL", deadline(20_000)).await;
        assert_eq!(rows.unwrap(), [[Some(command.clone()), Some("t".to_owned()), None]]);
        link.table("SHOW ALL", deadline(20_000)).await.unwrap();
        assert!(archived_history(&cluster.data(), command, Timeline(2)).await.unwrap().is_some());

        session.limit_archive(&old, &old.restore_command, &[Timeline(1)], deadline(20_000)).await.unwrap();
        assert!(has(b"-c ''cp b\xfccher/%f %p''"), "pgfo's command runs the operator's");
        cluster.wait_for("SELECT 1 WHERE starts_with(current_setting('restore_command'), ':')");
        session.restore_recovery_settings(&old, deadline(20_000)).await.unwrap();
        assert!(has(LINE));
        cluster.wait_for("SELECT 1 WHERE starts_with(current_setting('restore_command'), 'cp')");
    }
}
