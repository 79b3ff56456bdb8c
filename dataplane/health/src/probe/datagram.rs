//! UDP and DNS probes. A closed port is detected through ICMP.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use guideway_plan::health::{DnsProbe, Exchange};
use guideway_plan::plan::ProxyVersion;
use tokio::net::UdpSocket;

use super::send_expect::end_of_expected;
use super::{Failure, Sources, proxy_header};

/// Size of the receive buffer.
const DATAGRAM_BYTES: usize = 4096;

/// The DNS query ID. It can be constant because each query has its own connected socket.
const ID: [u8; 2] = [0x47, 0x57];

/// Sends a datagram and waits for the expected response, ignoring others.
pub(super) async fn exchange(
    target: SocketAddr,
    sources: Sources,
    proxy: Option<ProxyVersion>,
    exchange: &Exchange,
) -> Result<(), Failure> {
    let (socket, header) = connect(target, sources, proxy).await?;
    let broken = |source| Failure::Broken { target, source };
    let datagram = [header.as_slice(), &exchange.send].concat();
    socket.send(&datagram).await.map_err(broken)?;
    let mut response = vec![0; DATAGRAM_BYTES];
    loop {
        let read = socket.recv(&mut response).await.map_err(broken)?;
        if end_of_expected(response.get(..read).unwrap_or_default(), exchange).is_some() {
            return Ok(());
        }
    }
}

/// Sends an SOA query. NOERROR and NXDOMAIN pass; any other RCODE fails.
pub(super) async fn query_dns(
    target: SocketAddr,
    sources: Sources,
    proxy: Option<ProxyVersion>,
    dns: &DnsProbe,
) -> Result<(), Failure> {
    let (socket, header) = connect(target, sources, proxy).await?;
    let broken = |source| Failure::Broken { target, source };
    let datagram = [header.as_slice(), &encode_query(&dns.name)].concat();
    socket.send(&datagram).await.map_err(broken)?;
    let mut response = vec![0; DATAGRAM_BYTES];
    loop {
        let read = socket.recv(&mut response).await.map_err(broken)?;
        match code(response.get(..read).unwrap_or_default()) {
            None => {}
            // NOERROR and NXDOMAIN.
            Some(0 | 3) => return Ok(()),
            Some(code) => return Err(Failure::Dns { target, code }),
        }
    }
}

/// A connected socket, and the PROXY header of its datagrams.
pub(super) async fn connect(
    target: SocketAddr,
    sources: Sources,
    proxy: Option<ProxyVersion>,
) -> Result<(UdpSocket, Vec<u8>), Failure> {
    let local = |source| Failure::Local { target, source };
    let any = match target {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let from = sources.for_target(target).unwrap_or(any);
    let socket = UdpSocket::bind((from, 0)).await.map_err(local)?;
    let connected = socket.connect(target).await;
    connected.map_err(|source| Failure::Connect { target, source })?;
    let header = proxy_header::for_datagram(proxy, socket.local_addr().map_err(local)?, target);
    Ok((socket, header))
}

/// Encodes a query (RFC 1035, 4.1): recursion not desired, type SOA, class IN.
fn encode_query(name: &str) -> Vec<u8> {
    let mut query = ID.to_vec();
    query.extend([0, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.').filter(|label| !label.is_empty()) {
        // Validation has bounded labels to 63 bytes.
        query.push(u8::try_from(label.len().min(63)).unwrap_or(63));
        query.extend(label.bytes().take(63));
    }
    query.extend([0, 0, 6, 0, 1]);
    query
}

/// The RCODE of a response to our query; `None` for any other datagram.
fn code(response: &[u8]) -> Option<u8> {
    let is_ours = response.starts_with(&ID) && response.get(2)? & 0x80 != 0;
    is_ours.then_some(response.get(3)? & 0x0f)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_encoding_follows_rfc_1035() {
        let expected = b"\x47\x57\0\0\0\x01\0\0\0\0\0\0\x02db\x04test\0\0\x06\0\x01";
        assert_eq!(encode_query("db.test"), expected);
        assert_eq!(encode_query("").len(), 17);
    }

    #[test]
    fn rcode_requires_matching_response() {
        assert_eq!(code(&[0x47, 0x57, 0x84, 0x03, 0, 0]), Some(3));
        assert_eq!(code(&[0x47, 0x57, 0x04, 0x03]), None, "a query");
        assert_eq!(code(&[0x47, 0x58, 0x84, 0x03]), None, "wrong ID");
        assert_eq!(code(&[0x47, 0x57, 0x84]), None);
    }
}
