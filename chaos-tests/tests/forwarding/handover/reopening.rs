//! A client cannot open a connection through the flow of one that was handed over, and so cannot write the PROXY header itself.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::traffic::connect_from;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use super::TIMEOUT;

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

pub(super) fn assert_every_connection_begins_in_the_proxy(site: &Site) {
    let mut route = Route::with_preamble(site, Preamble::ProxyHeader);
    route.inherits_mode = false;
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    let bind = || TcpListener::bind(("::", route.port)).expect("a free port");
    let listener = site.lab.inside(ENDPOINTS[0], bind);
    SockRef::from(&listener)
        .set_read_timeout(Some(TIMEOUT))
        .expect("it is not zero");
    route.apply(site);
    site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
    syn_from_the_same_port(site, &route, &listener);
    replay_of_the_endpoint_s_cookie(site, &route, &listener);
}

fn syn_from_the_same_port(site: &Site, route: &Route, listener: &TcpListener) {
    let (client, server, _) = hand_over(site, route, listener);
    let address = client.local_addr().expect("an address");
    close_unnoticed(site, ENDPOINTS[0], server);
    close_unnoticed(site, OUTSIDE, client);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&address.into()).expect("the port is free");
    // With a low TTL the node cannot tell whether the endpoint's answer is about the old connection.
    socket.set_ttl_v4(8).expect("a TTL");
    (socket.connect_timeout(&route.target(IPV4).into(), TIMEOUT)).expect("a new connection");
    let mut client = TcpStream::from(socket);
    client.write_all(&route.preamble.encode(address)).expect("room");
    accept_with_header(listener);
}

fn replay_of_the_endpoint_s_cookie(site: &Site, route: &Route, listener: &TcpListener) {
    let cookies = |mode: u8| (site.lab).must(ENDPOINTS[0], &format!("echo {mode} >/proc/sys/net/ipv4/tcp_syncookies"));
    cookies(2);
    let raw = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP)).expect("root");
    (raw.connect(&route.target(IPV4).into())).expect("a route");
    raw.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
    let (mut client, mut server, length) = hand_over(site, route, listener);
    // The endpoint has then sent as much as it has received, so the node shifts the client's numbers.
    let mut bytes = vec![7; length];
    server.write_all(&bytes).expect("room");
    client.read_exact(&mut bytes).expect("the greeting");
    for round in 0..3 {
        client.write_all(&vec![round; length]).expect("room");
        server.read_exact(&mut bytes).expect("the request");
        server.write_all(&bytes).expect("room");
        client.read_exact(&mut bytes).expect("the echo");
        assert_eq!(bytes, vec![round; length]);
    }
    let ends = [client.local_addr(), client.peer_addr()].map(|address| address.expect("an address"));
    close_unnoticed(site, ENDPOINTS[0], server);
    let [of_node, of_client] = numbers_after_handshake(&raw, ends);
    // The endpoint got a header of another length in place of the client's.
    let [sent, received] =
        [route.preamble.encode(ends[0]).len(), length].map(|bytes| u32::try_from(bytes).expect("short"));
    let numbers = [of_client.wrapping_add(sent).wrapping_sub(received), of_node];
    (raw.send(&segment(ends, numbers, b"PROXY TCP4 192.0.2.66 192.0.2.1 1 1\r\n"))).expect("room");
    // The next connection that the endpoint accepts must be this one.
    hand_over(site, route, listener);
    cookies(1);
}

/// Returns the client's and the server's socket after the header, and the header's length.
fn hand_over(site: &Site, route: &Route, listener: &TcpListener) -> (TcpStream, TcpStream, usize) {
    let from = SocketAddr::new(site.host(OUTSIDE)[IPV4], 0);
    let mut client = connect_from(route.target(IPV4), from).expect("a connection");
    client.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
    let address = client.local_addr().expect("an address");
    client.write_all(&route.preamble.encode(address)).expect("room");
    let (server, length) = accept_with_header(listener);
    route.handed_over(site, address);
    (client, server, length)
}

/// Skips the empty connections with which the nodes probe an endpoint.
#[track_caller]
fn accept_with_header(listener: &TcpListener) -> (TcpStream, usize) {
    loop {
        let (mut server, _) = listener.accept().expect("the node connects");
        let mut header = [0; 16];
        if server.read_exact(&mut header).is_ok() {
            assert!(header.starts_with(SIGNATURE), "{:?}", String::from_utf8_lossy(&header));
            let mut rest = vec![0; u16::from_be_bytes([header[14], header[15]]).into()];
            server.read_exact(&mut rest).expect("the addresses");
            return (server, header.len() + rest.len());
        }
    }
}

/// Aborts a connection in a box, and drops the reset.
fn close_unnoticed(site: &Site, number: u8, stream: TcpStream) {
    let [own, peer] = [stream.local_addr(), stream.peer_addr()].map(|address| address.expect("an address").port());
    let chain = "add table inet unnoticed; add chain inet unnoticed output { type filter hook output priority 0; }";
    let rule = format!("add rule inet unnoticed output tcp sport {own} tcp dport {peer} tcp flags & rst == rst drop");
    site.lab.must(number, &format!("nft '{chain}; {rule}'"));
    SockRef::from(&stream)
        .set_linger(Some(Duration::ZERO))
        .expect("a socket");
    drop(stream);
    site.lab.must(number, "nft delete table inet unnoticed");
}

/// The first sequence numbers of the node's and the client's data, from the SYN-ACK that a raw socket has received.
fn numbers_after_handshake(mut raw: &Socket, [client, listener]: [SocketAddr; 2]) -> [u32; 2] {
    let ports = [listener.port().to_be_bytes(), client.port().to_be_bytes()].concat();
    let mut packet = [0; 40];
    loop {
        let length = raw.read(&mut packet).expect("the SYN-ACK");
        let tcp = &packet[20..length];
        if tcp.starts_with(&ports) && tcp[13] & 2 != 0 {
            let [sequence, ack] = [4, 8].map(|at| u32::from_be_bytes([tcp[at], tcp[at + 1], tcp[at + 2], tcp[at + 3]]));
            return [sequence.wrapping_add(1), ack];
        }
    }
}

/// A segment with PSH and ACK.
fn segment(ends: [SocketAddr; 2], numbers: [u32; 2], payload: &[u8]) -> Vec<u8> {
    let (ports, numbers) = (ends.map(|end| end.port().to_be_bytes()), numbers.map(u32::to_be_bytes));
    let rest = [0x50, 0x18, 1, 0, 0, 0, 0, 0];
    let mut segment = [ports.as_flattened(), numbers.as_flattened(), &rest, payload].concat();
    let addresses = ends.map(|end| match end.ip() {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(address) => panic!("{address} is not IPv4"),
    });
    let length = u8::try_from(segment.len()).expect("short");
    let summed = [addresses.as_flattened(), &[0, 6, 0, length], &segment, &[0]].concat();
    let words = summed
        .as_chunks()
        .0
        .iter()
        .map(|word| u32::from(u16::from_be_bytes(*word)));
    let sum = u16::try_from(words.sum::<u32>() % 0xffff).expect("a remainder");
    segment[16..18].copy_from_slice(&(!sum).to_be_bytes());
    segment
}
