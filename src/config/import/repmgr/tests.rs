//! Tests for the import of a repmgr.conf and its nodes.

use super::*;
use crate::FailoverMode;
use crate::import::nodes_of_text;

const NODES: &str = "node_id,upstream_node_id,active,node_name,type,location,priority,conninfo\n\
    1,,t,node1,primary,default,100,host=node1 user=repmgr dbname=repmgr password=s3cret\n\
    2,1,t,node 2,standby,b,50,host=10.0.0.2 user=repmgr dbname=repmgr\n\
    3,2,f,node3,standby,default,100,service=x\n\
    4,1,t,w,witness,default,0,host=w user=repmgr\n";

const FILE: &str = "node_id = 2
node_name = 'node 2'
conninfo = 'host=10.0.0.2 user=repmgr dbname=repmgr password=s3cret'
data_directory = '/var/lib/postgresql/15/main'
pg_bindir = '/usr/lib/postgresql/15/bin'
failover = automatic
priority = 200
promote_command = 'repmgr standby promote -f /etc/repmgr.conf'
reconnect_attempts = 6
reconnect_atempts = 3
failover_validation_command = '/opt/may %n %a 100%'
service_start_command = 'sudo systemctl start postgresql'
log_level = DEBUG
";

fn import(text: &str) -> Result<Imported, Unfit> {
    let none = |_: conf::Include, _: &Path| Ok(Vec::new());
    Repmgr::read(Path::new("repmgr.conf"), text, &none)?
        .import(&nodes_of_text(NODES).unwrap(), Host::unknown())
}

#[test]
fn a_standby_keeps_what_means_the_same() {
    let imported = import(FILE).unwrap();
    let config = imported.parsed();
    let postgres = config.postgres.as_ref().unwrap();
    assert_eq!(postgres.conninfo.expose(), "host=10.0.0.2 user=repmgr dbname=repmgr");
    assert_eq!(postgres.start_command.as_ref().unwrap().expose(), "sudo systemctl start postgresql");
    assert_eq!((config.failover.mode, config.failover.priority), (FailoverMode::Automatic, 50));
    let validation = config.failover.validation_command.as_ref().unwrap();
    assert_eq!(validation.expose(), "/opt/may %n %a 100%%");
    let members = config.membership.members();
    let note: Vec<String> =
        members.iter().map(|m| format!("{} {} {}", m.name, m.address, m.location)).collect();
    assert_eq!(
        note,
        [
            "node-2 10.0.0.2:7654 b",
            "node1 node1:7654 default",
            "node3 node3:7654 default",
            "w w:7654 default"
        ]
    );
    assert_eq!(config.this_member().name, "node-2");
    assert!(members[3].conninfo.is_none() && !imported.config.contains("repmgr standby"));
}

#[test]
fn what_differs_is_reported_with_its_line() {
    let imported = import(FILE).unwrap();
    for (key, says) in [
        ("conninfo", "Some(3) the password was not copied"),
        ("conninfo", "the database repmgr"),
        ("priority", "Some(7) the registered priority 50 was used"),
        ("promote_command", "Some(8) not copied"),
        ("reconnect_attempts", "Some(9) not copied"),
        (
            "reconnect_atempts",
            "Some(10) repmgr 5 does not recognize this setting and ignores it; did you mean reconnect_attempts?",
        ),
        ("failover_validation_command", "Some(11) %n now expands to"),
        ("node node 2", "\"node 2\" was renamed to node-2"),
        ("node node3", "considers this node failed"),
        ("node node3", "streams from node 2"),
        ("node node3", "specifies no host"),
        ("location", "a node in the primary's location (default); pgfo promotes"),
        ("node w", "no longer needs a PostgreSQL instance"),
    ] {
        assert!(imported.said(key).contains(says), "{key}: {}", imported.said(key));
    }
    let order = imported.notes.iter().map(|note| (!note.safety, note.place.line.unwrap_or(usize::MAX)));
    assert!(order.is_sorted() && imported.notes[0].key == "priority", "{:?}", imported.notes);
    assert!(!format!("{imported:?}").contains("s3cret"));
}

#[test]
fn the_last_of_two_settings_counts() {
    let imported = import(&format!("{FILE}reconnect_attempts = 1\nfailover = manual\n")).unwrap();
    assert_eq!(imported.parsed().failover.mode, FailoverMode::Manual);
    assert!(imported.said("reconnect_attempts").starts_with("Some(14)"));
    assert!(imported.said("failover").starts_with("Some(15) manual"));
}

#[test]
fn repmgr_fails_over_only_if_configured_to() {
    let imported = import(&FILE.replace("failover = automatic", "")).unwrap();
    assert_eq!(imported.parsed().failover.mode, FailoverMode::Manual);
    assert!(imported.said("failover").starts_with("None manual"));
}

#[test]
fn a_witness_has_no_postgresql() {
    let imported = import("node_id = 4\nconninfo = 'host=w'\ndata_directory = '/d'\n").unwrap();
    let config = imported.parsed();
    assert!(config.postgres.is_none() && config.this_member().name == "w");
}

#[test]
fn a_file_that_says_too_little_is_refused_with_the_remedy() {
    for (text, line, why) in [
        ("", None, "node_id is missing"),
        ("\nnode_id = 9\n", Some(2), "1 (node1), 2 (node 2)"),
        ("node_id = 1\nconninfo = 'hots=a'\n", Some(2), "write host"),
        ("node_id = 1\nconninfo = 'host=a'\n", None, "data_directory is missing"),
        ("NODE_ID = 1\n", Some(1), "repmgr ignores NODE_ID: write node_id"),
        (
            "node_id = 1\nconninfo = 'host=a'\ndata_directory = /d\nfailover = auto\n",
            Some(4),
            "automatic or manual",
        ),
    ] {
        let unfit = import(text).unwrap_err();
        assert!(unfit.place.line == line && unfit.why.contains(why), "{text}: {unfit:?}");
    }
}

#[test]
fn a_command_with_a_password_is_not_copied() {
    let imported = import(&format!("{FILE}service_stop_command = 'PGPASSWORD=s3cret /opt/stop'\n")).unwrap();
    assert!(imported.parsed().postgres.unwrap().stop_command.is_none());
    assert!(imported.said("service_stop_command").starts_with("Some(14) not copied"));
    assert!(!format!("{imported:?}").contains("s3cret"));
}

#[test]
fn more_nodes_than_members_are_refused() {
    let node = nodes_of_text(NODES).unwrap().remove(0);
    let file = Repmgr { settings: Vec::new() };
    let refused = file.import(&vec![node; MEMBERS_MAX + 1], Host::unknown()).unwrap_err();
    assert!(refused.why.contains("250 members"), "{refused:?}");
}

#[test]
fn values_and_names_are_read_as_repmgr_does() {
    let imported =
        import(&FILE.replace("node_id = 2", "node_id = '+02'").replace("failover =", "Failover =")).unwrap();
    assert_eq!(imported.parsed().failover.mode, FailoverMode::Manual);
    assert!(imported.said("Failover").contains("ignores it; did you mean failover?"), "{:?}", imported.notes);
}

#[test]
fn the_files_priority_counts_if_the_list_of_nodes_has_none() {
    let nodes = nodes_of_text("node_id,node_name,conninfo\n1,a,host=a\n2,b,host=b\n").unwrap();
    let file = Repmgr::read(Path::new("f"), &FILE.replace("= 200", "= 0"), &|_, _| Ok(Vec::new())).unwrap();
    let imported = file.import(&nodes, Host::unknown()).unwrap();
    assert_eq!((imported.parsed().failover.priority, imported.said("priority").as_str()), (0, ""));
}
