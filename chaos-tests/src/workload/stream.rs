//! A TCP socket whose reads and writes are recorded.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Deref;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use super::record::{Recorder, Side, Transport};
use super::traffic;

/// A connection with a [`Record`](super::record::Record). It dereferences to its socket, for options and shutdown.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    recorder: Arc<Recorder>,
}

impl Stream {
    /// Connects like [`traffic::connect_from`]. A failure is recorded too.
    pub fn connect(listener: SocketAddr, client: SocketAddr) -> io::Result<Stream> {
        Stream::connect_within(listener, client, traffic::TIMEOUT)
    }

    /// [`Stream::connect`] with another timeout for the handshake, reads and writes.
    pub(super) fn connect_within(
        listener: SocketAddr,
        mut client: SocketAddr,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let socket = traffic::connect_noting(listener, &mut client, timeout)
            .inspect_err(|error| Recorder::open(Side::Client, Transport::Tcp, client, listener).fail(error))?;
        Stream::new(Side::Client, socket, listener)
    }

    pub(super) fn new(side: Side, socket: TcpStream, peer: SocketAddr) -> io::Result<Stream> {
        let recorder = Arc::new(Recorder::open(side, Transport::Tcp, socket.local_addr()?, peer));
        Ok(Stream { socket, recorder })
    }

    /// Another handle of the same connection and record.
    pub fn try_clone(&self) -> io::Result<Stream> {
        Ok(Stream {
            socket: self.socket.try_clone()?,
            recorder: Arc::clone(&self.recorder),
        })
    }
}

impl Deref for Stream {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.socket
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Read for &Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.recorder.received((&self.socket).read(buffer))?;
        if bytes == 0 && !buffer.is_empty() {
            self.recorder.end();
        }
        Ok(bytes)
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.recorder.begin_write();
        self.recorder.sent((&self.socket).write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
