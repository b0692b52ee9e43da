//! The documented hook `incident` sends two messages for the whole cluster.

use crate::support;

use pgfo_lab::testbed::{Cluster, Node};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use support::{boot, finish, healthy, within};

/// Starts a chat server, and returns its URL and the texts that it receives.
fn chat_server() -> (String, Receiver<String>) {
    let (listener, (sender, texts)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            let mut body =
                BufReader::new(&stream).lines().map(Result::unwrap).skip_while(|it| !it.is_empty());
            let body: serde_json::Value = serde_json::from_str(&body.nth(1).unwrap()).unwrap();
            (&stream).write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
            sender.send(body["text"].as_str().unwrap().to_owned()).unwrap();
        }
    });
    (url, texts)
}

/// Installs the files of the example in `dir`, and returns the line from the manual with their paths.
fn documented_hook(dir: &Path, url: &str) -> String {
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/hooks/webhook"), dir.join("webhook"))
        .unwrap();
    std::fs::write(dir.join("webhook.conf"), format!("url = {url:?}")).unwrap();
    let line = include_str!("../../docs/hooks.md").lines().find(|line| line.starts_with("incident = "));
    let dir = dir.to_str().unwrap();
    line.unwrap().replace("/usr/share/pgfo/hooks", dir).replace("/etc/pgfo", dir)
}

#[track_caller]
fn assert_next(cluster: &Cluster, texts: &Receiver<String>, words: &str) {
    let text = cluster.wait_until(words, within(40), || texts.try_recv().map_err(|why| why.to_string()));
    let text = text.unwrap();
    println!("{text}");
    assert!(text.contains(words), "{text}");
}

/// A duplicate would arrive in place of the next message.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn an_incident_is_one_message_when_it_begins_and_one_when_it_is_over() {
    let (dir, (url, texts)) = (tempfile::tempdir().unwrap(), chat_server());
    let hooks = format!(
        "[replication]\nmode = \"quorum\"\n[hooks]\n{}\nall = ['sh', '-c', 'cat >> \"$HOME/all\"']",
        documented_hook(dir.path(), &url)
    );
    let builder = support::quick_cluster().data(2).witness(1).wal_store("").toml(&hooks);
    let cluster = &healthy(builder.daemon_environment("HOME", "{dir}"));
    let [one, two, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));

    one.kill_node().unwrap();
    assert_next(cluster, &texts, "an incident has begun: ");
    assert_eq!(cluster.wait_primary(Some("node1"), within(20)).unwrap().name(), "node2");
    // A daemon that is killed before it has recorded the run would repeat it.
    let recorded = || {
        let events = |node: &Node| {
            support::pgfo(node, &["events", "--json", "--config", node.config_file().to_str().unwrap()]).1
        };
        let events = events(two) + &events(witness);
        if events.contains(r#""event":"incident-begin""#) { Ok(()) } else { Err(events) }
    };
    cluster.wait_until("the run to be recorded", within(10), recorded).unwrap();
    two.kill_daemon().unwrap();
    two.start_daemon().unwrap();
    boot(one);
    assert_next(cluster, &texts, "the incident is over: node2 is the primary");

    // Only the witness is left to report the outage, and another member ends it.
    one.kill_node().unwrap();
    two.kill_node().unwrap();
    assert_next(cluster, &texts, "clients may be unable to write. witness1 cannot reach a quorum");
    [one, two].into_iter().for_each(boot);
    assert_next(cluster, &texts, "the incident is over: ");

    finish(cluster);
    assert_eq!(texts.try_iter().collect::<Vec<_>>(), [""; 0]);
    for node in [one, two, witness] {
        let all = std::fs::read_to_string(node.dir().join("all")).unwrap();
        assert!(all.contains(r#""event":"start""#) && !all.contains(r#""event":"incident-"#), "{all}");
    }
}
