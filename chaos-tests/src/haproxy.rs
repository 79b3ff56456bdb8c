//! A real HAProxy.

use std::net::SocketAddr;

use tempfile::TempDir;

use crate::process::Process;
use crate::{program, unprivileged, wait};

/// A running HAProxy; ends when dropped.
#[derive(Debug)]
pub struct HaProxy {
    /// Dropped before its working directory.
    _server: Process,
    _folder: TempDir,
}

impl HaProxy {
    /// Runs with these sections beside `global` and `defaults`, and waits until it listens on `address`.
    pub fn start(sections: &str, address: SocketAddr) -> HaProxy {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let file = folder.path().join("haproxy.cfg");
        let global = if sections.lines().any(|line| line == "global") {
            ""
        } else {
            "global\n  maxconn 500\n"
        };
        let text =
            format!("{global}defaults\n  timeout connect 10s\n  timeout client 60s\n  timeout server 60s\n{sections}");
        std::fs::write(&file, text).expect("the configuration can be written");
        unprivileged::own(folder.path());
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(program::find("haproxy").display().to_string());
        arguments.extend(["-db".to_owned(), "-f".to_owned(), file.display().to_string()]);
        let mut server = Process::start("setpriv", arguments);
        wait::until("HAProxy listens", || {
            assert!(server.exited().is_none(), "HAProxy ended:\n{}", server.tail());
            std::net::TcpStream::connect(address)
                .map(drop)
                .map_err(|error| format!("{error}; {}", server.tail()))
        });
        HaProxy {
            _server: server,
            _folder: folder,
        }
    }
}
