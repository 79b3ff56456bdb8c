//! One TLS connection of a session, without its socket.

use std::fmt;
use std::io::{self, Read, Write};

use rustls::pki_types::CertificateDer;
use rustls::{Connection, Error};

/// A sans-I/O TLS connection. It buffers at most one partial record, unread plaintext and unsent ciphertext.
pub(crate) struct Stream {
    connection: Connection,
    peer_ended: bool,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream")
            .field("handshaking", &self.connection.is_handshaking())
            .field("peer_ended", &self.peer_ended)
            .finish_non_exhaustive()
    }
}

impl Stream {
    /// The maximum input of [`Stream::take`], which is the size of rustls's plaintext buffer.
    pub(crate) const TAKEN: usize = 16 << 10;

    pub(crate) fn new(connection: impl Into<Connection>) -> Stream {
        let mut connection = connection.into();
        // The caller waits until each write is flushed, which bounds the buffer.
        connection.set_buffer_limit(None);
        Stream {
            connection,
            peer_ended: false,
        }
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// The version agreed on.
    pub(crate) fn version(&self) -> Option<rustls::ProtocolVersion> {
        self.connection.protocol_version()
    }

    /// The certificate of the peer, in DER, if it presented one.
    pub(crate) fn peer_certificate(&self) -> Option<&[u8]> {
        self.connection.peer_certificates()?.first().map(AsRef::as_ref)
    }

    /// The chain that the peer presented, its own certificate first.
    pub(crate) fn peer_chain(&self) -> &[CertificateDer<'static>] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// The application protocol agreed on (ALPN).
    pub(crate) fn protocol(&self) -> Option<&[u8]> {
        self.connection.alpn_protocol()
    }

    /// Processes ciphertext and buffers the plaintext.
    pub(crate) fn take(&mut self, ciphertext: &[u8]) -> Result<(), Error> {
        let mut left = ciphertext;
        self.advance()?;
        while !left.is_empty() && self.push(&mut left)? {}
        Ok(())
    }

    /// Decrypts into `plaintext`, which must be large enough. Plaintext is never longer than its ciphertext.
    pub(crate) fn open(&mut self, ciphertext: &[u8], plaintext: &mut [u8]) -> Result<usize, Error> {
        let mut left = ciphertext;
        let mut length = self.read(plaintext);
        while !left.is_empty() && self.push(&mut left)? {
            length += self.read(&mut plaintext[length..]);
        }
        Ok(length)
    }

    /// Reads buffered plaintext.
    pub(crate) fn read(&mut self, plaintext: &mut [u8]) -> usize {
        let mut length = 0;
        while length < plaintext.len() {
            match self.connection.reader().read(&mut plaintext[length..]) {
                Ok(0) | Err(_) => break,
                Ok(count) => length += count,
            }
        }
        length
    }

    /// Whether the peer has sent close_notify. Earlier plaintext may still be buffered.
    pub(crate) fn has_peer_ended(&self) -> bool {
        self.peer_ended
    }

    /// Encrypts plaintext into the send buffer.
    pub(crate) fn encrypt(&mut self, plaintext: &[u8]) -> io::Result<()> {
        self.connection.writer().write_all(plaintext)
    }

    /// Queues close_notify.
    pub(crate) fn end(&mut self) {
        self.connection.send_close_notify();
    }

    /// Whether ciphertext is to be sent.
    pub(crate) fn has_ciphertext(&self) -> bool {
        self.connection.wants_write()
    }

    /// Writes ciphertext until done or blocked.
    pub(crate) fn flush(&mut self, writer: &mut dyn Write) -> io::Result<()> {
        while self.connection.wants_write() {
            self.connection.write_tls(writer)?;
        }
        Ok(())
    }

    /// Consumes some ciphertext; returns `false` after close_notify.
    fn push(&mut self, ciphertext: &mut &[u8]) -> Result<bool, Error> {
        let taken = self.connection.read_tls(ciphertext);
        self.advance()?;
        match taken {
            Ok(0) => Ok(false),
            Ok(_) => Ok(true),
            // The input buffer is full, so a record or handshake message exceeds the protocol's limit.
            Err(_) => Err(Error::General("TLS record or handshake message too long".into())),
        }
    }

    fn advance(&mut self) -> Result<(), Error> {
        self.peer_ended |= self.connection.process_new_packets()?.peer_has_closed();
        Ok(())
    }
}
