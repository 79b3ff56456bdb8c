//! A connection that carries PostgreSQL's messages.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use guideway_plan::health::TlsProbe;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::error::ServerError;
use crate::probe::database::invalid;
use crate::probe::{Context, Failure, MAX_RESPONSE_BYTES, Stream, tls, write};

const ERROR_RESPONSE: u8 = b'E';

/// A server at its limit of processes sends "could not fork new process" in the format of protocol version 2, which has no length.
const FORK_FAILURE: [u8; 5] = *b"Ecoul";

/// A message from the server, or its error.
pub(super) type Reply = Result<Message, ServerError>;

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    pub(super) target: SocketAddr,
    pub(super) uses_tls: bool,
}

impl Connection {
    /// With `settings`, it asks for TLS. A server without TLS fails only a check that configures it.
    pub(super) async fn open(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<Connection, Failure> {
        let target = cx.target;
        let broken = |source| Failure::Broken { target, source };
        let over = |stream: Box<dyn Stream>, uses_tls| Connection {
            stream,
            target,
            uses_tls,
        };
        let mut stream = cx.connect(false).await?;
        let Some(settings) = settings else {
            return Ok(over(Box::new(stream), false));
        };
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        write(&mut stream, target, &request).await?;
        let mut first_byte = [0];
        stream.peek(&mut first_byte).await.map_err(broken)?;
        if first_byte == [ERROR_RESPONSE] {
            return match over(Box::new(stream), false).receive().await? {
                Err(error) => Err(error.into_failure(target)),
                Ok(_) => Err(other_protocol(target)),
            };
        }
        match stream.read_u8().await.map_err(broken)? {
            b'S' => Ok(over(Box::new(tls::handshake(cx, settings, stream).await?), true)),
            _ if cx.check.options.tls.is_some() => Err(Failure::NoTls { target }),
            _ => Ok(over(Box::new(stream), false)),
        }
    }

    pub(super) async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<(), Failure> {
        let mut message = BytesMut::new();
        encode(&mut message).map_err(|error| invalid(self.target, error))?;
        write(&mut *self.stream, self.target, &message).await
    }

    pub(super) async fn receive(&mut self) -> Result<Reply, Failure> {
        let target = self.target;
        let broken = |source| Failure::Broken { target, source };
        let mut header = [0; 5];
        self.stream.read_exact(&mut header).await.map_err(broken)?;
        if header == FORK_FAILURE {
            let mut text = header[1..].to_vec();
            let mut rest = BufReader::new((&mut self.stream).take(MAX_RESPONSE_BYTES as u64));
            rest.read_until(b'\n', &mut text).await.map_err(broken)?;
            let message = String::from_utf8_lossy(text.trim_ascii()).into_owned();
            return Err(Failure::Full { target, message });
        }
        let [kind, length @ ..] = header;
        let length = u32::from_be_bytes(length) as usize;
        if !(4..MAX_RESPONSE_BYTES).contains(&length) {
            return Err(other_protocol(target));
        }
        let mut message = BytesMut::from(&header[..]);
        message.resize(1 + length, 0);
        self.stream.read_exact(&mut message[5..]).await.map_err(broken)?;
        if kind == ERROR_RESPONSE {
            return Ok(Err(ServerError::parse(&message[5..])));
        }
        match Message::parse(&mut message) {
            Ok(Some(message)) => Ok(Ok(message)),
            Ok(None) | Err(_) => Err(other_protocol(target)),
        }
    }

    /// A server that reads a FIN before the reset logs no error. It may have closed first.
    pub(super) async fn close(mut self) {
        self.stream.shutdown().await.ok();
    }
}

fn other_protocol(target: SocketAddr) -> Failure {
    invalid(target, "it does not speak the PostgreSQL protocol")
}
