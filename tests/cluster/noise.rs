//! A short run of `pgfo bench noise`, which normally compares eight disturbances of four lengths.

use serde_json::Value;
use std::process::Command;

#[test]
fn a_blip_is_compared_with_plain_postgresql() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    command.args(
        "bench noise --json --disturbances all-links --lengths 1s --runs 1 --through vip,pgbouncer"
            .split(' '),
    );
    let output =
        command.env("PGFO_CLUSTER_SLOTS", crate::slots::clusters_max().to_string()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let row = serde_json::from_str::<Value>(&text).unwrap()["noise"]["comparison"][0].take();
    assert_eq!(row["target"]["kind"], "tolerated");
    for seen in ["pgfo", "plain"].map(|cluster| &row["runs"][0][cluster]) {
        assert!(seen["sessions_survived"] == true && seen["failovers"] == 0, "{row}");
        assert!(seen["outage_ms"].as_u64() > Some(500), "commits waited for the standby: {row}");
    }
}
