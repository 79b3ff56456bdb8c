//! Peer connection setup: TCP, mutual TLS, then one byte with which the server confirms the client's certificate. A TLS
//! 1.3 client finishes its handshake before the server has verified it, so without that byte a rejected request would
//! look like one whose response was lost.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::{AlertDescription, CertificateError, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::sockets::{TcpListener, TcpStream};
use super::tls::{Dialer, PeerAcceptor};
use crate::transport::authentication::{Caller, Rejection};

/// How long the other end may take for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Confirms that the client was accepted.
const WELCOME: u8 = b'+';

pub(super) type Channel = TokioIo<TlsStream<TcpStream>>;

/// Why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// An I/O error, or the peer closed the connection.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// This node rejected the server's certificate.
    #[error("peer certificate rejected: {}", reason(_0))]
    Rejection(Error),
    /// The server rejected this node.
    #[error("the peer rejected this node: {meaning} (TLS alert {code})", meaning = meaning(*_0), code = u8::from(*_0))]
    AuthenticationFailed(AlertDescription),
}

/// The verifier's own message, which rustls would call an unexpected error.
fn reason(error: &Error) -> String {
    match error {
        Error::General(message) => message.clone(),
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => "it is from another cluster's CA".to_owned(),
        other => other.to_string(),
    }
}

/// Explains a member's TLS alert.
fn meaning(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateRevoked => "this node was removed from the cluster, or the token has been used",
        AlertDescription::CertificateExpired => "the certificate or the token has expired, or the clocks are skewed",
        AlertDescription::AccessDenied => "unknown node or join token",
        _ => "TLS handshake failed",
    }
}

/// Connects to `host:port`; returns the connection and the peer's identity.
pub(super) async fn connect(address: &str, dialer: &Dialer) -> Result<(Channel, Caller), DialError> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(dialer.config.clone());
    let mut stream = connector.connect(dialer.name.clone(), stream).await.map_err(of_tls)?;
    let welcome = stream.read_u8().await.map_err(of_tls)?;
    if welcome != WELCOME {
        let problem = format!("protocol error: expected the peer's welcome byte, received {welcome:#04x}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem).into());
    }
    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let peer = leaf.map(|leaf| guideway_identity::parse_peer(leaf));
    match peer {
        Some(Ok(peer)) => Ok((TokioIo::new(stream.into()), Caller::Member(peer))),
        // Cannot happen: the verifier has already parsed the certificate.
        Some(Err(_)) | None => Err(DialError::Rejection(Error::NoCertificatesPresented)),
    }
}

fn of_tls(error: io::Error) -> DialError {
    let tls = error.get_ref().and_then(|source| source.downcast_ref::<Error>());
    match tls {
        Some(Error::AlertReceived(alert)) => DialError::AuthenticationFailed(*alert),
        Some(own @ (Error::InvalidCertificate(_) | Error::General(_))) => DialError::Rejection(own.clone()),
        _ => DialError::Io(error),
    }
}

/// Why a peer was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refused {
    /// Authentication failed.
    #[error(transparent)]
    Rejection(Rejection),
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {0}")]
    Handshake(io::Error),
    /// The handshake timed out.
    #[error("TLS handshake timeout after {HANDSHAKE_TIMEOUT:?}")]
    TimedOut,
}

impl Refused {
    /// The metric label.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Refused::Rejection(rejection) => rejection.name(),
            Refused::Handshake(_) => "no_handshake",
            Refused::TimedOut => "timed_out",
        }
    }
}

/// Performs the server side of the handshake.
pub(super) async fn accept(stream: TcpStream, acceptor: &PeerAcceptor) -> Result<(Channel, Caller), Refused> {
    let handshake = async {
        stream.set_nodelay(true).map_err(Refused::Handshake)?;
        let (config, result) = acceptor.config();
        let accepted = TlsAcceptor::from(config).accept(stream).await;
        let (mut stream, caller) = match (accepted, result.get()) {
            (_, Some(Err(rejection))) => return Err(Refused::Rejection(rejection.clone())),
            (Ok(stream), Some(Ok(caller))) => (stream, caller.clone()),
            (Ok(_), None) => return Err(Refused::Handshake(io::ErrorKind::InvalidData.into())),
            (Err(error), _) => return Err(Refused::Handshake(error)),
        };
        stream.write_u8(WELCOME).await.map_err(Refused::Handshake)?;
        stream.flush().await.map_err(Refused::Handshake)?;
        Ok((TokioIo::new(stream.into()), caller))
    };
    let established = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
    established.unwrap_or(Err(Refused::TimedOut))
}

/// The peer transport's listening socket.
pub(crate) struct Listener {
    listener: TcpListener,
    address: SocketAddr,
}

impl Listener {
    /// Binds `address`.
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Listener> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        Ok(Listener { listener, address })
    }

    /// Takes an inherited socket, or binds `address`; also returns a duplicate for the next process.
    #[cfg(not(feature = "turmoil"))]
    pub(crate) async fn inherit_or_bind(
        inherited: Option<std::net::TcpListener>,
        address: SocketAddr,
    ) -> io::Result<(Listener, Option<OwnedFd>)> {
        let listener = match inherited {
            Some(socket) => Listener {
                listener: TcpListener::from_std(socket)?,
                address,
            },
            None => Listener::bind(address).await?,
        };
        let duplicate = std::os::fd::AsFd::as_fd(&listener.listener).try_clone_to_owned()?;
        Ok((listener, Some(duplicate)))
    }

    /// A simulated socket has no file descriptor.
    #[cfg(feature = "turmoil")]
    pub(crate) async fn inherit_or_bind(
        _inherited: Option<std::net::TcpListener>,
        address: SocketAddr,
    ) -> io::Result<(Listener, Option<OwnedFd>)> {
        Ok((Listener::bind(address).await?, None))
    }

    /// The bound address, with the actual port.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts the next connection.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, IpAddr)> {
        let (stream, from) = self.listener.accept().await?;
        Ok((stream, from.ip().to_canonical()))
    }
}
