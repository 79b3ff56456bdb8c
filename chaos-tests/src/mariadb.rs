//! A real MariaDB.

use std::net::{Ipv4Addr, SocketAddr};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, unprivileged, wait};

/// A running server with the user `app`, which blocks a host after three aborted handshakes. Stops on drop.
#[derive(Debug)]
pub struct MariaDb {
    address: SocketAddr,
    /// Dropped before its working directory.
    server: Process,
    folder: TempDir,
}

impl MariaDb {
    /// Creates a data directory and serves it on a port of `address`.
    pub fn start(address: Ipv4Addr, port: u16) -> MariaDb {
        MariaDb::start_with((address, port), Vec::new(), &[])
    }

    /// The same for a network without a name server, as root. MariaDB counts a host's errors only once its name lookup has a final result.
    pub fn start_without_dns(address: Ipv4Addr, port: u16) -> MariaDb {
        let script = "file=$(mktemp); echo 'hosts: files' >$file; chmod 644 $file; mount --bind $file /etc/nsswitch.conf; rm $file; exec \"$@\"";
        MariaDb::start_with(
            (address, port),
            Vec::new(),
            &["unshare", "--mount", "sh", "-ec", script, "sh"],
        )
    }

    /// Starts an empty Galera server that replicates on `own`. It joins the cluster of `peer`, or else founds one. With a certificate,
    /// it admits clients only over TLS.
    pub fn start_galera(
        (address, port): (Ipv4Addr, u16),
        own: Ipv4Addr,
        peer: Option<Ipv4Addr>,
        tls: Option<&Certificate>,
    ) -> MariaDb {
        let tls = tls.map_or("--skip-ssl".to_owned(), |tls| {
            let (certificate, key) = (tls.certificate.display(), tls.key.display());
            format!("--require-secure-transport=ON --ssl-cert={certificate} --ssl-key={key}")
        });
        let peer = peer.map(|peer| peer.to_string()).unwrap_or_default();
        let options = [
            "--wsrep-on --wsrep-provider=/usr/lib/galera/libgalera_smm.so --binlog-format=ROW",
            "--wsrep-provider-options=gcache.size=8M",
            &tls,
            &format!("--wsrep-node-address={own} --wsrep-cluster-address=gcomm://{peer}"),
        ];
        MariaDb::start_with(
            (address, port),
            options.join(" ").split(' ').map(str::to_owned).collect(),
            &[],
        )
    }

    fn start_with((address, port): (Ipv4Addr, u16), options: Vec<String>, wrapper: &[&str]) -> MariaDb {
        let folder = tempfile::Builder::new()
            .prefix("guideway-mariadb-")
            .tempdir()
            .expect("a temporary directory can be made");
        unprivileged::own(folder.path());
        let place = |name: &str| folder.path().join(name).display().to_string();
        let data = format!("--datadir={}", place("data"));
        let mut install = program::command("setpriv");
        install.args(unprivileged::arguments(folder.path()));
        install
            .arg(program::find("mariadb-install-db"))
            .arg("--no-defaults")
            .arg(&data);
        install.args(["--auth-root-authentication-method=normal", "--skip-test-db"]);
        program::must(&mut install);
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(program::find("mariadbd").display().to_string());
        arguments.extend(["--no-defaults".to_owned(), data]);
        arguments.extend([
            format!("--socket={}", place("socket")),
            format!("--pid-file={}", place("pid")),
            format!("--bind-address={address}"),
            format!("--port={port}"),
            "--max-connect-errors=2".to_owned(),
            "--skip-log-bin".to_owned(),
        ]);
        arguments.extend(options);
        let words = Vec::from_iter(
            wrapper
                .iter()
                .copied()
                .chain(["setpriv"])
                .chain(arguments.iter().map(String::as_str)),
        );
        let mut server = Process::start(words[0], &words[1..]);
        let user = "create user if not exists app@'%' identified by 'guideway'";
        wait::until("MariaDB answers", || {
            assert!(server.exited().is_none(), "MariaDB ended:\n{}", server.tail());
            sql(&folder, user).map(drop)
        });
        MariaDb {
            address: SocketAddr::from((address, port)),
            server,
            folder,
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

    /// Runs SQL as root, and returns the rows.
    pub fn sql(&self, text: &str) -> Result<String, String> {
        sql(&self.folder, text)
    }
}

fn sql(folder: &TempDir, text: &str) -> Result<String, String> {
    let mut client = program::command("mariadb");
    client.args(["--no-defaults", "--user=root", "--skip-column-names", "--batch"]);
    client.arg(format!("--socket={}", folder.path().join("socket").display()));
    program::run(client.args(["--execute", text]))
}
