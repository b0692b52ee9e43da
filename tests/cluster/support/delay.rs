//! A slow link between the locations of a cluster that has network namespaces.

use pgfo_lab::testbed::Cluster;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

/// The process that forwards the packets.
pub(crate) struct Delay(Child);

impl Delay {
    /// Delays each packet between members in different `locations` by `milliseconds`, in each direction.
    pub(crate) fn between(cluster: &Cluster, locations: &[&str], milliseconds: u32) -> Self {
        let switch = format!("{}-switch", cluster.sandbox().root().file_name().unwrap().display());
        let pairs = (0..locations.len()).flat_map(|high| (0..high).map(move |low| (low, high)));
        // Every wait for the processor adds to the delay. The scheduler shares the time between sessions first.
        let mut command = Command::new("setsid");
        command.args(["nice", "-n", "-10", "ip"]);
        command.args([
            "netns",
            "exec",
            &switch,
            "python3",
            "-c",
            include_str!("delay.py"),
            &milliseconds.to_string(),
        ]);
        command.args(
            pairs
                .filter(|(low, high)| locations[*low] != locations[*high])
                .map(|(low, high)| format!("{low}-{high}")),
        );
        let mut delay = Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        assert_eq!(BufReader::new(delay.0.stdout.take().unwrap()).lines().next().unwrap().unwrap(), "ready");
        delay
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        // This closes the input first. The process has its own session, so the testbed may reap it like an orphan.
        if let Err(why) = self.0.wait() {
            assert_eq!(why.raw_os_error(), Some(rustix::io::Errno::CHILD.raw_os_error()), "{why}");
        }
    }
}
