//! Many short sessions, each from a new port: DNS queries and HTTP requests. They are not recorded.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use super::traffic;
use crate::wait;

/// Queries that are under way at once.
const WINDOW: usize = 64;
/// A lost query or SYN costs its client this much.
const RETRANSMISSION: Duration = Duration::from_secs(1);

/// For the A record of `www.example.test`.
const QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x03www\x07example\x04test\0\0\x01\0\x01";

/// Sends so many queries from the clients in turn, at most `rate` a second. Returns how many got no answer.
pub fn query(server: SocketAddr, clients: &[IpAddr], count: usize, rate: u32) -> io::Result<usize> {
    let (start, mut lost, mut clients) = (Instant::now(), 0, clients.iter().cycle());
    for first in (0..count).step_by(WINDOW) {
        while start.elapsed().as_secs_f64() * f64::from(rate) < first as f64 {
            wait::pause();
        }
        let send = |client: &IpAddr| {
            let socket = UdpSocket::bind((*client, 0))?;
            socket.send_to(QUERY, server).map(|_| socket)
        };
        let sockets: Vec<UdpSocket> = clients.by_ref().take(WINDOW).map(send).collect::<io::Result<_>>()?;
        let deadline = Instant::now() + RETRANSMISSION;
        for socket in sockets {
            let left = deadline.saturating_duration_since(Instant::now());
            socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            lost += usize::from(socket.recv(&mut [0; 512]).is_err());
        }
    }
    Ok(lost)
}

/// Sends so many requests from the clients in turn, at most `rate` a second. The server closes first. Returns how many took as long as a
/// retransmitted SYN.
pub fn request(server: SocketAddr, clients: &[IpAddr], count: usize, rate: u32) -> io::Result<usize> {
    let (start, mut late) = (Instant::now(), 0);
    for (number, client) in (0..count).zip(clients.iter().cycle()) {
        while start.elapsed().as_secs_f64() * f64::from(rate) < number as f64 {
            wait::pause();
        }
        let (began, mut response) = (Instant::now(), Vec::new());
        let mut stream = traffic::connect_from(server, SocketAddr::new(*client, 0))?;
        // A reset would spare the server its TIME-WAIT.
        socket2::SockRef::from(&stream).set_linger(None)?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        stream.read_to_end(&mut response)?;
        if !response.starts_with(b"HTTP/1.1 200") {
            return Err(io::Error::other(String::from_utf8_lossy(&response)));
        }
        late += usize::from(began.elapsed() >= RETRANSMISSION);
    }
    Ok(late)
}
