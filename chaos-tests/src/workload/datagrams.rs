//! UDP: endpoints inside the test, and clients.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::listen;

/// A UDP server that remembers what it received, and sends it back unless it is mute.
#[derive(Debug)]
pub struct DatagramEndpoint {
    server: listen::Udp,
    received: Arc<Mutex<BTreeSet<Vec<u8>>>>,
}

impl DatagramEndpoint {
    /// Serves on a free port of `address`.
    pub fn start(address: impl Into<IpAddr>, mute: bool) -> DatagramEndpoint {
        DatagramEndpoint::start_at((address.into(), 0).into(), mute)
    }

    /// Serves on this address and port.
    pub fn start_at(address: SocketAddr, mute: bool) -> DatagramEndpoint {
        let socket = UdpSocket::bind(address).expect("the block's addresses have free ports");
        let received: Arc<Mutex<BTreeSet<Vec<u8>>>> = Arc::default();
        let shared = Arc::clone(&received);
        let server = listen::Udp::start(socket, move |datagram, _| {
            (shared.lock().expect("the lock is not poisoned")).insert(datagram.to_vec());
            (!mute).then(|| datagram.to_vec())
        });
        DatagramEndpoint { server, received }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// The distinct datagrams received so far.
    pub fn received(&self) -> BTreeSet<Vec<u8>> {
        self.received.lock().expect("the lock is not poisoned").clone()
    }
}

/// A socket on an ephemeral port of `from`, connected to `listener`.
pub fn client(listener: SocketAddr, from: impl Into<IpAddr>) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((from.into(), 0))?;
    socket.connect(listener)?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    Ok(socket)
}

/// Sends a request and waits for a reply that `is_answer` accepts, in up to five attempts.
pub fn ask(socket: &UdpSocket, question: &[u8], is_answer: impl Fn(&[u8]) -> bool) -> Result<(), String> {
    let mut buffer = vec![0; 65_536];
    let mut last = "no answer".to_owned();
    for _ in 0..5 {
        if let Err(error) = socket.send(question) {
            last = error.to_string();
            continue;
        }
        match socket.recv(&mut buffer) {
            Ok(length) if is_answer(&buffer[..length]) => return Ok(()),
            Ok(length) => last = format!("another answer, of {length} bytes"),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}
