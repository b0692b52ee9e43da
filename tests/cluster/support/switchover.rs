//! Runs `pgfo switchover`.

use pgfo_lab::testbed::Node;

pub(crate) fn switch_over(node: &Node, more: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    let arguments = [&["switchover", "--config", &config], more].concat();
    super::pgfo(node, &arguments)
}

/// Returns all checks of a dry run once none blocks the switchover. The primary decides, based on the heartbeats that it
/// has received.
pub(crate) fn ready(primary: &Node, to: &str) -> String {
    let deadline = super::within(20);
    loop {
        let (code, text) = switch_over(primary, &["--to", to, "--dry-run", "--verbose"]);
        if code == 0 {
            return text;
        }
        assert!(!deadline.has_passed(), "exit code {code}: {text}");
    }
}
