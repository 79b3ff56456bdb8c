//! A blocking connection to a collector.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_config::{Syslog, SyslogCollector, SyslogTransport};
use rustls::{ClientConnection, StreamOwned};
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};

use super::tls;

/// Timeout of a connection attempt, and of each read of the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection ends when the collector has taken no data for this long. Also the idle time before keepalives.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a collector gets to reject the client certificate, which in TLS 1.3 it does after the handshake.
const REJECTION_WAIT: Duration = Duration::from_millis(500);

/// How often a UDP collector's name is resolved again, since no failure need show that it has moved.
const UDP_LIFETIME: Duration = Duration::from_secs(60);

/// Unsent bytes in the socket. What waits there is lost uncounted if the connection breaks, so the backlog stays queued.
const MAX_UNSENT_BYTES: u32 = 16 << 10;

/// Messages in one write to a stream.
const STREAM_BATCH: usize = 128;

pub(super) enum Connection {
    Udp(UdpSocket, Instant),
    Tcp(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Connection {
    /// Resolves the collector's name, and tries its addresses in order.
    pub(super) fn open(collector: &SyslogCollector, settings: &Syslog) -> io::Result<Connection> {
        let mut failure = io::Error::other("the name has no address");
        for address in (collector.host.as_str(), collector.port).to_socket_addrs()? {
            let opened = match collector.transport {
                SyslogTransport::Udp => udp(address),
                SyslogTransport::Tcp => tcp(address).map(Connection::Tcp),
                SyslogTransport::Tls => tcp(address).and_then(|socket| handshake(socket, &collector.host, settings)),
            };
            match opened {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    pub(super) fn is_expired(&self) -> bool {
        matches!(self, Connection::Udp(_, opened) if opened.elapsed() >= UDP_LIFETIME)
    }

    /// The most messages for one [`Connection::send`], which succeeds or fails for all of them.
    pub(super) fn batch_size(&self) -> usize {
        match self {
            Connection::Udp(..) => 1,
            Connection::Tcp(_) | Connection::Tls(_) => STREAM_BATCH,
        }
    }

    /// Fails if the collector is known to be gone. Does not block.
    pub(super) fn check(&mut self) -> io::Result<()> {
        match self {
            // An ICMP error fails the next send, which counts as a loss in place of the datagram that caused it.
            Connection::Udp(..) => Ok(()),
            Connection::Tcp(socket) => {
                socket.set_nonblocking(true)?;
                expect_open(socket)?;
                socket.set_nonblocking(false)
            }
            Connection::Tls(stream) => {
                stream.sock.set_nonblocking(true)?;
                expect_open(&mut **stream)?;
                stream.sock.set_nonblocking(false)
            }
        }
    }

    pub(super) fn send(&mut self, messages: &[Vec<u8>]) -> io::Result<()> {
        match self {
            Connection::Udp(socket, _) => messages.iter().try_for_each(|message| socket.send(message).map(drop)),
            Connection::Tcp(socket) => socket.write_all(&frames(messages)),
            Connection::Tls(stream) => stream.write_all(&frames(messages)).and_then(|()| stream.flush()),
        }
    }
}

impl Drop for Connection {
    /// Ends TLS with a `close_notify` alert (RFC 5425, 4.4), if the socket takes it at once.
    fn drop(&mut self) {
        if let Connection::Tls(stream) = self
            && stream.sock.set_nonblocking(true).is_ok()
        {
            stream.conn.send_close_notify();
            stream.conn.write_tls(&mut stream.sock).ok();
        }
    }
}

/// Octet counting: each message after its length and a space.
fn frames(messages: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for message in messages {
        bytes.extend_from_slice(format!("{} ", message.len()).as_bytes());
        bytes.extend_from_slice(message);
    }
    bytes
}

/// Reads once, to find an end of the stream. Collectors send no data; any is discarded.
fn expect_open(stream: &mut impl Read) -> io::Result<()> {
    match stream.read(&mut [0; 512]) {
        Ok(1..) => Ok(()),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(()),
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
        Ok(0) | Err(_) => Err(io::Error::other("the collector closed the connection")),
    }
}

fn udp(address: SocketAddr) -> io::Result<Connection> {
    let any: IpAddr = match address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(address)?;
    Ok(Connection::Udp(socket, Instant::now()))
}

fn tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    let options = SockRef::from(&socket);
    options.set_tcp_keepalive(&TcpKeepalive::new().with_time(STALL_TIMEOUT))?;
    options.set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;
    options.set_tcp_user_timeout(Some(STALL_TIMEOUT))?;
    Ok(socket)
}

/// Reads the TLS files for each connection, so that renewed ones need no reload.
fn handshake(socket: TcpStream, host: &str, settings: &Syslog) -> io::Result<Connection> {
    let config = tls::client_config(settings).map_err(io::Error::other)?;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let session = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(session, socket);
    stream.sock.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock).map_err(tls::explained)?;
    }
    stream.sock.set_read_timeout(Some(REJECTION_WAIT))?;
    expect_open(&mut stream)?;
    Ok(Connection::Tls(Box::new(stream)))
}
