//! A real Redis that asks for a password.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{program, unprivileged, wait};

/// The password of every server.
pub const PASSWORD: &str = "guideway";

/// A running server; ends when dropped.
#[derive(Debug)]
pub struct Redis {
    address: SocketAddr,
    /// Dropped before its working directory.
    server: Process,
    arguments: Vec<String>,
    _folder: TempDir,
}

impl Redis {
    /// Serves on a port of `address`.
    pub fn start(address: Ipv4Addr, port: u16) -> Redis {
        Redis::start_program(&program::find("redis-server"), address, port)
    }

    /// [`Redis::start`] with a compatible server, such as Valkey.
    pub fn start_program(server: &Path, address: Ipv4Addr, port: u16) -> Redis {
        Redis::start_as(server, address, port, false)
    }

    /// A Sentinel that monitors nothing yet.
    pub fn start_sentinel(address: Ipv4Addr, port: u16) -> Redis {
        Redis::start_as(&program::find("redis-server"), address, port, true)
    }

    fn start_as(server: &Path, address: Ipv4Addr, port: u16, is_sentinel: bool) -> Redis {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        // A Sentinel keeps its state in its configuration file.
        let file = folder.path().join("redis.conf");
        std::fs::write(&file, "").expect("a new file");
        unprivileged::own(folder.path());
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(server.display().to_string());
        if is_sentinel {
            arguments.extend([file.display().to_string(), "--sentinel".to_owned()]);
        }
        let options = [
            ("--bind", address.to_string()),
            ("--port", port.to_string()),
            ("--dir", folder.path().display().to_string()),
            ("--requirepass", PASSWORD.to_owned()),
            ("--save", String::new()),
        ];
        arguments.extend(options.into_iter().flat_map(|(name, value)| [name.to_owned(), value]));
        let mut server = Process::start("setpriv", &arguments);
        let address = SocketAddr::from((address, port));
        wait::until("Redis answers", || {
            assert!(server.exited().is_none(), "Redis ended:\n{}", server.tail());
            ask(address, &["ping"]).map(drop)
        });
        Redis {
            address,
            server,
            arguments,
            _folder: folder,
        }
    }

    /// Starts a server that has ended with further options, and does not wait until it has loaded its data.
    pub fn start_again(&mut self, options: &[&str]) {
        let arguments = self.arguments.iter().map(String::as_str);
        self.server = Process::start("setpriv", arguments.chain(options.iter().copied()));
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal);
    }

    /// Sends the server a signal, and waits for its exit.
    pub fn end(&mut self, signal: Signal) {
        self.server.end(signal);
    }
}

/// Runs one command with `redis-cli` through `server`, and returns the reply.
pub fn ask(server: SocketAddr, command: &[&str]) -> Result<String, String> {
    ask_with(server, PASSWORD, command)
}

/// [`ask`] with another password.
pub fn ask_with(server: SocketAddr, password: &str, command: &[&str]) -> Result<String, String> {
    let mut client = program::command("redis-cli");
    client.args(["-h", &server.ip().to_string(), "-p", &server.port().to_string()]);
    client.args(["--no-auth-warning", "-e", "-a", password]);
    program::run(client.args(command)).map(|answer| answer.trim().to_owned())
}
