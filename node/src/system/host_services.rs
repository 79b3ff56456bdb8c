//! Finds out whether a service of the host listens on a port.
//!
//! A bind also fails for reasons that pass: an outgoing connection has the port, or a socket of this node, of another node on the machine,
//! or of the process that ran before. Those are no service.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use guideway_netlink::Netlink;
use guideway_plan::node::Protocol;

/// The states `TCP_LISTEN` and, for a UDP socket that is not connected, `TCP_CLOSE`.
const LISTENING: &str = "0A";
const UNCONNECTED: &str = "07";

/// The listening sockets of this network namespace. Each part is read when it is first needed, and then kept.
#[derive(Default)]
pub(crate) struct HostServices {
    tcp: OnceCell<Vec<Socket>>,
    udp: OnceCell<Vec<Socket>>,
    /// The inodes of the sockets that other programs hold, as far as this user may see them.
    foreign: OnceCell<BTreeSet<u64>>,
    addresses: OnceCell<BTreeSet<IpAddr>>,
}

struct Socket {
    address: SocketAddr,
    user: u32,
    inode: u64,
}

impl HostServices {
    /// Whether an interface of the host has this address. Blocks.
    pub(crate) fn is_own_address(&self, address: IpAddr) -> bool {
        let read = || {
            Netlink::open()
                .and_then(|netlink| netlink.addresses())
                .unwrap_or_default()
        };
        (self
            .addresses
            .get_or_init(|| read().iter().map(|own| own.address).collect()))
        .contains(&address)
    }

    /// The address of a service that keeps a socket from binding `wanted`. Blocks.
    pub(crate) fn on(&self, protocol: Protocol, wanted: SocketAddr) -> Option<SocketAddr> {
        let sockets = match protocol {
            Protocol::Tcp => self.tcp.get_or_init(|| listening("tcp", LISTENING)),
            Protocol::Udp => self.udp.get_or_init(|| listening("udp", UNCONNECTED)),
        };
        let user = rustix::process::geteuid().as_raw();
        let is_foreign =
            |socket: &&Socket| socket.user != user || self.foreign.get_or_init(foreign_inodes).contains(&socket.inode);
        let mut overlapping = sockets.iter().filter(|socket| overlap(socket.address, wanted));
        overlapping.find(is_foreign).map(|socket| socket.address)
    }
}

/// Whether the kernel lets only one of the two listen. `[::]` includes IPv4.
pub(crate) fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let covers = |wide: IpAddr, other: IpAddr| wide.is_unspecified() && (wide.is_ipv6() || other.is_ipv4());
    a.port() == b.port() && (a.ip() == b.ip() || covers(a.ip(), b.ip()) || covers(b.ip(), a.ip()))
}

fn listening(table: &str, state: &str) -> Vec<Socket> {
    let mut sockets = Vec::new();
    for file in ["", "6"]
        .map(|family| File::open(format!("/proc/self/net/{table}{family}")))
        .into_iter()
        .flatten()
    {
        for line in BufReader::new(file).lines().map_while(Result::ok).skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            if fields.get(3) == Some(&state) {
                sockets.extend(parse(&fields));
            } else if state == LISTENING {
                // The listeners come first, and the connections may be millions.
                break;
            }
        }
    }
    sockets
}

/// An address is printed as hexadecimal words in the machine's byte order.
fn parse(fields: &[&str]) -> Option<Socket> {
    let (words, port) = fields.get(1)?.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(
            u32::from_str_radix(words.get(start..start + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        );
    }
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(Socket {
        address: SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?),
        user: fields.get(7)?.parse().ok()?,
        inode: fields.get(9)?.parse().ok()?,
    })
}

fn foreign_inodes() -> BTreeSet<u64> {
    let entries = |directory: &Path| {
        fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let own = program(Path::new("/proc/self"));
    let others = entries(Path::new("/proc")).filter(|process| program(process).is_some_and(|name| Some(name) != own));
    let links = others
        .flat_map(|process| entries(&process.join("fd")))
        .flat_map(fs::read_link);
    let inodes = links.filter_map(|link| link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok());
    inodes.collect()
}

/// The name under which a process was started; `None` while it starts or exits.
fn program(process: &Path) -> Option<OsString> {
    let arguments = fs::read(process.join("cmdline")).ok()?;
    let first = String::from_utf8_lossy(arguments.split(|byte| *byte == 0).next()?);
    Some(Path::new(&*first).file_name()?.to_owned())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::os::fd::OwnedFd;
    use std::process::{Command, Stdio};

    use super::*;

    /// Looks the address up while another program holds the socket.
    fn find_held(socket: impl Into<OwnedFd>, protocol: Protocol, wanted: SocketAddr) -> Option<SocketAddr> {
        let mut command = Command::new("sh");
        command.args(["-c", "echo >&2; read -r line"]);
        let command = command
            .stdin(Stdio::piped())
            .stdout(socket.into())
            .stderr(Stdio::piped());
        let mut holder = command.spawn().expect("a shell");
        let mut started = BufReader::new(holder.stderr.take().expect("a pipe"));
        started.read_line(&mut String::new()).expect("a line");
        let found = HostServices::default().on(protocol, wanted);
        holder.wait().expect("it ends with its input");
        found
    }

    #[test]
    fn only_listeners_of_other_programs_are_services() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        assert_eq!(HostServices::default().on(Protocol::Tcp, address), None);
        let outgoing = TcpStream::connect(address).expect("a connection");
        let source = outgoing.local_addr().expect("its address");
        assert_eq!(find_held(outgoing, Protocol::Tcp, source), None);
        let wildcard = SocketAddr::from(([0; 4], address.port()));
        assert_eq!(find_held(listener, Protocol::Tcp, wildcard), Some(address));

        let socket = UdpSocket::bind("[::]:0").expect("a port");
        let address = socket.local_addr().expect("its address");
        let specific = SocketAddr::from(([192, 0, 2, 1], address.port()));
        assert_eq!(find_held(socket, Protocol::Udp, specific), Some(address));
    }
}
