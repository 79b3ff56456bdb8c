//! TCP and UDP servers that tell each client which endpoint it has reached, and what source address arrived there.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::listen;
use super::preamble::Preamble;
use super::stream::Stream;

/// The length of a [`Greeting`].
pub const GREETING_BYTES: usize = 64;

/// A prime, so that consecutive blocks differ.
const PATTERN_PERIOD: usize = 65_521;

/// All bytes have the high bit set, so none is a [`Pace::command`].
static PATTERN: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let bytes = (0_u32..).map(|index| index.wrapping_mul(0x9e37_79b1).to_be_bytes()[0] | 0x80);
    bytes.take(2 * PATTERN_PERIOD).collect()
});

/// The expected content of a stream's block of this number and length, which is at most 64 000.
pub fn block(number: usize, bytes: usize) -> &'static [u8] {
    &PATTERN[number * bytes % PATTERN_PERIOD..][..bytes]
}

/// What a server sends first on a connection, and at the start of each datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The server's box.
    pub endpoint: u8,
    /// The source address that it sees.
    pub peer: SocketAddr,
    /// Its port.
    pub port: u16,
}

impl Greeting {
    fn encode(self) -> Vec<u8> {
        let mut bytes = format!("{} {} {}", self.endpoint, self.peer, self.port).into_bytes();
        bytes.resize(GREETING_BYTES, b' ');
        bytes
    }

    /// Reads one.
    pub fn read(from: &mut impl Read) -> io::Result<Greeting> {
        let mut bytes = [0; GREETING_BYTES];
        from.read_exact(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        Greeting::parse(&text).ok_or_else(|| io::Error::other(format!("not a greeting: {text:?}")))
    }

    fn parse(text: &str) -> Option<Greeting> {
        let mut words = text.split(' ');
        Some(Greeting {
            endpoint: words.next()?.parse().ok()?,
            peer: words.next()?.parse().ok()?,
            port: words.next()?.parse().ok()?,
        })
    }
}

/// The size and interval of the blocks on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The length of a block.
    pub bytes: usize,
    /// The pause after it.
    pub interval: Duration,
    /// As a client's first byte, it makes the server push such blocks instead of echoing.
    pub command: u8,
}

/// Short messages.
pub const SMALL: Pace = Pace {
    bytes: 64,
    interval: Duration::from_millis(500),
    command: 1,
};

/// Bulk transfer: each block spans many TCP segments.
pub const BULK: Pace = Pace {
    bytes: 32_768,
    interval: Duration::from_millis(100),
    command: 2,
};

/// A server in the calling thread's box. Dropping it closes its port, and leaves its connections open.
#[derive(Debug)]
pub struct Server {
    _tcp: Option<listen::Tcp>,
    _udp: Vec<listen::Udp>,
}

impl Server {
    /// Serves TCP on every address of the box `endpoint`.
    pub fn tcp(endpoint: u8, port: u16) -> Server {
        Server::tcp_after(Preamble::None, endpoint, port)
    }

    /// [`Server::tcp`] for connections that begin with a preamble.
    pub fn tcp_after(preamble: Preamble, endpoint: u8, port: u16) -> Server {
        let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).expect("the port is free");
        let serve = move |stream, peer| serve(stream, preamble, Greeting { endpoint, peer, port });
        Server {
            _tcp: Some(listen::Tcp::start(listener, serve)),
            _udp: Vec::new(),
        }
    }

    /// Serves UDP with a socket for each address, so that a reply comes from the address that was asked.
    pub fn udp(endpoint: u8, port: u16, addresses: &[IpAddr]) -> Server {
        let start = |address: &IpAddr| {
            let socket = bind_udp(SocketAddr::new(*address, port)).expect("the port is free");
            listen::Udp::start(socket, move |datagram, peer| {
                Some([&Greeting { endpoint, peer, port }.encode(), datagram].concat())
            })
        };
        Server {
            _tcp: None,
            _udp: addresses.iter().map(start).collect(),
        }
    }
}

fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    // A new IPv6 address is tentative for a moment. The option applies to both families.
    socket.set_freebind_v4(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn serve(mut stream: Stream, preamble: Preamble, greeting: Greeting) -> io::Result<()> {
    preamble.skip(&mut stream)?;
    stream.write_all(&[preamble.response(), &greeting.encode()].concat())?;
    let mut buffer = vec![0; 16_384];
    let mut length = stream.read(&mut buffer)?;
    if let Some(pace) = [SMALL, BULK].into_iter().find(|pace| pace.command == buffer[0]) {
        return push(stream, pace);
    }
    while length > 0 {
        stream.write_all(&buffer[..length])?;
        length = stream.read(&mut buffer)?;
    }
    Ok(())
}

/// Sends blocks until the client's FIN arrives.
fn push(mut stream: Stream, pace: Pace) -> io::Result<()> {
    stream.set_read_timeout(Some(pace.interval))?;
    let mut number = 0;
    loop {
        stream.write_all(block(number, pace.bytes))?;
        number += 1;
        match stream.peek(&mut [0]) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            end => return end.map(drop),
        }
    }
}
