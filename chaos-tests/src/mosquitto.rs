//! A real MQTT broker that asks for a password.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{program, unprivileged, wait};

const USER: &str = "guideway";
const PASSWORD: &str = "guideway";

/// The MQTT packet that a client sends to keep its connection alive.
pub const PINGREQ: &[u8] = &[0xc0, 0];

/// A running broker; ends when dropped.
#[derive(Debug)]
pub struct Mosquitto {
    address: SocketAddr,
    /// Dropped before its working directory.
    server: Process,
    _folder: TempDir,
}

impl Mosquitto {
    /// Serves on a port of `address`.
    pub fn start(address: Ipv4Addr, port: u16) -> Mosquitto {
        Mosquitto::start_with(address, port, "")
    }

    /// [`Mosquitto::start`] with further lines of its configuration.
    pub fn start_with(address: Ipv4Addr, port: u16, settings: &str) -> Mosquitto {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let passwords = folder.path().join("passwords");
        program::must(
            program::command("mosquitto_passwd")
                .args(["-b", "-c"])
                .arg(&passwords)
                .args([USER, PASSWORD]),
        );
        std::fs::set_permissions(&passwords, PermissionsExt::from_mode(0o600)).expect("its mode can be set");
        let configuration = folder.path().join("mosquitto.conf");
        let text = format!(
            "listener {port} {address}\nallow_anonymous false\npassword_file {}\n{settings}\n",
            passwords.display()
        );
        std::fs::write(&configuration, text).expect("the configuration can be written");
        unprivileged::own(folder.path());
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(program::find("mosquitto").display().to_string());
        arguments.extend(["-c".to_owned(), configuration.display().to_string()]);
        let mut server = Process::start("setpriv", arguments);
        let address = SocketAddr::from((address, port));
        wait::until("Mosquitto answers", || {
            assert!(server.exited().is_none(), "Mosquitto ended:\n{}", server.tail());
            publish(address, "start", "x")
        });
        Mosquitto {
            address,
            server,
            _folder: folder,
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its established connections, as the kernel lists them.
    pub fn connections(&self) -> usize {
        let IpAddr::V4(address) = self.address.ip() else {
            return 0;
        };
        let local = format!(
            "{:08X}:{:04X}",
            u32::from_ne_bytes(address.octets()),
            self.address.port()
        );
        let table = std::fs::read_to_string("/proc/thread-self/net/tcp").expect("the kernel lists sockets");
        let sockets = table
            .lines()
            .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>());
        sockets.filter(|fields| fields[1] == local && fields[3] == "01").count()
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal);
    }
}

/// Sends an MQTT 3.1.1 CONNECT with a clean session and a keepalive of an hour, and waits until the broker accepts it.
pub fn log_in(mut stream: &TcpStream, client: &str) -> io::Result<()> {
    let length = |bytes: &[u8]| u8::try_from(bytes.len()).expect("a short field");
    let mut body = b"\0\x04MQTT\x04\xc2\x0e\x10".to_vec();
    for field in [client, USER, PASSWORD].map(str::as_bytes) {
        body.extend([0, length(field)].iter().chain(field));
    }
    stream.write_all(&[&[0x10, length(&body)], body.as_slice()].concat())?;
    let mut connack = [0; 4];
    stream.read_exact(&mut connack)?;
    match connack {
        [0x20, 2, _, 0] => Ok(()),
        other => Err(io::Error::other(format!("the broker answered {other:?}"))),
    }
}

/// Logs in by `mosquitto_pub` through `server` and publishes one message that the broker acknowledges.
pub fn publish(server: SocketAddr, topic: &str, message: &str) -> Result<(), String> {
    publish_as(server, PASSWORD, topic, message)
}

/// [`publish`] with another password.
pub fn publish_as(server: SocketAddr, password: &str, topic: &str, message: &str) -> Result<(), String> {
    let mut client = program::command("mosquitto_pub");
    client
        .args(login(server, password))
        .args(["-q", "1", "-t", topic, "-m", message]);
    program::run(&mut client).map(drop)
}

/// Starts a `mosquitto_sub` that prints each message on a line, and reconnects automatically.
pub fn subscribe(server: SocketAddr, topic: &str, keepalive_s: u16) -> Process {
    let mut arguments = login(server, PASSWORD);
    arguments.extend(["-q", "1", "-k", &keepalive_s.to_string(), "-t", topic].map(str::to_owned));
    Process::start(program::find("mosquitto_sub"), arguments)
}

fn login(server: SocketAddr, password: &str) -> Vec<String> {
    let (address, port) = (server.ip().to_string(), server.port().to_string());
    ["-h", &address, "-p", &port, "-u", USER, "-P", password]
        .map(str::to_owned)
        .to_vec()
}
