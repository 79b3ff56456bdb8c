//! The sample clients. Each has its own address in 127.20.0.0/16, rotates through the nodes, and backs off on failure.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use rustls_pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use super::secure::{NAMES, Secure};
use super::{QUEUE_PORT, SECURE_PORT, TELEMETRY_PORT, WEB_PORT};

/// The number of clients of each kind.
const KINDS: [(Kind, usize); 5] = [
    (Kind::Request, 8),
    (Kind::Chat, 36),
    (Kind::Bulk, 3),
    (Kind::Telemetry, 20),
    (Kind::Secure, 12),
];

/// Connect and read timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failure, so that a node that is down is not asked all the time.
const AFTER_FAILURE: Duration = Duration::from_millis(700);
/// Bytes of a line of [`Kind::Bulk`].
const BULK_BYTES: usize = 24 * 1024;

/// A traffic pattern.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// One short request by HTTP after another, each with a connection of its own.
    Request,
    /// Short lines on a long-lived connection.
    Chat,
    /// Long lines on a long-lived connection.
    Bulk,
    /// Datagrams from a port that changes now and then.
    Telemetry,
    /// Short lines by TLS, to one of two names.
    Secure,
}

/// One client.
struct Client {
    kind: Kind,
    number: usize,
    nodes: Vec<Ipv4Addr>,
    tls: TlsConnector,
}

/// Starts every client; those of one kind do not act all at once.
pub(super) fn start(tasks: &mut JoinSet<()>, nodes: &[Ipv4Addr], secure: &Secure) {
    for (kind, count) in KINDS {
        for number in 0..count {
            let client = Client {
                kind,
                number,
                nodes: nodes.to_vec(),
                tls: secure.connector(),
            };
            tasks.spawn(client.run());
        }
    }
}

impl Client {
    async fn run(self) {
        for round in 0..=usize::MAX {
            let node = self.nodes[self.number.wrapping_add(round) % self.nodes.len()];
            let done = match self.kind {
                Kind::Request => self.request(node).await,
                Kind::Chat | Kind::Bulk => self.long_session(node, round).await,
                Kind::Telemetry => self.telemetry(node, round).await,
                Kind::Secure => self.secure(node, round).await,
            };
            if done.is_err() {
                sleep(AFTER_FAILURE).await;
            }
        }
    }

    async fn request(&self, node: Ipv4Addr) -> io::Result<()> {
        let mut stream = self.connect(node, WEB_PORT).await?;
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: shop.demo.test\r\n\r\n")
            .await?;
        let mut answer = Vec::new();
        timeout(TIMEOUT, stream.read_to_end(&mut answer)).await??;
        sleep(self.pause()).await;
        Ok(())
    }

    async fn long_session(&self, node: Ipv4Addr, round: usize) -> io::Result<()> {
        let stream = self.connect(node, QUEUE_PORT).await?;
        self.exchange_lines(stream, round).await
    }

    async fn secure(&self, node: Ipv4Addr, round: usize) -> io::Result<()> {
        let name = NAMES[self.number % NAMES.len()];
        let server = ServerName::try_from(name).map_err(io::Error::other)?;
        let stream = self.connect(node, SECURE_PORT).await?;
        let stream = timeout(TIMEOUT, self.tls.connect(server, stream)).await??;
        self.exchange_lines(stream, round).await
    }

    /// Exchanges echoed lines until the session's lifetime ends.
    async fn exchange_lines(&self, stream: impl AsyncRead + AsyncWrite + Unpin, round: usize) -> io::Result<()> {
        let (read, mut write) = tokio::io::split(stream);
        let mut reader = BufReader::new(read);
        let length = match self.kind {
            Kind::Bulk => BULK_BYTES,
            _ => 40 + self.number * 17 % 400,
        };
        let mut line = vec![b'x'; length];
        line.push(b'\n');
        let end = Instant::now() + self.life(round);
        let mut answer = Vec::new();
        while Instant::now() < end {
            write.write_all(&line).await?;
            answer.clear();
            if timeout(TIMEOUT, reader.read_until(b'\n', &mut answer)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            sleep(self.pause()).await;
        }
        write.shutdown().await
    }

    async fn telemetry(&self, node: Ipv4Addr, round: usize) -> io::Result<()> {
        let socket = UdpSocket::bind((self.address(), 0)).await?;
        socket.connect((node, TELEMETRY_PORT)).await?;
        let report = vec![b'm'; 100 + self.number * 53 % 900];
        let mut answer = [0; 2048];
        let end = Instant::now() + self.life(round);
        while Instant::now() < end {
            socket.send(&report).await?;
            // Tolerate a lost datagram. A stopped node causes a socket error instead.
            if let Ok(received) = timeout(Duration::from_secs(1), socket.recv(&mut answer)).await {
                received?;
            }
            sleep(self.pause()).await;
        }
        Ok(())
    }

    async fn connect(&self, node: Ipv4Addr, port: u16) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from((self.address(), 0)))?;
        let stream = timeout(TIMEOUT, socket.connect(SocketAddr::from((node, port)))).await??;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// 127.20.KIND.NUMBER
    fn address(&self) -> Ipv4Addr {
        let kind = match self.kind {
            Kind::Request => 1,
            Kind::Chat => 2,
            Kind::Bulk => 3,
            Kind::Telemetry => 4,
            Kind::Secure => 5,
        };
        let number = u8::try_from(self.number + 1).unwrap_or(u8::MAX);
        Ipv4Addr::new(127, 20, kind, number)
    }

    fn pause(&self) -> Duration {
        let step = u64::try_from(self.number).unwrap_or_default();
        Duration::from_millis(match self.kind {
            Kind::Request => 350 + step * 20,
            Kind::Chat => 200 + step * 30,
            Kind::Bulk => 40 + step * 30,
            Kind::Telemetry => 120 + step * 25,
            Kind::Secure => 250 + step * 40,
        })
    }

    /// A session's lifetime: 30 to 230 seconds, staggered across clients.
    fn life(&self, round: usize) -> Duration {
        let spread = (self.number * 37 + round * 53) % 200;
        Duration::from_secs(u64::try_from(30 + spread).unwrap_or(30))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traffic::servers::Servers;

    /// A client and endpoints, with no node between them.
    async fn client(kind: Kind) -> (Client, Servers, Secure) {
        let secure = Secure::new().expect("a certificate");
        let servers = Servers::start(Ipv4Addr::LOCALHOST, &secure).await.expect("free ports");
        let client = Client {
            kind,
            number: 0,
            nodes: vec![Ipv4Addr::LOCALHOST],
            tls: secure.connector(),
        };
        (client, servers, secure)
    }

    #[tokio::test]
    async fn certificate_covers_only_demo_names() {
        let (client, servers, _secure) = client(Kind::Secure).await;
        let (_, addresses) = servers
            .backends
            .iter()
            .find(|(name, _)| *name == "orders")
            .expect("a Backend");
        for (name, expected) in [(NAMES[0], true), (NAMES[1], true), ("other.demo.test", false)] {
            let stream = TcpStream::connect(addresses[0]).await.expect("it listens");
            let server = ServerName::try_from(name).expect("a name");
            let Ok(mut stream) = client.tls.connect(server, stream).await else {
                assert!(!expected, "{name}");
                continue;
            };
            assert!(expected, "{name}");
            stream.write_all(b"hello\n").await.expect("it is open");
            let mut answer = String::new();
            BufReader::new(stream).read_line(&mut answer).await.expect("it answers");
            assert_eq!(answer, "orders: hello\n");
        }
    }

    #[tokio::test]
    async fn client_addresses_and_lifetimes_vary() {
        let (client, _servers, _secure) = client(Kind::Bulk).await;
        assert_eq!(client.address(), Ipv4Addr::new(127, 20, 3, 1));
        let lives: Vec<u64> = (0..50).map(|round| client.life(round).as_secs()).collect();
        assert!(lives.iter().all(|life| (30..230).contains(life)), "{lives:?}");
        assert!(lives.windows(2).all(|pair| pair[0] != pair[1]), "{lives:?}");
    }
}
