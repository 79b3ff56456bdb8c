//! A real nginx.

use std::net::SocketAddr;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, unprivileged, wait};

/// A running nginx, which is one process; ends when dropped.
#[derive(Debug)]
pub struct Nginx {
    address: SocketAddr,
    /// Dropped before its working directory.
    server: Process,
    _folder: TempDir,
}

impl Nginx {
    /// Serves HTTP behind the PROXY protocol, and responds with the header's source `address:port`.
    pub fn echoing_proxy_source(address: SocketAddr) -> Nginx {
        Nginx::start(address, "proxy_protocol", "$proxy_protocol_addr:$proxy_protocol_port")
    }

    /// Serves HTTP on `address`, and answers with `label`.
    pub fn labelled(label: &str, address: SocketAddr) -> Nginx {
        Nginx::start(address, "", label)
    }

    /// Serves HTTPS. `directives` go into the `server` block.
    pub fn with_tls(address: SocketAddr, server: &Certificate, directives: &str) -> Nginx {
        Nginx::start_tls(address, server, None, directives.to_owned())
    }

    /// [`Nginx::with_tls`] for clients that present `client`.
    pub fn with_mutual_tls(address: SocketAddr, server: &Certificate, client: &Certificate, directives: &str) -> Nginx {
        Nginx::start_tls(
            address,
            server,
            Some(client),
            format!("{directives} ssl_verify_client on;"),
        )
    }

    fn start_tls(
        address: SocketAddr,
        server: &Certificate,
        client: Option<&Certificate>,
        mut directives: String,
    ) -> Nginx {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let own = [
            ("ssl_certificate", &server.certificate),
            ("ssl_certificate_key", &server.key),
        ];
        for (directive, file) in own
            .into_iter()
            .chain(client.map(|client| ("ssl_client_certificate", &client.certificate)))
        {
            let copy = folder.path().join(directive);
            std::fs::copy(file, &copy).expect("the file can be copied");
            directives += &format!(" {directive} {};", copy.display());
        }
        Nginx::start_in(folder, address, "ssl", &directives)
    }

    fn start(address: SocketAddr, option: &str, answer: &str) -> Nginx {
        Nginx::serving(
            address,
            option,
            &format!("location / {{ return 200 \"{answer}\\n\"; }}"),
        )
    }

    /// Serves on `address` with these options of `listen`, and these directives in its `server` block. They may use the zone
    /// `one_per_minute` of `limit_req`.
    pub fn serving(address: SocketAddr, option: &str, directives: &str) -> Nginx {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        Nginx::start_in(folder, address, option, directives)
    }

    fn start_in(folder: TempDir, address: SocketAddr, option: &str, directives: &str) -> Nginx {
        let file = folder.path().join("nginx.conf");
        let path = folder.path().display();
        let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("  {kind}_temp_path {path}/{kind};\n"))
            .concat();
        let text = format!(
            "daemon off;\nmaster_process off;\npid {path}/nginx.pid;\nerror_log stderr;\nevents {{ worker_connections 4096; }}\nhttp {{\n\
             {temporary}  access_log off;\n  limit_req_zone $server_port zone=one_per_minute:32k rate=1r/m;\n  server {{\n    listen {address} {option};\n    \
             {directives}\n  }}\n}}\n"
        );
        std::fs::write(&file, text).expect("the configuration can be written");
        unprivileged::own(folder.path());
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(program::find("nginx").display().to_string());
        arguments.extend(["-e", "stderr", "-c"].map(str::to_owned));
        arguments.push(file.display().to_string());
        let mut server = Process::start("setpriv", arguments);
        wait::until("nginx listens", || {
            assert!(server.exited().is_none(), "nginx ended:\n{}", server.tail());
            std::net::TcpStream::connect(address)
                .map(drop)
                .map_err(|error| format!("{error}; {}", server.tail()))
        });
        Nginx {
            address,
            server,
            _folder: folder,
        }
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
