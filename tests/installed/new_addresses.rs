//! All hosts move to another network while their daemons run.

use crate::hosts::{self, Hosts};
use crate::support::{HEALTHY_WITHIN, NODES, await_healthy, invite, refused};

const MOVE: &str = "pgfo member move node1=10.1.0.1 node2=10.1.0.2 node3=10.1.0.3";

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn all_members_move_to_new_addresses_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = Hosts::boot(&NODES, &hosts::package(dir.path(), None));
    hosts.run_on_each(&NODES, "dpkg -i pgfo_*.deb");
    hosts.run("node1", "pgfo init --cluster main --address 10.0.0.1 --replication quorum --yes");
    invite(&hosts, "node2", "");
    invite(&hosts, "node3", "");
    await_healthy(&hosts, "the setup");
    refused(&hosts, "node1", MOVE, 5, "nothing was changed");

    hosts.run_on_each(
        &NODES,
        "ip address flush dev eth0 && ip address add 10.1.0.${HOSTNAME#node}/24 dev eth0",
    );
    for host in NODES {
        hosts.await_run(
            host,
            "the advice",
            "[[ $(pgfo status --json) == *'pgfo member move'* ]]",
            HEALTHY_WITHIN,
        );
    }
    // The next command corrects a mistyped address.
    hosts.run("node1", "pgfo member move node2=10.1.0.22");
    hosts.run_on_each(&NODES, MOVE);
    for host in NODES {
        let follows = "runuser -u postgres -- psql -Atc \"SELECT NOT pg_is_in_recovery() OR current_setting('primary_conninfo') ~ '=10.1.0'\"";
        hosts.await_run(host, "the new upstream", &format!("{follows} | grep -x t"), HEALTHY_WITHIN);
    }
    await_healthy(&hosts, "the move");
    hosts.run("node2", MOVE);
    for host in NODES {
        hosts.await_run(
            host,
            "the end of the move",
            "test ! -e /var/lib/pgfo/main.moves.json",
            HEALTHY_WITHIN,
        );
    }
}
