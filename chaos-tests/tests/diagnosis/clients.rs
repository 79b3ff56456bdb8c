//! What clients do in one round.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use guideway_chaos_tests::{Cluster, datagrams, program, traffic};
use socket2::{SockRef, TcpKeepalive};

use super::scene::NAME;

/// Who a client is, and where it goes.
pub(crate) struct Client {
    pub(crate) listener: SocketAddr,
    pub(crate) from: Ipv4Addr,
    /// The server that it asks for.
    pub(crate) name: &'static str,
    /// Where a certificate for that name lies, if one was made.
    folder: PathBuf,
    /// A session that it has from round to round.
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

/// One round; that it comes to nothing is what it is for.
pub(crate) type Round = fn(&Client);

/// Longer than anything is waited for.
const PATIENCE: Duration = Duration::from_secs(30);
/// As long a client must wait for its wait to count.
const LONG: Duration = Duration::from_millis(1500);
/// Sessions that are held at a time.
const HELD: usize = 4;

/// Connects and waits for a greeting.
pub(crate) fn ask(client: &Client) {
    traffic::ask(client.listener, client.from).ok();
}

/// The same, and keeps the first session that is greeted for good.
pub(crate) fn ask_and_keep_one(client: &Client) {
    if let Some(mut stream) = asked(client, PATIENCE)
        && stream.read_exact(&mut [0]).is_ok()
    {
        client.kept.get_or_init(|| stream);
    }
}

/// Connects, speaks plain text, and hears what comes until the end.
pub(crate) fn speak(client: &Client) {
    let Some(mut stream) = asked(client, PATIENCE) else {
        return;
    };
    stream.read_to_end(&mut Vec::new()).ok();
}

/// Connects, speaks plain text, and leaves when nothing has come.
pub(crate) fn wait_in_vain(client: &Client) {
    if let Some(mut stream) = asked(client, LONG) {
        stream.read_exact(&mut [0]).ok();
    }
}

/// Begins TLS, and leaves when nothing has come.
pub(crate) fn say_hello_in_vain(client: &Client) {
    let Ok(mut stream) = TcpStream::connect(client.listener) else {
        return;
    };
    stream.set_read_timeout(Some(LONG)).expect("it is not zero");
    // As far as anyone looks who does not speak TLS.
    stream.write_all(&[22, 3, 1, 2, 0, 1]).ok();
    stream.read_exact(&mut [0]).ok();
}

/// Holds some sessions open until someone else ends them.
pub(crate) fn hold(client: &Client) {
    let held: Vec<TcpStream> = (0..HELD).filter_map(|_| asked(client, PATIENCE)).collect();
    for mut stream in held {
        stream.read_to_end(&mut Vec::new()).ok();
    }
}

/// The same, and asks again when they are over, as a client does that has not noticed.
pub(crate) fn hold_and_go_on(client: &Client) {
    let held: Vec<TcpStream> = (0..HELD).filter_map(|_| asked(client, PATIENCE)).collect();
    for mut stream in held {
        stream.read_to_end(&mut Vec::new()).ok();
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok();
    }
}

/// Holds some sessions open with probes that say that they are still wanted.
pub(crate) fn hold_with_keepalive(client: &Client) {
    let held: Vec<TcpStream> = (0..HELD).filter_map(|_| asked(client, PATIENCE)).collect();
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

/// Begins TLS with the name.
pub(crate) fn say_hello(client: &Client) {
    hello(client, &["-servername", client.name]);
}

/// The same, with a certificate that nobody has signed but its owner.
pub(crate) fn say_hello_with_a_certificate(client: &Client) {
    let file = |extension: &str| client.folder.join(format!("{}.{extension}", client.name));
    let (certificate, key) = (file("crt").display().to_string(), file("key").display().to_string());
    hello(
        client,
        &["-servername", client.name, "-cert", &certificate, "-key", &key],
    );
}

/// Begins TLS without a name.
pub(crate) fn say_hello_to_nobody(client: &Client) {
    hello(client, &["-noservername"]);
}

/// Begins TLS with a name that nobody has.
pub(crate) fn say_hello_to_a_stranger(client: &Client) {
    hello(client, &["-servername", "stranger.example.com"]);
}

/// Begins TLS with the name, in a version that is not everybody's.
pub(crate) fn say_hello_in_tls13(client: &Client) {
    hello(client, &["-tls1_3", "-servername", client.name]);
}

/// Begins TLS with the name, in a version that nobody should speak any more.
pub(crate) fn say_hello_in_tls11(client: &Client) {
    let old = ["-tls1_1", "-cipher", "DEFAULT:@SECLEVEL=0", "-servername", client.name];
    hello(client, &old);
}

/// Comes as a balancer does, and waits for a greeting.
pub(crate) fn ask_with_header(client: &Client) {
    let Ok(mut stream) = TcpStream::connect(client.listener) else {
        return;
    };
    stream.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.8 4711 443\r\n").ok();
    stream.read_exact(&mut [0]).ok();
}

/// Begins a PROXY header that ends too early.
pub(crate) fn garble(client: &Client) {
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

fn asked(client: &Client, patience: Duration) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(client.listener).ok()?;
    stream.set_read_timeout(Some(patience)).expect("it is not zero");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    Some(stream)
}
