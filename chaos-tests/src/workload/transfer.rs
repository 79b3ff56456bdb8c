//! One transfer on each TCP connection, with the congestion control that its client asks for.

use std::io::{self, Read, Write};
use std::net::{Ipv6Addr, Shutdown, SocketAddr, TcpListener};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use socket2::SockRef;

use super::preamble::Preamble;
use super::servers::block;
use super::stream::Stream;
use super::{clients, listen};
use crate::wait;

/// The length of a block.
pub const BLOCK_BYTES: usize = 16_384;

/// The origin of the times in a [`Kind::SlowReader`]'s messages.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The traffic pattern of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The server sends the blocks, and closes.
    Download,
    /// The client sends them, and the server confirms that.
    Upload,
    /// The client sends its FIN before the download.
    HalfClose,
    /// The client pauses after each block of a download, and sends a message, as with HTTP/2 or WebSocket.
    SlowReader,
}

const KINDS: [Kind; 4] = [Kind::Download, Kind::Upload, Kind::HalfClose, Kind::SlowReader];

/// A request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Its kind.
    pub kind: Kind,
    /// Its length.
    pub blocks: u16,
    /// Whether both sides use BBR instead of CUBIC.
    pub is_bbr: bool,
}

/// A server in the calling thread's box, on all addresses.
#[derive(Debug)]
pub struct Server {
    _listener: listen::Tcp,
}

impl Server {
    /// Serves connections that begin with a preamble.
    pub fn start(preamble: Preamble, port: u16) -> Server {
        let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).expect("the port is free");
        Server {
            _listener: listen::Tcp::start(listener, move |stream, _| serve(&stream, preamble)),
        }
    }
}

impl Transfer {
    /// Returns its duration; of a slow reader, the longest delay of a message.
    pub fn run(self, preamble: Preamble, server: SocketAddr, client: SocketAddr) -> io::Result<Duration> {
        let start = Instant::now();
        let mut stream = &Stream::connect(server, client)?;
        self.set_congestion_control(stream)?;
        stream.write_all(&preamble.encode(client))?;
        stream.read_exact(&mut preamble.response().to_vec())?;
        stream.write_all(&[[self.kind as u8, self.is_bbr.into()], self.blocks.to_be_bytes()].concat())?;
        if self.kind == Kind::HalfClose {
            stream.shutdown(Shutdown::Write)?;
        }
        for number in 0..self.blocks.into() {
            match self.kind {
                Kind::Upload => stream.write_all(block(number, BLOCK_BYTES))?,
                Kind::Download | Kind::HalfClose | Kind::SlowReader => {
                    clients::receive(&mut stream, number, BLOCK_BYTES)?
                }
            }
            if self.kind == Kind::SlowReader {
                write_time(stream, EPOCH.elapsed())?;
                wait::pause();
            }
        }
        let delay = read_time(stream)?;
        if self.kind != Kind::HalfClose {
            stream.shutdown(Shutdown::Write)?;
        }
        if stream.read(&mut [0])? > 0 {
            return Err(io::Error::other("data follows the transfer"));
        }
        // A reset would end the retransmission of a FIN that the link has lost, and no node could know of the close.
        SockRef::from(stream).set_linger(None)?;
        Ok(if self.kind == Kind::SlowReader {
            delay
        } else {
            start.elapsed()
        })
    }

    /// A kernel without BBR keeps its default.
    fn set_congestion_control(self, stream: &Stream) -> io::Result<()> {
        match SockRef::from(stream).set_tcp_congestion(if self.is_bbr { b"bbr" } else { b"cubic" }) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

fn serve(mut stream: &Stream, preamble: Preamble) -> io::Result<()> {
    preamble.skip(&mut stream)?;
    stream.write_all(preamble.response())?;
    let mut request = [0; 4];
    stream.read_exact(&mut request)?;
    let transfer = Transfer {
        kind: *KINDS.get(usize::from(request[0])).ok_or(io::ErrorKind::InvalidData)?,
        blocks: u16::from_be_bytes([request[2], request[3]]),
        is_bbr: request[1] != 0,
    };
    transfer.set_congestion_control(stream)?;
    let numbers = || 0..usize::from(transfer.blocks);
    let send = move || numbers().try_for_each(|number| { stream }.write_all(block(number, BLOCK_BYTES)));
    let mut delay = Duration::ZERO;
    match transfer.kind {
        Kind::Download => send()?,
        Kind::Upload => numbers().try_for_each(|number| clients::receive(&mut stream, number, BLOCK_BYTES))?,
        Kind::HalfClose => stream.read_to_end(&mut Vec::new()).and_then(|_| send())?,
        Kind::SlowReader => std::thread::scope(|scope| {
            scope.spawn(send);
            numbers()
                .try_for_each(|_| read_time(stream).map(|sent| delay = delay.max(EPOCH.elapsed().saturating_sub(sent))))
        })?,
    }
    write_time(stream, delay)
}

fn write_time(mut stream: &Stream, time: Duration) -> io::Result<()> {
    stream.write_all(&time.as_secs_f64().to_be_bytes())
}

fn read_time(mut stream: &Stream) -> io::Result<Duration> {
    let mut bytes = [0; 8];
    stream.read_exact(&mut bytes)?;
    Duration::try_from_secs_f64(f64::from_be_bytes(bytes)).map_err(io::Error::other)
}
