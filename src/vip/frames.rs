//! Builds and parses the Ethernet frames for the virtual address: ARP (RFC 826, RFC 5227), neighbor discovery (RFC 4861) and TCP
//! resets and acknowledgements (RFC 9293).

use etherparse::icmpv6::NeighborAdvertisementHeader;
use etherparse::{
    ArpEthIpv4Packet, ArpOperation, EtherType, Ethernet2Header, Icmpv6Type, LaxPacketHeaders, NetHeaders,
    PacketBuilder, TcpHeader, TransportHeader,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

pub(super) type Mac = [u8; 6];

const BROADCAST: Mac = [0xff; 6];
/// Neighbor discovery requires this hop limit.
const HOP_LIMIT: u8 = 255;

pub(super) fn mac_text(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// Returns the frames that point the neighbors' caches at `mac`. Some routers learn only from ARP requests, others only from replies.
pub(super) fn announcement(mac: Mac, ip: IpAddr) -> Vec<Vec<u8>> {
    match ip {
        IpAddr::V4(ip) => {
            vec![
                arp(ArpOperation::REQUEST, (mac, ip), ([0; 6], ip)),
                arp(ArpOperation::REPLY, (mac, ip), (mac, ip)),
            ]
        }
        IpAddr::V6(ip) => {
            let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
            // The flag makes a neighbor replace the link-layer address that it has cached.
            let flags = NeighborAdvertisementHeader { router: false, solicited: false, r#override: true };
            vec![discovery(Icmpv6Type::NeighborAdvertisement(flags), (mac, ip), all_nodes, ip)]
        }
    }
}

/// Returns a frame that asks which host has `ip`, and changes no neighbor's entry for `ip`. IPv6 needs another address of this host
/// as the sender.
pub(super) fn probe(mac: Mac, own: Option<IpAddr>, ip: IpAddr) -> Option<Vec<u8>> {
    match (ip, own) {
        (IpAddr::V4(ip), _) => Some(arp(ArpOperation::REQUEST, (mac, Ipv4Addr::UNSPECIFIED), ([0; 6], ip))),
        (IpAddr::V6(ip), Some(IpAddr::V6(own))) => {
            let [.., high, low] = ip.segments();
            let solicited_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low);
            Some(discovery(Icmpv6Type::NeighborSolicitation, (mac, own), solicited_nodes, ip))
        }
        (IpAddr::V6(_), _) => None,
    }
}

/// Returns the sender of a frame that claims `ip`.
pub(super) fn claimant(frame: &[u8], ip: IpAddr) -> Option<Mac> {
    let headers = LaxPacketHeaders::from_ethernet(frame).ok()?;
    let claimed = match (headers.net?, headers.transport.and_then(TransportHeader::icmpv6)) {
        (NetHeaders::Arp(arp), _) => IpAddr::from(arp.try_eth_ipv4().ok()?.sender_ipv4),
        (NetHeaders::Ipv6(..), Some(icmp))
            if matches!(icmp.icmp_type, Icmpv6Type::NeighborAdvertisement(_)) =>
        {
            IpAddr::from(*headers.payload.slice().first_chunk::<16>()?)
        }
        _ => return None,
    };
    (claimed == ip).then_some(headers.link?.ethernet2()?.source)
}

/// The connections that a host without the address refuses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refused {
    New,
    All,
}

/// Returns the reset that answers a TCP segment for `ip`, if the frame was sent to `mac`. The frame may be cut off after the headers.
pub(super) fn reset(frame: &[u8], mac: Mac, ip: IpAddr, refused: Refused) -> Option<Vec<u8>> {
    let headers = LaxPacketHeaders::from_ethernet(frame).ok()?;
    let (ethernet, tcp) = (headers.link?.ethernet2()?, headers.transport?.tcp()?);
    let (client, server, length): (IpAddr, IpAddr, _) = match headers.net? {
        NetHeaders::Ipv4(v4, _) => (v4.source.into(), v4.destination.into(), v4.payload_len().ok()?),
        NetHeaders::Ipv6(v6, _) => (v6.source.into(), v6.destination.into(), v6.payload_length),
        NetHeaders::Arp(_) => return None,
    };
    if ethernet.destination != mac || server != ip || tcp.rst || refused == Refused::New && !tcp.syn {
        return None;
    }
    let mut reset = TcpHeader { rst: true, ..TcpHeader::new(tcp.destination_port, tcp.source_port, 0, 0) };
    if tcp.ack {
        reset.sequence_number = tcp.acknowledgment_number;
    } else {
        let used =
            u32::from(length.checked_sub(tcp.header_len_u16())?) + u32::from(tcp.syn) + u32::from(tcp.fin);
        reset.ack = true;
        reset.acknowledgment_number = tcp.sequence_number.wrapping_add(used);
    }
    segment((mac, ip), (ethernet.source, client), reset)
}

/// Returns an IP packet with a TCP segment that acknowledges nothing, or `None` if the addresses are of different families.
pub(super) fn tickle(server: SocketAddr, client: SocketAddr) -> Option<Vec<u8>> {
    // The window is not zero, because a live connection must not be slowed down.
    let tcp = TcpHeader { ack: true, ..TcpHeader::new(server.port(), client.port(), 0, u16::MAX) };
    Some(segment((BROADCAST, server.ip()), (BROADCAST, client.ip()), tcp)?.split_off(Ethernet2Header::LEN))
}

fn segment(from: (Mac, IpAddr), to: (Mac, IpAddr), tcp: TcpHeader) -> Option<Vec<u8>> {
    let ethernet = PacketBuilder::ethernet2(from.0, to.0);
    let packet = match (from.1, to.1) {
        (IpAddr::V4(from), IpAddr::V4(to)) => ethernet.ipv4(from.octets(), to.octets(), HOP_LIMIT),
        (IpAddr::V6(from), IpAddr::V6(to)) => ethernet.ipv6(from.octets(), to.octets(), HOP_LIMIT),
        _ => return None,
    };
    let mut frame = Vec::new();
    packet.tcp_header(tcp).write_to_vec(&mut frame, &[]).expect("an empty segment fits into a packet");
    Some(frame)
}

fn arp(operation: ArpOperation, sender: (Mac, Ipv4Addr), target: (Mac, Ipv4Addr)) -> Vec<u8> {
    let ethernet = Ethernet2Header { source: sender.0, destination: BROADCAST, ether_type: EtherType::ARP };
    let arp = ArpEthIpv4Packet {
        operation,
        sender_mac: sender.0,
        sender_ipv4: sender.1.octets(),
        target_mac: target.0,
        target_ipv4: target.1.octets(),
    };
    [&ethernet.to_bytes()[..], &arp.to_bytes()].concat()
}

/// Returns a solicitation or an advertisement for the multicast group `to`.
fn discovery(kind: Icmpv6Type, (mac, from): (Mac, Ipv6Addr), to: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    // The option carries the link-layer address of the source or of the target.
    let option = if kind == Icmpv6Type::NeighborSolicitation { 1 } else { 2 };
    let body = [&target.octets()[..], &[option, 1], &mac].concat();
    let [.., a, b, c, d] = to.octets();
    let packet =
        PacketBuilder::ethernet2(mac, [0x33, 0x33, a, b, c, d]).ipv6(from.octets(), to.octets(), HOP_LIMIT);
    let mut frame = Vec::new();
    packet.icmpv6(kind).write_to_vec(&mut frame, &body).expect("24 bytes fit into a packet");
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = [2, 0, 0, 0, 0, 1];
    const OTHER: Mac = [2, 0, 0, 0, 0, 2];

    fn syn() -> TcpHeader {
        TcpHeader { syn: true, ..TcpHeader::new(49152, 5432, u32::MAX, 0) }
    }

    /// Routers and clients have accepted exactly these frames from release 0.6.0.
    #[test]
    fn the_frames_keep_their_bytes() {
        let mut lines = String::new();
        for pair in [["10.0.0.100", "10.0.0.9"], ["fd00::100", "fd00::9"]] {
            let [ip, client] = pair.map(|ip| ip.parse::<IpAddr>().unwrap());
            let mut frames = announcement(OWN, ip);
            frames.extend(probe(OWN, Some(client), ip));
            frames.extend(tickle((ip, 5432).into(), (client, 49152).into()));
            for tcp in [syn(), TcpHeader { syn: false, ack: true, acknowledgment_number: 7, ..syn() }] {
                frames.extend(reset(
                    &segment((OTHER, client), (OWN, ip), tcp).unwrap(),
                    OWN,
                    ip,
                    Refused::All,
                ));
            }
            for frame in frames {
                lines.extend(frame.iter().map(|byte| format!("{byte:02x}")).chain(["\n".to_owned()]));
            }
        }
        assert_eq!(lines, include_str!("frames.hex"));
    }

    /// The tests in network namespaces show that Linux accepts the frames. This one covers the frames that must be ignored.
    #[test]
    fn only_frames_for_the_address_are_answered() {
        let reset = |frame: &[u8], mac, ip| reset(frame, mac, ip, Refused::All);
        for pair in [["10.0.0.100", "10.0.0.9"], ["fd00::100", "fd00::9"]] {
            let [ip, client] = pair.map(|ip| ip.parse::<IpAddr>().unwrap());
            for frame in announcement(OTHER, ip) {
                assert_eq!((claimant(&frame, ip), claimant(&frame, client)), (Some(OTHER), None));
                assert_eq!(reset(&frame, OWN, ip), None);
            }
            assert_eq!(claimant(&probe(OTHER, Some(client), ip).unwrap(), ip), None);

            let frame = segment((OTHER, client), (OWN, ip), syn()).unwrap();
            let answer = reset(&frame, OWN, ip).unwrap();
            assert_eq!(reset(&answer, OTHER, client), None, "a reset is never answered");
            assert_eq!((reset(&frame, OTHER, ip), reset(&frame, OWN, client)), (None, None));
            for end in 0..frame.len() {
                assert_eq!((reset(&frame[..end], OWN, ip), claimant(&frame[..end], ip)), (None, None));
            }
        }
    }
}
