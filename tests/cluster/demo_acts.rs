//! Runs the demo's acts with a script instead of the daemon. The demo's measurements and verdicts must not depend on a correct
//! daemon.

use crate::support::watch_demo::Watcher;

use pgfo_lab::testbed::acts::{ACTS, DemoOptions, run_acts};
use std::path::PathBuf;
use std::sync::Arc;

/// A fake pgfo without safety checks: `node2` promotes its PostgreSQL as soon as `node1` refuses connections. `replay` exits
/// with the code in the file `replay-exit`.
const FAKE_PGFO: &str = r#"#!/bin/bash
psql=$(ls /usr/lib/postgresql/*/bin/psql 2>/dev/null | tail -n 1); psql=${psql:-psql}
config=$3
name=$(sed -n '/^\[node\]/,/^\[log\]/s/^name = "\(.*\)"/\1/p' "$config" 2>/dev/null)
members() { sed -n '/^\[\[member\]\]/,$p' "$config" | sed -n 's/^name = "\(.*\)"/\1/p; s/^conninfo = "\(.*\)"/ \1/p'; }
conninfo() { members | grep -A1 -x "$1" | sed -n 's/^ //p'; }
recovery() { "$psql" -XAtqc 'SELECT pg_is_in_recovery()' "$(conninfo "$1")" 2>/dev/null; }
case "$1" in
daemon)
  trap 'exit 0' TERM
  echo "{\"level\":\"INFO\",\"msg\":\"started\"}" >&2
  while sleep 0.1; do
    if [ "$name" = node2 ] && [ -z "$done" ] && [ "$(recovery node1)" = "" ]; then
      echo "{\"level\":\"INFO\",\"msg\":\"node1 is down, promoting\"}" >&2
      "$psql" -XAtqc 'SELECT pg_promote(false)' "$(conninfo node2)" >/dev/null && done=1
    fi
  done ;;
status)
  for member in node2 node1; do
    if [ "$(recovery $member)" = f ]; then
      echo "{\"members\":[],\"primary\":\"$member\",\"term\":${member#node}}"; exit 0
    fi
  done
  echo '{"members":[],"primary":null,"term":1}'; exit 2 ;;
replay) echo "story of $2"; exit "$(cat "$(dirname "$0")/replay-exit")" ;;
esac
"#;

struct Fake {
    dir: PathBuf,
}

impl Fake {
    fn new(replay_exit: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("pgfo-fake-acts-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let program = dir.join("pgfo");
        std::fs::write(&program, FAKE_PGFO).unwrap();
        std::fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        std::fs::write(dir.join("replay-exit"), replay_exit).unwrap();
        Self { dir }
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.dir).ok();
    }
}

#[test]
fn every_act_is_played_measured_and_judged() {
    let fake = Fake::new("0");
    let options = DemoOptions { pgfo: Some(fake.dir.join("pgfo")), ..DemoOptions::default() };
    let watcher = Arc::new(Watcher::default());
    // These acts have both layouts and both kills. `the_demo_runs_anywhere` plays all acts with the real daemon.
    let acts = [ACTS[0], ACTS[3]];
    let report = run_acts(&options, &acts, Some(watcher.clone())).unwrap();
    assert_eq!(report.acts.len(), acts.len());
    for act in &report.acts {
        assert_eq!(act.faults(), [""; 0], "{act:?}");
        assert_eq!(
            (act.failed.as_str(), act.promoted.as_deref(), act.term),
            ("node1", Some("node2"), Some(2))
        );
        assert!(act.outage_ms.unwrap() >= act.service_outage_ms.unwrap());
        assert!(act.acked >= 400 && act.logs.is_empty());
    }
    assert!(report.good);
    let reported = watcher.short_acts();
    assert_eq!(reported.len(), acts.len());
    for (reported, act) in reported.iter().zip(&report.acts) {
        let outage = format!("node2 took over in term 2; write outage {} ms\n", act.outage_ms.unwrap());
        // The fake pgfo has no `explain` command.
        assert!(
            reported.contains("could not determine which members detected the fault and voted: pgfo explain")
                && reported.contains(&outage),
            "{reported}"
        );
    }
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["acts"][1]["fault"], "node_killed");

    // The same takeover fails if the event log does not replay.
    std::fs::write(fake.dir.join("replay-exit"), "1").unwrap();
    let report = run_acts(&options, &ACTS[2..3], None).unwrap();
    assert!(!report.good);
    assert_eq!(report.acts[0].faults().len(), 3);
}
