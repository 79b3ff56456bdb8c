//! TCP clients of a listener.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use super::stream::Stream;

/// Longer than connect time-outs and redispatch take together.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Longer than any line.
const BUFFER_BYTES: usize = 256;

/// The outcome of a new connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// An endpoint greeted with this label.
    Label(String),
    /// The connection was accepted and closed without a byte.
    Rejected,
    /// Nothing listens.
    Refused,
}

/// Connects from an ephemeral port of `from`, reads the endpoint's label, and closes.
pub fn ask(listener: SocketAddr, from: impl Into<IpAddr>) -> io::Result<Answer> {
    ask_from(listener, SocketAddr::new(from.into(), 0))
}

/// [`ask`] from exactly this address and port, which is free again when the function returns.
pub fn ask_from(listener: SocketAddr, client: SocketAddr) -> io::Result<Answer> {
    let mut stream = match Stream::connect(listener, client) {
        Ok(stream) => buffered(stream),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(Answer::Refused),
        // The reset of a rejected session can arrive before connect() has returned.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(Answer::Rejected),
        Err(error) => return Err(error),
    };
    match read_line(&mut stream) {
        Ok(Some(label)) => Ok(Answer::Label(label)),
        Ok(None) => Ok(Answer::Rejected),
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(Answer::Rejected),
        Err(error) => Err(error),
    }
}

/// A source address that allocates its ports round robin. With thousands of connections, the kernel's search for a free
/// port is slow.
#[derive(Clone, Debug)]
pub struct Origin {
    address: IpAddr,
    given: Arc<AtomicU32>,
}

impl Origin {
    /// The first unprivileged port.
    const FIRST: u16 = 1024;

    /// No other client may use this address.
    pub fn new(address: IpAddr) -> Origin {
        Origin {
            address,
            given: Arc::default(),
        }
    }

    /// Opens a session from the next port that is free.
    pub fn open(&self, listener: SocketAddr) -> io::Result<Session> {
        let ports = u32::from(u16::MAX - Origin::FIRST) + 1;
        let mut last = Err(io::ErrorKind::AddrInUse.into());
        for _ in 0..ports {
            let port = self.given.fetch_add(1, Ordering::Relaxed) % ports;
            let port = Origin::FIRST + u16::try_from(port).expect("a port");
            last = Stream::connect(listener, SocketAddr::new(self.address, port));
            let is_taken =
                |error: &io::Error| matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable);
            if !last.as_ref().is_err_and(is_taken) {
                break;
            }
        }
        Session::greeted(last?)
    }
}

/// One open session with an [`Endpoint`](crate::Endpoint).
#[derive(Debug)]
pub struct Session {
    stream: BufReader<Stream>,
    label: String,
}

impl Session {
    /// Connects and reads the greeting.
    pub fn open(listener: SocketAddr, from: impl Into<IpAddr>) -> io::Result<Session> {
        Session::greeted(Stream::connect(listener, SocketAddr::new(from.into(), 0))?)
    }

    fn greeted(stream: Stream) -> io::Result<Session> {
        let mut stream = buffered(stream);
        match read_line(&mut stream)? {
            Some(label) => Ok(Session { stream, label }),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// The endpoint that answered.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Sends a line and reads it back.
    pub fn echo(&mut self, line: &str) -> io::Result<()> {
        self.send(line)?;
        self.receive(line)
    }

    /// Sends a line.
    pub fn send(&mut self, line: &str) -> io::Result<()> {
        self.stream.get_mut().write_all(format!("{line}\n").as_bytes())
    }

    /// Reads a line that was sent back.
    pub fn receive(&mut self, line: &str) -> io::Result<()> {
        match read_line(&mut self.stream)? {
            Some(back) if back == line => Ok(()),
            back => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("sent {line:?}, got {back:?}"),
            )),
        }
    }

    /// Closes gracefully, with the client's FIN first.
    pub fn end(mut self) -> io::Result<()> {
        self.stream.get_ref().shutdown(Shutdown::Write)?;
        match self.stream.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "unexpected data before the end of the stream",
            )),
        }
    }

    /// The socket, for bulk transfers.
    ///
    /// # Panics
    /// If unread data is buffered.
    pub fn into_stream(self) -> Stream {
        assert!(self.stream.buffer().is_empty(), "no unread data is buffered");
        self.stream.into_inner()
    }
}

/// Sends `first` from an address, and returns the first line of the answer.
pub fn greeting_after(listener: SocketAddr, from: impl Into<IpAddr>, first: &str) -> io::Result<String> {
    let mut stream = Stream::connect(listener, SocketAddr::new(from.into(), 0))?;
    stream.set_read_timeout(Some(crate::wait::DEADLINE))?;
    stream.write_all(first.as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(line.trim_end().to_owned())
}

/// Connects from this address and, unless it is 0, port. Dropping the socket resets it, so that the port is reusable at
/// once.
///
/// # Errors
/// A socket call failed.
pub fn connect_from(listener: SocketAddr, client: SocketAddr) -> io::Result<TcpStream> {
    connect_within(listener, client, TIMEOUT)
}

/// [`connect_from`] with another timeout for the handshake, reads and writes.
pub fn connect_within(listener: SocketAddr, client: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    connect_noting(listener, &mut { client }, timeout)
}

/// Sets `client` to the address that was bound, also if the handshake fails.
pub(super) fn connect_noting(
    listener: SocketAddr,
    client: &mut SocketAddr,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(listener), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_tcp_nodelay(true)?;
    socket.bind(&(*client).into())?;
    *client = socket.local_addr()?.as_socket().unwrap_or(*client);
    socket.connect_timeout(&listener.into(), timeout)?;
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

fn buffered(stream: Stream) -> BufReader<Stream> {
    BufReader::with_capacity(BUFFER_BYTES, stream)
}

/// `None` at end of stream before any byte.
fn read_line(stream: &mut BufReader<Stream>) -> io::Result<Option<String>> {
    let mut line = String::new();
    if stream.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    match line.strip_suffix('\n') {
        Some(line) => Ok(Some(line.to_owned())),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
