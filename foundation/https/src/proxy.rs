//! The HTTP proxy of this process, which opens tunnels by CONNECT (RFC 9110, section 9.3.6).

use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guideway_resources::resource::Cidr;
use hyper::Uri;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};

use crate::{Error, connect_to_any};

/// A longer response to CONNECT is an error.
const MAX_HEAD_BYTES: usize = 16 << 10;

static CURRENT: RwLock<Option<Arc<Proxy>>> = RwLock::new(None);

/// An HTTP proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// `host:port`
    address: String,
    /// `user:password` in Base64.
    credentials: Option<String>,
    exceptions: Vec<Exception>,
}

/// Servers that are reached without the proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exception {
    /// A DNS name and the names below it.
    Domain(String),
    /// The URLs that have an address of this network as their host.
    Network(Cidr),
}

/// Sets the proxy of every later request of this process.
pub fn set_proxy(proxy: Option<Proxy>) {
    *CURRENT.write().unwrap_or_else(PoisonError::into_inner) = proxy.map(Arc::new);
}

pub(crate) fn current() -> Option<Arc<Proxy>> {
    CURRENT.read().unwrap_or_else(PoisonError::into_inner).clone()
}

impl Exception {
    /// Parses a DNS name, an address or a CIDR.
    pub fn parse(text: &str) -> Option<Exception> {
        let name = text.trim_matches('.').to_ascii_lowercase();
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
            && name.chars().any(char::is_alphabetic);
        (Cidr::try_from(text.to_owned()).ok().map(Exception::Network)).or(is_name.then_some(Exception::Domain(name)))
    }
}

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST[:PORT]`.
    pub fn parse(url: &str) -> Option<Proxy> {
        let url: Uri = url.parse().ok()?;
        let is_plain = url.scheme_str() == Some("http") && url.path() == "/" && url.query().is_none();
        let authority = url
            .authority()
            .filter(|authority| is_plain && !authority.host().is_empty())?;
        let (credentials, place) = authority.as_str().rsplit_once('@').unzip();
        let has_port = place.unwrap_or(authority.as_str()) != authority.host();
        let port = if has_port { authority.port_u16()? } else { 80 };
        Some(Proxy {
            address: format!("{}:{port}", authority.host()),
            credentials: credentials.map(|text| STANDARD.encode(Vec::from_iter(percent_decode_str(text)))),
            exceptions: Vec::new(),
        })
    }

    /// The same proxy, which is not used for these servers.
    #[must_use]
    pub fn except(self, exceptions: Vec<Exception>) -> Proxy {
        Proxy { exceptions, ..self }
    }

    /// A proxy cannot reach this host's loopback addresses.
    pub(crate) fn is_for(&self, host: &str) -> bool {
        let (name, address) = (
            host.trim_end_matches('.').to_ascii_lowercase(),
            host.parse::<IpAddr>().ok(),
        );
        let covers = |exception: &Exception| match exception {
            Exception::Domain(domain) => name
                .strip_suffix(domain)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
            Exception::Network(cidr) => address.is_some_and(|address| cidr.network().contains(address)),
        };
        name != "localhost"
            && !address.is_some_and(|address| address.is_loopback())
            && !self.exceptions.iter().any(covers)
    }

    /// The proxy resolves the host's name.
    pub(crate) async fn tunnel(&self, host: &str, port: u16) -> Result<TcpStream, Error> {
        self.open(host, port).await.map_err(|problem| Error::Proxy {
            proxy: self.address.clone(),
            problem,
        })
    }

    async fn open(&self, host: &str, port: u16) -> Result<TcpStream, String> {
        let failed = |error: &dyn std::error::Error| format!("failed: {error}");
        let addresses = lookup_host(&self.address).await.map_err(|error| failed(&error))?;
        let mut stream = connect_to_any(addresses.collect())
            .await
            .map_err(|error| failed(&error))?;
        let target = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let credentials = self
            .credentials
            .iter()
            .map(|text| format!("Proxy-Authorization: Basic {text}\r\n"));
        let request = format!(
            "CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n",
            String::from_iter(credentials)
        );
        stream
            .write_all(request.as_bytes())
            .await
            .map_err(|error| failed(&error))?;
        // A TLS server sends nothing before the ClientHello, so this reads only the proxy's bytes.
        let mut head = Vec::new();
        while !head.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
            if head.len() > MAX_HEAD_BYTES || stream.read_buf(&mut head).await.map_err(|error| failed(&error))? == 0 {
                return Err("sent no HTTP response".to_owned());
            }
        }
        let status = String::from_utf8_lossy(&head)
            .split_whitespace()
            .nth(1)
            .and_then(|code| code.parse::<u16>().ok());
        match status {
            Some(200..=299) => Ok(stream),
            Some(status) => Err(format!("answered {status} for {target}")),
            None => Err("sent no HTTP response".to_owned()),
        }
    }
}

/// Without the credentials.
impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} except {:?}", self.address, self.exceptions)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::connect;

    #[test]
    fn exceptions_cover_domains_networks_and_loopback() {
        let exceptions = [".Corp.example", "10.0.0.0/8"].map(|text| Exception::parse(text).expect(text));
        let proxy = Proxy::parse("http://proxy:3128")
            .expect("a URL")
            .except(exceptions.into());
        let hosts = [
            "corp.example",
            "sso.corp.example.",
            "10.1.2.3",
            "localhost",
            "::1",
            "mycorp.example",
            "11.0.0.1",
        ];
        assert_eq!(
            Vec::from_iter(hosts.into_iter().filter(|host| proxy.is_for(host))),
            ["mycorp.example", "11.0.0.1"]
        );
        for wrong in [
            "proxy:3128",
            "https://proxy",
            "http://proxy/path",
            "http://proxy:99999",
            "http://",
        ] {
            assert_eq!(Proxy::parse(wrong), None, "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_refusal_names_the_proxy_and_link_local_hosts_never_reach_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let proxy = Proxy::parse(&format!("http://jane:p%40ss@{address}")).expect("a URL");
        for host in ["169.254.7.7", "::ffff:169.254.7.7", "fe80::7"] {
            assert!(
                matches!(connect(Some(&proxy), host, 443).await, Err(Error::Address)),
                "{host}"
            );
        }
        let refuse = async {
            let (mut stream, mut request) = (listener.accept().await.expect("a client").0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.expect("a request"));
            }
            stream.write_all(b"HTTP/1.1 407 No\r\n\r\n").await.expect("a response");
            String::from_utf8(request).expect("text")
        };
        let (request, result) = tokio::join!(refuse, connect(Some(&proxy), "ca.example", 443));
        assert!(
            request.starts_with("CONNECT ca.example:443 ") && request.contains("Basic amFuZTpwQHNz\r\n"),
            "{request}"
        );
        let error = result.expect_err("a refusal").to_string();
        assert!(
            error.starts_with(&format!("the HTTP proxy {address} answered 407 for ca.example:443")),
            "{error}"
        );
    }
}
