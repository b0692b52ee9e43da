//! Passes the list of the connections to the virtual address from the primary to its possible successors. A host that is lost cannot
//! end its connections, so the next holder of the address does that.

use crate::reports::Reports;
use pgfo_api::vip::{CLIENTS_FILE, VipSettings};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{ClientAccess, MemberId};
use pgfo_system::blocking::blocking;
use pgfo_system::proc::{self, TcpNetEntry, TcpState};
use slog::{Logger, warn};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

/// A connection that is younger than this may be missing from the list.
const INTERVAL: Duration = Duration::from_millis(500);
/// A longer list would not fit into a report.
const CLIENTS_MAX: usize = 15_000;
/// In each of these states, the client may still be waiting.
const OPEN_STATES: [TcpState; 3] = [TcpState::Established, TcpState::FinWait1, TcpState::LastAck];

/// The clients of PostgreSQL, and those of other services on the address, such as a pooler, each with the service's port.
type Clients = (Vec<SocketAddr>, Vec<(u16, SocketAddr)>);

/// Runs for as long as the daemon does.
pub(crate) async fn share(
    mut config: watch::Receiver<Config>,
    view: watch::Receiver<MemberView>,
    reports: Reports,
    logger: Logger,
) {
    let (mut former, mut written, mut failure) = (None::<MemberId>, None, None);
    loop {
        let (server, file) = {
            let config = config.borrow_and_update();
            let port = VipSettings::of(&config).and_then(|settings| settings.port);
            let server =
                config.active_vip().zip(port).map(|(vip, port)| SocketAddr::new(vip.address.ip, port));
            (server, config.node.run_directory.join(CLIENTS_FILE))
        };
        let Some(server) = server else {
            if config.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        };
        let round = async {
            former = view.borrow().primary().filter(|primary| *primary != view.borrow().me()).or(former);
            let theirs = former.map(|member| reports.of(member)).and_then(|report| {
                Some((
                    report.vip_clients.get()?.clone(),
                    report.vip_other_clients.get().cloned().unwrap_or_default(),
                ))
            });
            if let Some(clients) = theirs.filter(|new| written.as_ref() != Some(new)) {
                let others = clients.1.iter().map(|(port, client)| format!("{client} {port}\n"));
                let text: String =
                    clients.0.iter().map(|client| format!("{client}\n")).chain(others).collect();
                // The file is useless after a reboot, so it is not flushed.
                let new = file.with_extension("new");
                blocking(move || std::fs::write(&new, text).and_then(|()| std::fs::rename(new, file)))
                    .await
                    .map_err(|why| why.to_string())?;
                written = Some(clients);
            }
            if is_serving(&view.borrow()) {
                let (clients, others) =
                    blocking(move || clients_of(server)).await.map_err(|why| why.to_string())?;
                // A member that has stopped serving has closed connections whose clients may not have heard of that.
                if is_serving(&view.borrow()) {
                    reports.publish(|own| &mut own.vip_clients, clients);
                    reports.publish(|own| &mut own.vip_other_clients, others);
                }
            }
            Ok::<(), String>(())
        };
        if let Err(why) = round.await
            && failure.as_ref() != Some(&why)
        {
            warn!(logger, "could not pass on the connections to the virtual address"; "why" => &*failure.insert(why));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn is_serving(view: &MemberView) -> bool {
    let is_cut_off = view.reach_of(view.me()).is_some_and(|it| it.clients == ClientAccess::InterfaceDown);
    view.primary() == Some(view.me()) && view.is_writable() && !is_cut_off
}

/// Returns the clients that are connected to the address of `server`, sorted.
fn clients_of(server: SocketAddr) -> io::Result<Clients> {
    let table = if server.is_ipv4() { "tcp" } else { "tcp6" };
    let (mut clients, mut others) = Clients::default();
    for socket in proc::tcp_sockets("self", table)? {
        let TcpNetEntry { local_address: local, remote_address: remote, state, .. } = socket?;
        if OPEN_STATES.contains(&state) && local.ip() == server.ip() {
            match local.port() {
                port if port == server.port() => clients.push(remote),
                port => others.push((port, remote)),
            }
        }
    }
    // While other sockets open or close, the kernel can repeat a line. A line that it omits appears in a later round.
    clients.sort_unstable();
    clients.dedup();
    clients.truncate(CLIENTS_MAX);
    others.sort_unstable();
    others.dedup();
    // These entries are longer.
    others.truncate((CLIENTS_MAX - clients.len()) * 2 / 3);
    Ok((clients, others))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn the_clients_of_other_ports_are_listed_apart() {
        let [server, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [client, pooled] =
            [&server, &other].map(|it| TcpStream::connect(it.local_addr().unwrap()).unwrap());
        let _accepted = [&server, &other].map(|it| it.accept().unwrap());
        let pooled = (other.local_addr().unwrap().port(), pooled.local_addr().unwrap());
        let mut rounds = (0..10).map(|_| clients_of(server.local_addr().unwrap()).unwrap());
        let complete = rounds.find(|(clients, others)| !clients.is_empty() && others.contains(&pooled));
        assert_eq!(complete.unwrap().0, [client.local_addr().unwrap()]);
    }
}
