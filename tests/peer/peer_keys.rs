//! A valid certificate is not enough: the members admit only the key that their list names, and the refused host learns why.

use crate::peer_support::{A, B, Node, Town, text};
use crate::peer_tls::{Papers, member_args};
use pgfo_cli::cert::{MemberArgs, member, show};
use pgfo_events::Incarnation;
use pgfo_peer::{Fingerprint, KeyObjection, Refusal, RefusedReason, TlsMaterial, Visitor, unix_now};

/// Gives `b` a new certificate, and returns its key.
fn reissue(papers: &Papers) -> Fingerprint {
    let made = member(&MemberArgs { force: true, ..member_args("b", papers.dir.path()) }).unwrap();
    show(&made.certificate).unwrap().key
}

fn start_b(town: &mut Town, papers: &Papers, log: u64) -> Node {
    let mut config = town.config(B, papers.tls(B));
    config.hello.incarnation = Incarnation(log);
    town.start(config)
}

async fn await_refusal(b: &mut Node, expected: KeyObjection) {
    b.refused(
        |why| matches!(why, RefusedReason::ByPeer(Refusal::Key { objection, .. }) if *objection == expected),
    )
    .await;
}

#[tokio::test]
async fn only_the_listed_key_or_its_renewal_is_admitted() {
    let (papers, mut town) = (Papers::new(), Town::new());
    let config = town.config(A, papers.tls(A));
    let mut a = town.start(config);
    let listed = |a: &Node| a.handle.keys().borrow().key_of("b");
    let b = start_b(&mut town, &papers, 1);
    a.connected(B).await;
    assert_eq!(listed(&a), b.handle.own_key(), "the key in use is adopted");
    b.handle.stop().await;

    // A certificate that was renewed while the daemon was stopped is adopted too.
    let renewed = reissue(&papers);
    let mut b = start_b(&mut town, &papers, 1);
    a.connected(B).await;
    assert_eq!(listed(&a), Some(renewed));

    // The invitation of a replacement disconnects the former host.
    let invited = reissue(&papers);
    a.handle.change_keys(|keys| keys.set("b", invited, Some(unix_now()), unix_now())).unwrap();
    a.disconnected(B).await;
    await_refusal(&mut b, KeyObjection::Retired).await;
    b.handle.stop().await;

    let address = town.addresses[0].to_string();
    let redeem = async || {
        let material = TlsMaterial::load(&papers.paths(B), "b", "main").unwrap();
        Visitor { material, cluster: "main", name: "b" }.redeem("a", &address).await.unwrap()
    };
    assert!(redeem().await.unwrap().1.contains("expired before it was used"));
    let mut b = start_b(&mut town, &papers, 2);
    await_refusal(&mut b, KeyObjection::InvitationExpired).await;
    b.handle.stop().await;

    let invited = reissue(&papers);
    a.handle.change_keys(|keys| keys.set("b", invited, Some(unix_now() + 600), unix_now())).unwrap();
    assert_eq!(redeem().await, None);
    assert_eq!(a.handle.keys().borrow().invitation_of("b"), None, "an invitation in use does not expire");

    // Another host with a valid certificate is refused until the operator names its key.
    let other = reissue(&papers);
    let mut b = start_b(&mut town, &papers, 3);
    await_refusal(&mut b, KeyObjection::Unlisted).await;
    a.handle.change_keys(|keys| keys.set("b", other, None, unix_now())).unwrap();
    b.connected(A).await;
    b.handle.send(A, &text("admitted"));
    assert_eq!(a.received(B).await, text("admitted"));
}

#[test]
fn a_renewal_that_was_interrupted_between_its_files_still_loads() {
    let papers = Papers::new();
    let paths = papers.paths(B);
    let read = || [&paths.certificate, &paths.key].map(|path| std::fs::read_to_string(path).unwrap());
    let (before, _, after) = (read(), reissue(&papers), read());
    std::fs::write(&paths.key, format!("{}\n{}", before[1], after[1])).unwrap();
    for [certificate, _] in [before, after] {
        std::fs::write(&paths.certificate, certificate).unwrap();
        let loaded = TlsMaterial::load(&paths, "b", "main").unwrap();
        assert_eq!(loaded.key(), show(&paths.certificate).unwrap().key);
    }
}

#[test]
fn a_change_of_any_loaded_file_is_noticed() {
    let papers = Papers::new();
    let paths = papers.paths(B);
    for path in [&paths.ca, &paths.certificate, &paths.key] {
        let loaded = TlsMaterial::load(&paths, "b", "main").unwrap();
        assert!(loaded.is_saved_in(&paths).unwrap());
        std::fs::write(path, std::fs::read_to_string(path).unwrap() + "\n").unwrap();
        assert!(!loaded.is_saved_in(&paths).unwrap(), "{}", path.display());
    }
}
