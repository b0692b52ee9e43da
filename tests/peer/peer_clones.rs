//! Promise: a second process under a member's name does not take the original's place, and is reported (I5).

use crate::peer_support::{A, B, Node, PATIENCE, Raw, Town, hello, text};
use pgfo_core::admission::{Admission, AtAddress, Claim, Known, Objection, Origin};
use pgfo_events::BootId;
use pgfo_peer::{Duplicate, Hello, LinkConfig, PeerEvent, ProcessNonce, Refusal, RefusedReason, Security};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

const ORIGINAL_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const CLONE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 50));
const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;

/// Connects to `A` from the clone's address, and returns the verdict.
async fn claim(town: &Town, hello: &Hello) -> (u8, Raw<TcpStream>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(CLONE_IP, 0)).unwrap();
    let mut raw = Raw { stream: socket.connect(town.addresses[0]).await.unwrap() };
    (raw.shake(hello).await.unwrap(), raw)
}

/// Repeats a claim, as a refused daemon does, until `a` reports it.
async fn refused_until_reported(town: &Town, a: &Node, hello: &Hello) -> Duplicate {
    let mut retry = tokio::time::interval(Duration::from_millis(200));
    let reported = async {
        loop {
            assert_eq!(claim(town, hello).await.0, REFUSED);
            if let Some(duplicate) = a.handle.duplicates().pop() {
                return duplicate;
            }
            retry.tick().await;
        }
    };
    tokio::time::timeout(PATIENCE, reported).await.unwrap()
}

/// Waits until `A` has stored that `B` answers at its address and connects from there.
async fn both_directions_stored(file: &Path) {
    let mut retry = tokio::time::interval(Duration::from_millis(20));
    let stored = async {
        while !std::fs::read_to_string(file).is_ok_and(|text| text.contains("b@") && !text.contains("null")) {
            retry.tick().await;
        }
    };
    tokio::time::timeout(PATIENCE, stored).await.unwrap();
}

fn storing(town: &Town, file: &Path) -> LinkConfig {
    LinkConfig { origins: Some(file.to_owned()), ..town.config(A, Security::PlainLoopback) }
}

async fn is_still_connected(a: &mut Node, b: &Node) {
    b.handle.send(A, &text("from the original"));
    let received = a.wait(|event| match event {
        PeerEvent::Received { message, .. } => Some(message),
        PeerEvent::Refused { .. } | PeerEvent::Call { .. } => None,
        other => panic!("the original was disturbed: {other:?}"),
    });
    assert_eq!(received.await, text("from the original"));
}

#[tokio::test]
async fn clones_of_disk_and_memory_are_refused_and_reported() {
    for memory in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (mut town, file) = (Town::new(), dir.path().join("origins.json"));
        let (mut a, b) = (town.start(storing(&town, &file)), town.plain(B));
        let original = a.connected(B).await;
        both_directions_stored(&file).await;
        let clone = if memory { original } else { Hello { boot: BootId(6), ..hello(B, 2) } };
        let address = town.addresses[1].to_string();
        let wanted = Duplicate { member: "b".to_owned(), address, source: CLONE_IP, original_runs: true };
        assert_eq!(refused_until_reported(&town, &a, &clone).await, wanted);
        is_still_connected(&mut a, &b).await;
    }
}

#[tokio::test]
async fn the_clone_learns_what_it_is() {
    let mut town = Town::new();
    let (mut a, b) = (town.plain(A), town.plain(B));
    a.connected(B).await;
    let config =
        LinkConfig { listen: "127.0.0.1:0".parse().unwrap(), ..town.config(B, Security::PlainLoopback) };
    let mut clone = town.start(config);
    let duplicate = Refusal::Duplicate { name: "b".to_owned(), address: town.addresses[1].to_string() };
    clone.refused(|reason| *reason == RefusedReason::ByPeer(duplicate.clone())).await;
    is_still_connected(&mut a, &b).await;
}

#[tokio::test]
async fn a_clone_stays_out_while_the_original_is_away_even_after_a_restart_of_the_peer() {
    let dir = tempfile::tempdir().unwrap();
    let (mut town, file) = (Town::new(), dir.path().join("origins.json"));
    let (mut a, b) = (town.start(storing(&town, &file)), town.plain(B));
    let original = a.connected(B).await;
    both_directions_stored(&file).await;
    b.handle.stop().await;
    a.handle.stop().await;
    let mut a = town.start(storing(&town, &file));
    assert_eq!(claim(&town, &original).await.0, REFUSED, "a memory clone");
    let reported = refused_until_reported(&town, &a, &Hello { boot: BootId(6), ..hello(B, 2) }).await;
    assert!(!reported.original_runs);
    let _rebooted = town.plain(B);
    assert_ne!(a.connected(B).await.process, ProcessNonce(2));
}

#[tokio::test]
async fn a_member_that_can_only_dial_may_come_from_any_address() {
    let mut town = Town::new();
    town.close(B);
    let mut a = town.plain(A);
    let mut first = Raw::connect(town.addresses[0]).await;
    assert_eq!(first.shake(&hello(B, 1)).await.unwrap(), ACCEPTED);
    a.connected(B).await;
    drop(first);
    a.disconnected(B).await;
    let (verdict, _open) = claim(&town, &Hello { boot: BootId(6), ..hello(B, 2) }).await;
    assert_eq!(verdict, ACCEPTED);
    assert_eq!(a.connected(B).await.process, ProcessNonce(2));
}

#[tokio::test]
async fn the_stored_format_is_read_and_a_damaged_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (mut town, file) = (Town::new(), dir.path().join("origins.json"));
    town.close(B);
    let entry = r#"{"process": 1, "boot": 340282366920938463463374607431768211455, "reached": "127.0.0.1", "source": null}"#;
    std::fs::write(&file, format!(r#"{{"b@{}": {entry}}}"#, town.addresses[1])).unwrap();
    let a = town.start(storing(&town, &file));
    assert_eq!((claim(&town, &hello(B, 2)).await.0, a.handle.origins_error()), (REFUSED, None));
    a.handle.stop().await;
    std::fs::write(&file, "{").unwrap();
    let a = town.start(storing(&town, &file));
    assert!(a.handle.origins_error().unwrap().contains("origins.json could not be read"));
}

/// The cases that need a host which does not respond, or NAT.
#[test]
fn the_address_decides_between_a_restart_and_a_clone() {
    use Admission::{Admit, Refuse, Replace};
    let gateway = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));
    let (old, new) = (ProcessNonce(1), ProcessNonce(2));
    let origin = Origin { process: old, boot: BootId(1), reached: Some(ORIGINAL_IP), source: Some(gateway) };
    let away = Known { origin: Some(origin), ..Known::default() };
    let half_open = Known { connected: Some(old), accepted_from: Some(gateway), ..away };
    let cases = [
        ("a rebooted host", half_open, new, 2, gateway, AtAddress::Process(new), Replace),
        ("a restart behind another gateway", away, new, 1, CLONE_IP, AtAddress::Process(new), Replace),
        ("a restart behind a new firewall", away, new, 1, gateway, AtAddress::Unreachable, Admit),
        ("a reboot behind a new firewall", away, new, 2, ORIGINAL_IP, AtAddress::Unreachable, Admit),
        ("a reconnect", away, old, 1, gateway, AtAddress::Unreachable, Admit),
        (
            "a clone behind the gateway",
            away,
            new,
            2,
            gateway,
            AtAddress::Unreachable,
            Refuse(Objection::NotAtAddress),
        ),
        ("a suspended original", away, new, 1, gateway, AtAddress::Silent, Refuse(Objection::NotAtAddress)),
        (
            "a reboot behind a rejecting firewall",
            away,
            new,
            2,
            ORIGINAL_IP,
            AtAddress::Closed,
            Refuse(Objection::NotListening),
        ),
        ("another port", away, new, 1, gateway, AtAddress::Closed, Refuse(Objection::NotListening)),
        (
            "a memory clone first",
            away,
            old,
            1,
            CLONE_IP,
            AtAddress::Process(old),
            Refuse(Objection::NewSource),
        ),
        (
            "a memory clone alone",
            away,
            old,
            1,
            CLONE_IP,
            AtAddress::Unreachable,
            Refuse(Objection::NotAtAddress),
        ),
        (
            "a memory clone behind the gateway",
            half_open,
            old,
            1,
            gateway,
            AtAddress::Process(old),
            Refuse(Objection::Connected),
        ),
    ];
    for (name, known, process, boot, source, found, wanted) in cases {
        assert_eq!(known.judge(&Claim { process, boot: BootId(boot), source }, found), wanted, "{name}");
    }
}
