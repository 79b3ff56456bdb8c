//! A real PgBouncer.

use std::net::{SocketAddr, TcpStream};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{program, unprivileged, wait};

/// A running pooler; ends when dropped.
#[derive(Debug)]
pub struct PgBouncer {
    /// Dropped before its working directory.
    server: Process,
    _folder: TempDir,
}

impl PgBouncer {
    /// Serves the database `postgres` of a server on `address`, to one user. `settings` go into the section `pgbouncer`.
    pub fn start(address: SocketAddr, database: SocketAddr, [user, password]: [&str; 2], settings: &str) -> PgBouncer {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let configuration = format!(
            "[databases]\npostgres = host={} port={}\n[pgbouncer]\nlisten_addr = {}\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = scram-sha-256\nauth_file = users\n{settings}\n",
            database.ip(),
            database.port(),
            address.ip(),
            address.port(),
        );
        let users = format!("\"{user}\" \"{password}\"\n");
        for (name, text) in [("pgbouncer.ini", configuration), ("users", users)] {
            std::fs::write(folder.path().join(name), text).expect("the configuration can be written");
        }
        unprivileged::own(folder.path());
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(program::find("pgbouncer").display().to_string());
        arguments.push("pgbouncer.ini".to_owned());
        let mut server = Process::start("setpriv", arguments);
        wait::until("PgBouncer listens", || {
            assert!(server.exited().is_none(), "PgBouncer ended:\n{}", server.tail());
            TcpStream::connect(address).map(drop).map_err(|error| error.to_string())
        });
        PgBouncer {
            server,
            _folder: folder,
        }
    }

    /// Sends the server a signal, and waits for its exit.
    pub fn end(&mut self, signal: Signal) {
        self.server.end(signal);
    }
}
