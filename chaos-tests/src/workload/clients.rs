//! Clients of [`servers`](super::servers).

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use super::preamble::Preamble;
use super::record::{Recorder, Side, Transport};
use super::servers::{GREETING_BYTES, Greeting, SMALL, block};
use super::stream::Stream;
use crate::wait;

/// Sends a block and verifies its echo.
pub fn echo(stream: &mut (impl Read + Write), number: usize, bytes: usize) -> io::Result<()> {
    stream.write_all(block(number, bytes))?;
    receive(stream, number, bytes)
}

/// Reads a block and verifies every byte.
pub fn receive(stream: &mut impl Read, number: usize, bytes: usize) -> io::Result<()> {
    let mut received = vec![0; bytes];
    stream.read_exact(&mut received)?;
    if received == block(number, bytes) {
        Ok(())
    } else {
        Err(io::Error::other(format!("block {number} is corrupt")))
    }
}

/// A TCP connection. Dropping it sends a reset.
#[derive(Debug)]
pub struct Connection {
    /// The socket, after the greeting.
    pub stream: Stream,
    /// Its local address.
    pub client: SocketAddr,
    /// What the server said.
    pub greeting: Greeting,
}

impl Connection {
    /// Connects and reads the greeting.
    pub fn open(server: SocketAddr, from: IpAddr) -> io::Result<Connection> {
        Connection::open_from(server, SocketAddr::new(from, 0))
    }

    /// [`Connection::open`] from a given port.
    pub fn open_from(server: SocketAddr, client: SocketAddr) -> io::Result<Connection> {
        Connection::greeted(Stream::connect(server, client)?)
    }

    /// [`Connection::open`], which sends a preamble first.
    pub fn open_with(preamble: Preamble, server: SocketAddr, from: IpAddr) -> io::Result<Connection> {
        let mut stream = Stream::connect(server, SocketAddr::new(from, 0))?;
        stream.write_all(&preamble.encode(stream.local_addr()?))?;
        stream.read_exact(&mut preamble.response().to_vec())?;
        Connection::greeted(stream)
    }

    /// [`Connection::open`] with a timeout for the handshake, and for each read.
    pub fn open_within(server: SocketAddr, from: IpAddr, timeout: Duration) -> io::Result<Connection> {
        Connection::greeted(Stream::connect_within(server, SocketAddr::new(from, 0), timeout)?)
    }

    fn greeted(mut stream: Stream) -> io::Result<Connection> {
        Ok(Connection {
            client: stream.local_addr()?,
            greeting: Greeting::read(&mut stream)?,
            stream,
        })
    }

    /// Checks that so many bytes come back.
    #[track_caller]
    pub fn assert_echoes(&mut self, bytes: usize) {
        if let Err(error) = echo(&mut self.stream, 1, bytes) {
            panic!("{self:?}: {error}");
        }
    }

    /// Waits for a reset, without sending anything.
    #[track_caller]
    pub fn assert_reset(&self) {
        let outcome = self.stream.peek(&mut [0]).map_err(|error| error.kind());
        assert_eq!(outcome, Err(ErrorKind::ConnectionReset), "{self:?}");
    }

    /// Sends a FIN and waits for the server's.
    pub fn close(&self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)?;
        match (&self.stream).read(&mut [0])? {
            0 => Ok(()),
            _ => Err(io::Error::other("more came back than was sent")),
        }
    }
}

/// A UDP flow.
#[derive(Debug)]
pub struct Flow {
    /// Its local address.
    pub client: SocketAddr,
    /// The greeting in the first reply.
    pub greeting: Greeting,
    socket: UdpSocket,
    recorder: Recorder,
    sent: usize,
}

impl Flow {
    /// Sends one datagram and waits a second for the reply.
    pub fn open(server: SocketAddr, from: IpAddr) -> io::Result<Flow> {
        // The kernel might reuse the port of an earlier flow, which the nodes still have.
        static OPENED: AtomicU16 = AtomicU16::new(0);
        let socket = UdpSocket::bind((from, 20_000 + OPENED.fetch_add(1, Ordering::Relaxed) % 12_000))?;
        socket.connect(server)?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        let client = socket.local_addr()?;
        let recorder = Recorder::open(Side::Client, Transport::Udp, client, server);
        Ok(Flow {
            client,
            greeting: exchange(&socket, &recorder, block(0, SMALL.bytes))?,
            socket,
            recorder,
            sent: 0,
        })
    }

    /// Repeats a datagram of this length until it comes back, and checks that the same endpoint sees the same source address.
    #[track_caller]
    pub fn assert_kept(&mut self, bytes: usize) {
        self.sent += 1;
        let greeting = wait::until(&format!("the echo of {bytes} bytes on {self:?}"), || {
            exchange(&self.socket, &self.recorder, block(self.sent, bytes)).map_err(|error| error.to_string())
        });
        assert_eq!(greeting, self.greeting, "{self:?}");
    }

    /// Sends one datagram, and waits a second for the reply.
    pub fn probe(&mut self) -> io::Result<Greeting> {
        self.sent += 1;
        exchange(&self.socket, &self.recorder, block(self.sent, SMALL.bytes))
    }
}

/// Skips late replies to earlier datagrams.
fn exchange(socket: &UdpSocket, recorder: &Recorder, payload: &[u8]) -> io::Result<Greeting> {
    recorder.sent(socket.send(payload))?;
    let mut buffer = vec![0; GREETING_BYTES + payload.len() + 1];
    loop {
        let length = recorder.received(socket.recv(&mut buffer))?;
        let mut reply = &buffer[..length];
        let greeting = Greeting::read(&mut reply)?;
        if reply == payload {
            return Ok(greeting);
        }
    }
}
