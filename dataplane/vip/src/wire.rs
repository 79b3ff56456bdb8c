//! Bytes on the segment: authenticated heartbeat datagrams, ARP (RFC 826, RFC 5227) and neighbour discovery (RFC 4861).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::core::{Heartbeat, Mac};

/// Begins every heartbeat: a magic number and the format version.
const HEADER: &[u8; 4] = b"GWH1";
/// Begins a routed heartbeat, which has the addresses with a hook, if any.
const ROUTED_HEADER: &[u8; 4] = b"GWR1";
/// Begins the flow records and peer probes of kernel forwarding, which use the same port.
const RECORD_HEADER: &[u8; 4] = b"GWM1";
/// Follows the body if the sender has a leader.
const HAS_LEADER: &[u8] = &[1];
const TAG_BYTES: usize = 32;
/// Most bytes of a heartbeat's body, so that a datagram fits the smallest IPv6 MTU.
const BODY_BYTES: usize = 1150;

/// How a heartbeat travels.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    Link,
    Routed,
}

impl Scope {
    fn header(self) -> &'static [u8] {
        match self {
            Scope::Link => HEADER,
            Scope::Routed => ROUTED_HEADER,
        }
    }
}

/// The key with which members authenticate heartbeats.
#[derive(Clone)]
pub struct HeartbeatKey {
    signing: hmac::Key,
    /// Also accepted, during a rotation of the CA.
    standby: Option<hmac::Key>,
}

impl HeartbeatKey {
    /// From a secret that every member has.
    pub fn new(secret: &[u8]) -> HeartbeatKey {
        HeartbeatKey {
            signing: hmac::Key::new(HMAC_SHA256, secret),
            standby: None,
        }
    }

    /// Also accepts heartbeats that were authenticated with this secret.
    #[must_use]
    pub fn accepting(self, secret: Option<&[u8]>) -> HeartbeatKey {
        let standby = secret.map(|secret| hmac::Key::new(HMAC_SHA256, secret));
        HeartbeatKey { standby, ..self }
    }

    /// The datagrams of a heartbeat, each with some of its records: header, postcard body, HMAC-SHA256 of both.
    pub fn seal(&self, heartbeat: Heartbeat) -> Vec<Vec<u8>> {
        self.seal_with(Scope::Link, heartbeat, false)
    }

    /// The heartbeat in a datagram, if a member sealed it.
    pub fn open(&self, datagram: &[u8]) -> Option<Heartbeat> {
        Some(self.open_with(Scope::Link, datagram)?.0)
    }

    pub(crate) fn seal_with(&self, scope: Scope, mut heartbeat: Heartbeat, has_leader: bool) -> Vec<Vec<u8>> {
        // Serialising these types into memory cannot fail; an empty body would be rejected.
        let body = postcard::to_allocvec(&heartbeat).unwrap_or_default();
        let records = heartbeat.records.len();
        if body.len() <= BODY_BYTES || records <= 1 {
            let signed = [scope.header(), &body, if has_leader { HAS_LEADER } else { &[] }].concat();
            return vec![[&signed, hmac::sign(&self.signing, &signed).as_ref()].concat()];
        }
        let all = std::mem::take(&mut heartbeat.records);
        let parts = all
            .chunks(records.div_ceil(body.len() / BODY_BYTES + 1))
            .map(|records| Heartbeat {
                records: records.to_vec(),
                ..heartbeat.clone()
            });
        parts.flat_map(|part| self.seal_with(scope, part, has_leader)).collect()
    }

    /// Also returns whether the sender has a leader.
    pub(crate) fn open_with(&self, scope: Scope, datagram: &[u8]) -> Option<(Heartbeat, bool)> {
        let (signed, tag) = datagram.split_at(datagram.len().checked_sub(TAG_BYTES)?);
        let body = signed.strip_prefix(scope.header())?;
        let mut keys = std::iter::once(&self.signing).chain(&self.standby);
        keys.find(|key| hmac::verify(key, signed, tag).is_ok())?;
        let (heartbeat, rest) = postcard::take_from_bytes(body).ok()?;
        Some((heartbeat, rest.starts_with(HAS_LEADER)))
    }
}

/// Whether a datagram is meant for the forwarding program. It reaches the heartbeat socket while that program is not attached.
pub(crate) fn is_flow_record(datagram: &[u8]) -> bool {
    datagram.starts_with(RECORD_HEADER)
}

pub(crate) fn is_routed_heartbeat(datagram: &[u8]) -> bool {
    datagram.starts_with(ROUTED_HEADER)
}

/// A host that says, by ARP or NDP, that an address is its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The address.
    pub address: IpAddr,
    /// The host's MAC address; zeros if the message has none.
    pub mac: Mac,
    /// Whether it answers a request of this node.
    pub is_answer: bool,
}

/// EtherType, hardware type, protocol type and the two address lengths.
const ARP: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
const ARP_REPLY: [u8; 2] = [0, 2];

/// An Ethernet frame that asks for `target`. With `sender` unspecified it is a probe, with `sender` equal to `target` an announcement.
pub fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let parts: [&[u8]; 8] = [
        &[0xff; 6],
        &mac,
        &ARP,
        &ARP_REQUEST,
        &mac,
        &sender.octets(),
        &[0; 6],
        &target.octets(),
    ];
    parts.concat()
}

/// The sender of an ARP frame that the interface with the MAC address `own` has received.
pub fn parse_arp(frame: &[u8], own: Mac) -> Option<Neighbour> {
    let frame: &[u8; 42] = frame.first_chunk()?;
    let address = Ipv4Addr::from(<[u8; 4]>::try_from(&frame[28..32]).ok()?);
    (frame[12..20] == ARP && !address.is_unspecified()).then_some(Neighbour {
        address: address.into(),
        mac: frame[22..28].try_into().ok()?,
        is_answer: frame[20..22] == ARP_REPLY && frame[..6] == own,
    })
}

/// An ICMPv6 echo request. The kernel fills in the checksums of all ICMPv6 messages.
pub(crate) const ECHO_REQUEST: [u8; 8] = [128, 0, 0, 0, b'g', b'w', 0, 0];
const ECHO_REPLY: u8 = 129;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
const SOURCE_MAC: [u8; 2] = [1, 1];
const TARGET_MAC: [u8; 2] = [2, 1];

/// A neighbour solicitation, and the multicast address to send it to.
pub(crate) fn solicitation(mac: Mac, target: Ipv6Addr) -> (Vec<u8>, Ipv6Addr) {
    let parts: [&[u8]; 4] = [
        &[SOLICITATION, 0, 0, 0, 0, 0, 0, 0],
        &target.octets(),
        &SOURCE_MAC,
        &mac,
    ];
    let prefix = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits();
    (
        parts.concat(),
        Ipv6Addr::from_bits(prefix | (target.to_bits() & 0xff_ffff)),
    )
}

/// An unsolicited neighbour advertisement. Without Override, hosts would keep the previous owner's MAC address for seconds.
pub fn advertisement(mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    let parts: [&[u8]; 4] = [
        &[ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0],
        &target.octets(),
        &TARGET_MAC,
        &mac,
    ];
    parts.concat()
}

/// The host behind a neighbour advertisement, or behind a reply to `ECHO_REQUEST` that came from `source`.
pub fn parse_icmp6(message: &[u8], source: Ipv6Addr) -> Option<Neighbour> {
    let (header, rest) = message.split_first_chunk::<8>()?;
    if header[0] == ECHO_REPLY && header[4..] == ECHO_REQUEST[4..] {
        return source.is_unicast_link_local().then_some(Neighbour {
            address: source.into(),
            mac: Mac::default(),
            is_answer: true,
        });
    }
    let (target, options) = rest
        .split_first_chunk::<16>()
        .filter(|_| header[..2] == [ADVERTISEMENT, 0])?;
    let mac = options.strip_prefix(&TARGET_MAC).and_then(|rest| rest.first_chunk());
    Some(Neighbour {
        address: Ipv6Addr::from(*target).into(),
        mac: mac.copied().unwrap_or_default(),
        is_answer: header[4] & SOLICITED != 0,
    })
}

#[cfg(test)]
mod tests {
    use guideway_plan::floating::MoveReason;
    use guideway_plan::{Incarnation, NodeId};

    use super::*;
    use crate::core::{Echo, Record, Role};

    fn heartbeat(addresses: u128) -> Heartbeat {
        let echo = |node| Echo {
            node: NodeId(node),
            incarnation: Incarnation(u64::MAX),
            sent_us: 1 << 50,
        };
        let record = |number| Record {
            address: Ipv6Addr::from_bits(number).into(),
            role: Role::Owner {
                epoch: 70_000,
                reason: MoveReason::OwnerLost,
                handover: None,
            },
            supports: None,
        };
        Heartbeat {
            sender: echo(1),
            applied: Some(9),
            echoes: (2..8).map(echo).collect(),
            records: (0..addresses).map(record).collect(),
        }
    }

    #[test]
    fn a_long_heartbeat_is_split_into_datagrams_that_need_no_fragments() {
        let (key, whole) = (HeartbeatKey::new(b"secret"), heartbeat(1024));
        let datagrams = key.seal(whole.clone());
        assert!(datagrams.iter().all(|datagram| datagram.len() <= 1280 - 48));
        let parts = datagrams.iter().map(|datagram| key.open(datagram).expect("authentic"));
        assert_eq!(parts.flat_map(|part| part.records).collect::<Vec<_>>(), whole.records);
    }

    #[test]
    fn a_changed_truncated_or_foreign_heartbeat_is_rejected() {
        let key = HeartbeatKey::new(b"secret");
        let datagram = key.seal(heartbeat(2)).remove(0);
        assert_eq!(HeartbeatKey::new(b"other cluster").open(&datagram), None);
        for place in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[place] ^= 1;
            assert_eq!((key.open(&changed), key.open(&datagram[..place])), (None, None));
        }
    }

    #[test]
    fn announcements_name_their_sender_and_probes_do_not() {
        let (mac, v4, v6) = ([2, 0, 0, 0, 0, 1], Ipv4Addr::new(192, 0, 2, 7), Ipv6Addr::LOCALHOST);
        let found = |address: IpAddr| {
            Some(Neighbour {
                address,
                mac,
                is_answer: false,
            })
        };
        assert_eq!(parse_arp(&arp_request(mac, v4, v4), [0; 6]), found(v4.into()));
        assert_eq!(parse_arp(&arp_request(mac, Ipv4Addr::UNSPECIFIED, v4), [0; 6]), None);
        assert_eq!(parse_icmp6(&advertisement(mac, v6), v6), found(v6.into()));
        assert_eq!(parse_icmp6(&solicitation(mac, v6).0, v6), None);
    }
}
