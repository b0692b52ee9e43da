//! After a network blip of any length, a request is answered as soon as the network is back.

use crate::peer_support::{A, B, C, Node, PATIENCE, Town, text};
use pgfo_events::MemberId;
use pgfo_peer::{LinkTiming, PeerEvent, Security};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::io::Read as _;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at, sleep, timeout};

const HEARTBEAT: Duration = Duration::from_secs(1);
const RESUMED_WITHIN: Duration = Duration::from_millis(500);

/// Moves this thread to a new network namespace.
fn enter_own_network() {
    let mut holder = Command::new("unshare");
    holder.args(["--net", "sh", "-ec", "ip link set lo up; echo; cat"]);
    let mut holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let network = std::fs::File::open(format!("/proc/{}/ns/net", holder.id())).unwrap();
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    holder.wait().unwrap();
}

async fn set_policy(policy: &str) {
    let rules = format!(
        "add table inet blip; add chain inet blip in {{ type filter hook input priority 0; policy {policy}; }}"
    );
    assert!(tokio::process::Command::new("nft").arg(rules).status().await.unwrap().success());
}

/// Sends a request at every heartbeat and on every connection, as a primary does for its lease, and answers those of `peer`.
async fn converse(mut node: Node, peer: MemberId, phase: Duration, answered: watch::Sender<()>) {
    let mut heartbeats = interval_at(Instant::now() + phase, HEARTBEAT);
    loop {
        let event = tokio::select! {
            _ = heartbeats.tick() => None,
            event = node.next() => Some(event),
        };
        match event {
            None | Some(PeerEvent::Connected { .. }) => _ = node.handle.send(peer, &text("request")),
            Some(PeerEvent::Received { message, .. }) if message == text("request") => {
                node.handle.send(peer, &text("answer"));
            }
            Some(PeerEvent::Received { .. }) => answered.send_replace(()),
            Some(_) => {}
        }
    }
}

/// Returns the time from the end of a blip until both members have an answer. Each `case` has another length and other phases.
async fn resumed_after(case: u32) -> Duration {
    let mut town = Town::new();
    town.close(C);
    let phase = |step: u32| HEARTBEAT * (case * step % 100) / 100;
    let mut answers = [(A, B, phase(37)), (B, A, phase(59))].map(|(me, peer, phase)| {
        let mut config = town.config(me, Security::PlainLoopback);
        config.timing = LinkTiming::default();
        let (answered, answers) = watch::channel(());
        tokio::spawn(converse(town.start(config), peer, phase, answered));
        answers
    });
    for _ in 0..3 {
        answers[0].changed().await.unwrap();
    }
    sleep(phase(23)).await;
    set_policy("drop").await;
    sleep(Duration::from_millis(1_200) + Duration::from_millis(130) * case).await;
    answers.iter_mut().for_each(watch::Receiver::mark_unchanged);
    set_policy("accept").await;
    let ended = Instant::now();
    for answers in &mut answers {
        answers.changed().await.unwrap();
    }
    ended.elapsed()
}

#[test]
fn requests_are_answered_soon_after_a_blip_of_any_length() {
    let play = |case| {
        enter_own_network();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { timeout(PATIENCE, resumed_after(case)).await.unwrap() })
    };
    let late = |cases: Vec<u32>| -> Vec<u32> {
        let threads: Vec<_> = cases.iter().map(|&case| std::thread::spawn(move || play(case))).collect();
        let delays: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        println!("resumed after {delays:.0?}");
        cases
            .into_iter()
            .zip(delays)
            .filter(|(_, delay)| *delay > RESUMED_WITHIN)
            .map(|(case, _)| case)
            .collect()
    };
    // A stall of the machine can delay any case, so a late one is repeated once.
    let late_twice = late(late((0..32).collect()));
    assert!(late_twice.is_empty(), "these cases were late: {late_twice:?}");
}
