//! Sends health checks to every member of a cluster, as a load balancer does.

use crate::testbed::{Cluster, Node};
use anyhow::Context as _;
use std::io::{Read as _, Write as _};
use std::time::{Duration, Instant};

/// The interval between two checks of one member.
const INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// Checks every member ten times a second for `length`. Returns an error unless exactly `primary` answers with 200.
pub(super) fn check_for(cluster: &Cluster, primary: &str, length: Duration) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut due = begun;
    while begun.elapsed() < length {
        for node in cluster.nodes() {
            let status = check(node).with_context(|| format!("could not check {}", node.name()))?;
            let expected = if node.name() == primary { "200" } else { "503" };
            anyhow::ensure!(status == expected, "{} answered /primary with {status:?}", node.name());
        }
        due += INTERVAL;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
    }
    Ok(())
}

/// Returns the status code. A GET on a new connection is the most expensive form of a check.
fn check(node: &Node) -> std::io::Result<String> {
    let mut stream = node.connect_http()?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.write_all(b"GET /primary HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response)?;
    Ok(response.split(' ').nth(1).unwrap_or_default().to_owned())
}
