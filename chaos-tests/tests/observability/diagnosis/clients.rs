//! Client behaviours; each function runs one round.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use guideway_chaos_tests::workload::{datagrams, traffic};
use guideway_chaos_tests::{Cluster, program};
use socket2::{SockRef, TcpKeepalive};

use super::case::NAME;

/// A client's source and target.
pub(crate) struct Client {
    pub(crate) listener: SocketAddr,
    pub(crate) from: Ipv4Addr,
    /// The SNI.
    pub(crate) name: &'static str,
    /// The directory of the certificate for that name, if any.
    folder: PathBuf,
    /// A session that stays open across rounds.
    kept: OnceLock<TcpStream>,
}

impl Client {
    /// The client with this number, of a listener of one node.
    pub(crate) fn of(cluster: &Cluster, number: u8, node: usize, port: u16) -> Client {
        Client {
            listener: cluster.listener(node, port),
            from: cluster.addresses().client(number),
            name: NAME,
            folder: cluster.directory().to_owned(),
            kept: OnceLock::new(),
        }
    }
}

/// One round of traffic. Failures are expected, and ignored.
pub(crate) type Round = fn(&Client);

/// Longer than any timeout under test.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough for the detector to count the endpoint as silent.
const LONG: Duration = Duration::from_millis(1500);
/// Sessions that are held at a time.
const HELD: usize = 4;

/// Connects and waits for a greeting.
pub(crate) fn ask(client: &Client) {
    traffic::ask(client.listener, client.from).ok();
}

/// Connects, and keeps the first successful session open.
pub(crate) fn ask_and_keep_one(client: &Client) {
    if let Some(mut stream) = send_request(client, TIMEOUT)
        && stream.read_exact(&mut [0]).is_ok()
    {
        client.kept.get_or_init(|| stream);
    }
}

/// Sends a plaintext request, and reads to the end of the stream.
pub(crate) fn plaintext(client: &Client) {
    let Some(mut stream) = send_request(client, TIMEOUT) else {
        return;
    };
    stream.read_to_end(&mut Vec::new()).ok();
}

/// Sends a plaintext request, and gives up after a timeout.
pub(crate) fn plaintext_with_timeout(client: &Client) {
    if let Some(mut stream) = send_request(client, LONG) {
        stream.read_exact(&mut [0]).ok();
    }
}

/// Starts a TLS handshake, and gives up after a timeout.
pub(crate) fn tls_with_timeout(client: &Client) {
    let Ok(mut stream) = TcpStream::connect(client.listener) else {
        return;
    };
    stream.set_read_timeout(Some(LONG)).expect("the timeout is not zero");
    // Just enough of a ClientHello for protocol detection.
    stream.write_all(&[22, 3, 1, 2, 0, 1]).ok();
    stream.read_exact(&mut [0]).ok();
}

/// Holds sessions open until the peer closes them.
pub(crate) fn hold(client: &Client) {
    let held: Vec<TcpStream> = (0..HELD).filter_map(|_| send_request(client, TIMEOUT)).collect();
    for mut stream in held {
        stream.read_to_end(&mut Vec::new()).ok();
    }
}

/// Like [`hold`], but writes after the close, like a client that has not noticed it.
pub(crate) fn hold_then_write(client: &Client) {
    let held: Vec<TcpStream> = (0..HELD).filter_map(|_| send_request(client, TIMEOUT)).collect();
    for mut stream in held {
        stream.read_to_end(&mut Vec::new()).ok();
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok();
    }
}

/// Holds sessions open with TCP keepalive.
pub(crate) fn hold_with_keepalive(client: &Client) {
    let held: Vec<TcpStream> = (0..HELD).filter_map(|_| send_request(client, TIMEOUT)).collect();
    let probes = TcpKeepalive::new()
        .with_time(Duration::from_secs(1))
        .with_interval(Duration::from_secs(1));
    for stream in &held {
        SockRef::from(stream)
            .set_tcp_keepalive(&probes)
            .expect("keepalive can be set");
    }
    for mut stream in held {
        stream.read_to_end(&mut Vec::new()).ok();
    }
}

/// A TLS handshake with SNI.
pub(crate) fn tls(client: &Client) {
    hello(client, &["-servername", client.name]);
}

/// An HTTPS request by curl.
pub(crate) fn https(client: &Client) {
    let (name, listener) = (client.name, client.listener);
    let mut command = program::command("curl");
    command.args(["--insecure", "--noproxy", "*", "--max-time", "5", "--connect-to"]);
    program::run(command.arg(format!("::{listener}")).arg(format!("https://{name}/"))).ok();
}

/// A TLS handshake with a self-signed client certificate.
pub(crate) fn tls_with_certificate(client: &Client) {
    let file = |extension: &str| client.folder.join(format!("{}.{extension}", client.name));
    let (certificate, key) = (file("crt").display().to_string(), file("key").display().to_string());
    hello(
        client,
        &["-servername", client.name, "-cert", &certificate, "-key", &key],
    );
}

/// A TLS handshake without SNI.
pub(crate) fn tls_without_sni(client: &Client) {
    hello(client, &["-noservername"]);
}

/// A TLS handshake with an SNI that no route has.
pub(crate) fn tls_with_unknown_sni(client: &Client) {
    hello(client, &["-servername", "stranger.example.com"]);
}

/// A handshake that offers only TLS 1.3.
pub(crate) fn tls13(client: &Client) {
    hello(client, &["-tls1_3", "-servername", client.name]);
}

/// A handshake that offers only TLS 1.1.
pub(crate) fn tls11(client: &Client) {
    let old = ["-tls1_1", "-cipher", "DEFAULT:@SECLEVEL=0", "-servername", client.name];
    hello(client, &old);
}

/// Sends a PROXY header, and waits for the label.
pub(crate) fn ask_with_header(client: &Client) {
    let Ok(mut stream) = TcpStream::connect(client.listener) else {
        return;
    };
    stream.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.8 4711 443\r\n").ok();
    stream.read_exact(&mut [0]).ok();
}

/// Sends a truncated PROXY header.
pub(crate) fn truncated_header(client: &Client) {
    let Ok(mut stream) = TcpStream::connect(client.listener) else {
        return;
    };
    stream.write_all(b"PROXY TCP4 192.0.2.1\r\n").ok();
    stream.read_to_end(&mut Vec::new()).ok();
}

/// Sends a few datagrams, and waits for a reply to each.
pub(crate) fn send(client: &Client) {
    let Ok(socket) = datagrams::client(client.listener, client.from) else {
        return;
    };
    for _ in 0..3 {
        socket.send(b"question").ok();
        socket.recv(&mut [0; 64]).ok();
    }
}

fn hello(client: &Client, arguments: &[&str]) {
    let mut command = program::command("openssl");
    command
        .args(["s_client", "-connect", &client.listener.to_string()])
        .args(arguments);
    program::run_with(&mut command, "").ok();
}

fn send_request(client: &Client, timeout: Duration) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(client.listener).ok()?;
    stream.set_read_timeout(Some(timeout)).expect("the timeout is not zero");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    Some(stream)
}
