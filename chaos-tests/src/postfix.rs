//! A real Postfix. It needs root, and delivers no mail.

use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use crate::process::Process;
use crate::{program, wait};

/// A running server; ends when dropped.
#[derive(Debug)]
pub struct Postfix {
    /// Dropped before its working directory.
    server: Process,
    _folder: TempDir,
}

impl Postfix {
    /// Serves SMTP on `address`, and requires the PROXY protocol.
    pub fn start(address: SocketAddr) -> Postfix {
        let settings = "smtpd_client_connection_count_limit = 0\nsmtpd_upstream_proxy_protocol = haproxy";
        Postfix::start_with(address, settings)
    }

    /// Serves SMTP on `address`, with further lines of `main.cf`.
    pub fn start_with(address: SocketAddr, settings: &str) -> Postfix {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).expect("our own directory");
        let path = folder.path().display().to_string();
        let writable = ["data", "queue/private", "queue/public"].map(|name| folder.path().join(name));
        for directory in writable.iter().chain([&folder.path().join("queue/pid")]) {
            fs::create_dir_all(directory).expect("a directory can be made");
        }
        program::must(program::command("chown").arg("postfix").args(&writable));
        let main = format!(
            "compatibility_level = 3.6\nqueue_directory = {path}/queue\ndata_directory = {path}/data\n\
             myhostname = mail.example.test\nmaillog_file = /dev/stdout\ninet_protocols = all\nalias_maps =\n\
             local_recipient_maps =\nsmtpd_peername_lookup = no\n{settings}\n"
        );
        let services = format!(
            "{address} inet n - n - - smtpd\nanvil unix - - n - 1 anvil\npostlog unix-dgram n - n - 1 postlogd\n"
        );
        for (name, text) in [("main.cf", main), ("master.cf", services)] {
            fs::write(folder.path().join(name), text).expect("the configuration can be written");
        }
        let daemons = program::must(program::command("postconf").args(["-c", &path, "-h", "daemon_directory"]));
        let mut server = Process::start(format!("{}/master", daemons.trim()), ["-c", &path, "-s"]);
        wait::until("Postfix listens", || {
            assert!(server.exited().is_none(), "Postfix ended:\n{}", server.tail());
            TcpStream::connect(address).map(drop).map_err(|error| error.to_string())
        });
        Postfix {
            server,
            _folder: folder,
        }
    }

    /// The lines of its log.
    pub fn log(&self) -> Vec<String> {
        self.server.output()
    }
}
