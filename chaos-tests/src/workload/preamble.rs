//! The first bytes of a connection that the proxy must read before it hands the connection over to the kernel.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// The server name of TLS routes, and the name of their Secret.
pub const TLS_NAME: &str = "site.test";

/// The client that [`Preamble::ProxyHeader`] names.
pub const ORIGINAL_CLIENT: &str = "203.0.113.7";

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: site.test\r\n\r\n";

/// The ClientHello, request or PROXY header that a route's clients send and its servers skip. The rest of the connection is plain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preamble {
    /// Nothing.
    None,
    /// A ClientHello for [`TLS_NAME`], on a TLS passthrough listener.
    ClientHello,
    /// A PROXY header of version 1, which reaches the server as version 2.
    ProxyHeader,
    /// The head of a request for [`TLS_NAME`], on a site's plain HTTP port.
    HttpRequest,
}

impl Preamble {
    /// The preambles that the proxy reads before a handover.
    pub const HANDED_OVER: [Preamble; 2] = [Preamble::ClientHello, Preamble::ProxyHeader];

    /// The bytes of a client.
    pub fn encode(self, client: SocketAddr) -> Vec<u8> {
        match self {
            Preamble::None => Vec::new(),
            Preamble::ClientHello => client_hello(),
            Preamble::HttpRequest => REQUEST.to_vec(),
            Preamble::ProxyHeader => {
                format!("PROXY TCP4 {ORIGINAL_CLIENT} 192.0.2.1 {} 1\r\n", client.port()).into_bytes()
            }
        }
    }

    /// The server's reply to the preamble. Without the start of a ServerHello, the nodes would diagnose a plaintext endpoint.
    pub fn response(self) -> &'static [u8] {
        match self {
            Preamble::ClientHello => &[0x16, 3, 3, 0, 1, 2],
            Preamble::None | Preamble::ProxyHeader | Preamble::HttpRequest => &[],
        }
    }

    /// Reads it at a server.
    pub fn skip(self, stream: &mut impl Read) -> io::Result<()> {
        // Both headers end with the length of the rest.
        let mut header = match self {
            Preamble::None => return Ok(()),
            Preamble::HttpRequest => return stream.read_exact(&mut [0; REQUEST.len()]),
            Preamble::ClientHello => vec![0; 5],
            Preamble::ProxyHeader => vec![0; 16],
        };
        stream.read_exact(&mut header)?;
        let length = header.last_chunk().map_or(0, |length| u16::from_be_bytes(*length));
        stream.read_exact(&mut vec![0; length.into()])
    }
}

/// The configuration of a TLS client that trusts these roots.
pub fn tls_config(roots: RootCertStore) -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

fn client_hello() -> Vec<u8> {
    let (mut config, name) = (tls_config(RootCertStore::empty()), TLS_NAME.try_into().expect("a name"));
    config.alpn_protocols = vec![b"h2".to_vec()];
    let (mut client, mut bytes) = (
        ClientConnection::new(Arc::new(config), name).expect("a client"),
        Vec::new(),
    );
    client.write_tls(&mut bytes).expect("a vector takes it");
    bytes
}
