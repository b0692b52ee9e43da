//! Checks that a rotation of brief disturbances causes neither a failover nor a fence. Clusters that differ only in their settings run
//! side by side and get the same disturbance at the same time: stalled hosts, stalled disks or packet loss.

use super::inject::signal;
use crate::commands::bench::members::Members;
use crate::commands::bench::phases::records;
use crate::commands::bench::{Bench, HEALTHY_WITHIN_SECS, Measured, idle, word};
use crate::testbed::{Cluster, Deadline, Node, Signal};
use anyhow::Context as _;
use pgfo_events::{Decision, Event, GuardReport, MemberId, Observation};
use pgfo_replay::BootNanos;
use pgfo_system::os;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// The pause between two disturbances. The clusters settle during this time, so that each disturbance is evaluated separately.
const REST: Duration = Duration::from_secs(3);
/// The durations of host stalls in milliseconds, used in rotation.
const STALLS_MS: [u64; 5] = [300, 2_000, 700, 1_500, 1_000];
/// The percentage of packets lost in each direction. `LOST_FOR` is the duration of the loss.
const LOST: u8 = 30;
const LOST_FOR: Duration = Duration::from_secs(10);
/// The amount of data that the disk must flush at once.
const FLUSHED_MB: usize = 256;

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    /// The index of the member that stalls, and the duration of the stall.
    Stall(usize, Duration),
    Disk,
    Loss,
}

impl std::fmt::Display for Disturbance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stall(member, length) => {
                write!(f, "node{} stalls for {} ms", member + 1, length.as_millis())
            }
            Self::Disk => write!(f, "the disk flushes {FLUSHED_MB} MB"),
            Self::Loss => write!(f, "the network loses {LOST}% of the packets for {} s", LOST_FOR.as_secs()),
        }
    }
}

impl Disturbance {
    /// Every member gets every stall duration, because the number of members and the number of durations are coprime.
    fn of(turn: usize) -> Self {
        let nth = turn / 3;
        match turn % 3 {
            0 => Self::Stall(nth % 3, Duration::from_millis(STALLS_MS[nth % STALLS_MS.len()])),
            1 => Self::Loss,
            _ => Self::Disk,
        }
    }

    fn strike(self, clusters: &[Cluster]) -> anyhow::Result<()> {
        match self {
            Self::Stall(member, length) => {
                let nodes = clusters.iter().filter_map(|cluster| cluster.nodes().get(member));
                // Find the processes first: on a loaded machine, the search takes longer than a short stall.
                let processes: Vec<u32> = nodes.flat_map(Node::processes).collect();
                signal(&processes, Signal::STOP)?;
                std::thread::sleep(length);
                signal(&processes, Signal::CONT)?;
            }
            Self::Loss => {
                clusters.iter().try_for_each(|cluster| cluster.lose(LOST))?;
                std::thread::sleep(LOST_FOR);
                clusters.iter().try_for_each(|cluster| cluster.lose(0))?;
            }
            Self::Disk => {
                for cluster in clusters.iter().take(1) {
                    flush(&cluster.sandbox().root().join("flushed"))?;
                }
            }
        }
        Ok(())
    }
}

fn flush(path: &Path) -> std::io::Result<()> {
    let mut file = File::create(path)?;
    let megabyte = vec![0x5A; 1 << 20];
    (0..FLUSHED_MB).try_for_each(|_| file.write_all(&megabyte))?;
    file.sync_all()?;
    std::fs::remove_file(path)
}

/// Runs one cluster per entry of the settings for `length`.
pub(super) fn measure(bench: &Bench, length: Duration, with: &[String]) -> anyhow::Result<Measured> {
    let toml = |with: &String| Members { with: with.clone(), ..bench.members }.toml("", bench.replication);
    let mut settings: Vec<String> = with.iter().map(toml).collect();
    if settings.is_empty() {
        settings.push(toml(&String::new()));
    }
    let clusters = settings.iter().map(|toml| {
        // A primary that was replaced comes back, whatever it wrote last.
        let builder = Cluster::builder().data(3).networks().toml("[rejoin]\nmode = \"rewind\"");
        Ok(builder.toml(toml).pgfo(&bench.pgfo).sandbox(bench.sandbox.clone()).build()?)
    });
    let clusters = clusters.collect::<anyhow::Result<Vec<Cluster>>>()?;
    for cluster in &clusters {
        cluster.wait_healthy(Deadline::secs(HEALTHY_WITHIN_SECS))?;
    }
    let (begun, start) = (os::boot_now(), Instant::now());
    let mut disturbances = 0;
    while start.elapsed() < length {
        let disturbance = Disturbance::of(disturbances);
        bench.say(&format!("noise: {:.0} s: {disturbance}", start.elapsed().as_secs_f64()));
        disturbance.strike(&clusters).context("could not inject the disturbance")?;
        disturbances += 1;
        std::thread::sleep(REST);
    }
    let minutes = start.elapsed().as_secs_f64() / 60.0;
    let (mut text, mut rows, mut reached) = (String::new(), Vec::new(), true);
    text += &format!("{disturbances} disturbances in {minutes:.1} min{:>18}{:>10}\n", "failovers", "fences");
    for (cluster, toml) in clusters.iter().zip(&settings) {
        let (failovers, fences) = count(cluster, begun)?;
        reached &= failovers + fences == 0;
        let toml = toml.split_whitespace().collect::<Vec<_>>().join(" ");
        let name = if toml.is_empty() { "default settings" } else { &toml };
        text += &format!("{failovers:>46}{fences:>10}   {name}\n");
        rows.push(json!({ "settings": toml, "failovers": failovers, "fences": fences }));
    }
    text += &format!("no failover and no fence: {}\n", word(reached));
    let json =
        json!({ "minutes": minutes, "disturbances": disturbances, "clusters": rows, "reached": reached });
    Ok(Measured { json, text, reached })
}

/// Returns how often another member took over, and how often a lease expired.
fn count(cluster: &Cluster, begun: BootNanos) -> anyhow::Result<(usize, usize)> {
    let (mut primaries, mut fences) = (BTreeMap::new(), 0);
    for node in cluster.nodes() {
        idle::stop(node)?;
        for record in records(node)? {
            match record.event {
                // Only an election winner records this decision. A primary may succeed itself.
                Event::Decided(Decision::PrimaryAnnounced(a)) => {
                    primaries.insert(a.term, a.primary);
                }
                Event::Observed(Observation::GuardReported(GuardReport::FenceBegun { lease_over: true }))
                    if record.boot >= begun =>
                {
                    fences += 1;
                }
                _ => {}
            }
        }
    }
    let mut primaries: Vec<MemberId> = primaries.into_values().collect();
    primaries.dedup();
    Ok((primaries.len().saturating_sub(1), fences))
}
