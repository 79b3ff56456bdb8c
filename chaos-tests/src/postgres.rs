//! A real PostgreSQL server and its clients.

use std::io::Write;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Output, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, unprivileged, wait};

/// The password of the superuser `postgres`: local to a test's own loopback address.
const PASSWORD: &str = "guideway";

/// The name in the certificate of a server that requires TLS.
const NAME: &str = "postgresql.test";

/// pg_hba.conf without TLS: logins and replication, with passwords.
const RULES: &str = "host all all all scram-sha-256\nhost replication postgres all scram-sha-256\n";

/// A running server in a directory of its own; ends when dropped.
#[derive(Debug)]
pub struct Postgres {
    clients: Clients,
    address: SocketAddr,
    /// Dropped before its working directory.
    server: Process,
    arguments: Vec<String>,
    _folder: TempDir,
}

/// The namespace and port of a server and its clients.
#[derive(Clone, Debug, Default)]
struct Location {
    /// The command prefix that enters the namespace.
    inside: Vec<String>,
    /// `None` selects a free port.
    port: Option<u16>,
}

/// Client settings.
#[derive(Clone, Debug)]
struct Clients {
    binaries: PathBuf,
    /// The command prefix that enters the namespace.
    inside: Vec<String>,
    /// The root certificate, if the server requires TLS.
    trusted: Option<PathBuf>,
}

impl Postgres {
    /// Creates a database cluster and serves it, without TLS, on a free port of `address`.
    ///
    /// PostgreSQL refuses to run as root; then it runs as `nobody`.
    pub fn start(address: impl Into<IpAddr>) -> Postgres {
        Postgres::start_on(address.into(), Location::default(), false)
    }

    /// [`Postgres::start`] on a fixed port, in the namespace that the command prefix `inside` enters. Clients run there
    /// too.
    pub fn start_inside(inside: Vec<String>, address: impl Into<IpAddr>, port: u16) -> Postgres {
        let port = Some(port);
        Postgres::start_on(address.into(), Location { inside, port }, false)
    }

    /// [`Postgres::start_with_tls`] on a fixed port. Its name is `postgresql.test`.
    pub fn start_with_tls_on(address: impl Into<IpAddr>, port: u16) -> Postgres {
        let (inside, port) = (Vec::new(), Some(port));
        Postgres::start_on(address.into(), Location { inside, port }, true)
    }

    /// [`Postgres::start`] with a server that requires TLS, and clients that verify its certificate.
    pub fn start_with_tls(address: impl Into<IpAddr>) -> Postgres {
        Postgres::start_on(address.into(), Location::default(), true)
    }

    /// Starts a streaming replica on a free port of `address`.
    pub fn start_standby(&self, address: impl Into<IpAddr>) -> Postgres {
        let folder = folder();
        unprivileged::own(folder.path());
        let mut copy = Command::new("setpriv");
        copy.args(unprivileged::arguments(folder.path()))
            .arg(self.clients.binaries.join("pg_basebackup"))
            .args(["--no-sync", "--checkpoint=fast", "--write-recovery-conf", "--pgdata"])
            .arg(folder.path().join("data"));
        self.clients.set_environment(&mut copy, self.address);
        program::must(&mut copy);
        let address = address.into();
        let address = SocketAddr::new(address, free_port(address));
        Postgres::serve(folder, self.clients.clone(), address, &[])
    }

    /// Promotes a standby, and waits for it.
    pub fn promote(&self) {
        let promoted = self.psql(self.address, "select pg_promote()");
        assert_eq!(promoted.as_deref(), Ok("t"), "{}", self.server.tail());
    }

    fn start_on(address: IpAddr, location: Location, tls: bool) -> Postgres {
        let binaries = newest_binaries();
        let folder = folder();
        let data = folder.path().join("data");
        let password_file = folder.path().join("password");
        std::fs::write(&password_file, PASSWORD).expect("the password can be written");
        let certificate = tls.then(|| Certificate::make(folder.path(), NAME));
        unprivileged::own(folder.path());
        let mut initdb = Command::new("setpriv");
        initdb
            .args(unprivileged::arguments(folder.path()))
            .arg(binaries.join("initdb"))
            .args([
                "--no-sync",
                "--username=postgres",
                "--auth=scram-sha-256",
                "--encoding=UTF8",
                "--locale=C",
            ])
            .arg(format!("--pwfile={}", password_file.display()))
            .arg(&data);
        program::must(&mut initdb);
        // initdb's rules allow only loopback clients.
        let rules = if certificate.is_some() {
            "hostssl all all all scram-sha-256\n"
        } else {
            RULES
        };
        std::fs::write(data.join("pg_hba.conf"), rules).expect("the rules can be written");
        let port = location.port.unwrap_or_else(|| free_port(address));
        let mut settings = Vec::new();
        if let Some(made) = &certificate {
            let files = [("ssl_cert_file", &made.certificate), ("ssl_key_file", &made.key)];
            settings.extend(files.map(|(setting, file)| format!("{setting}={}", file.display())));
            settings.push("ssl=on".to_owned());
        }
        let clients = Clients {
            binaries,
            inside: location.inside,
            trusted: certificate.map(|made| made.certificate),
        };
        Postgres::serve(folder, clients, SocketAddr::new(address, port), &settings)
    }

    /// Starts a server on the subdirectory `data`, and waits until it responds.
    fn serve(folder: TempDir, clients: Clients, address: SocketAddr, settings: &[String]) -> Postgres {
        let mut arguments = clients.inside.clone();
        arguments.push("setpriv".to_owned());
        arguments.extend(unprivileged::arguments(folder.path()));
        arguments.extend([
            clients.binaries.join("postgres").display().to_string(),
            "-D".into(),
            folder.path().join("data").display().to_string(),
            "-h".into(),
            address.ip().to_string(),
            "-p".into(),
            address.port().to_string(),
            "-k".into(),
            folder.path().display().to_string(),
        ]);
        for setting in ["fsync=off"].into_iter().chain(settings.iter().map(String::as_str)) {
            arguments.extend(["-c".to_owned(), setting.to_owned()]);
        }
        Postgres {
            server: clients.start_server(&arguments, address),
            clients,
            address,
            arguments,
            _folder: folder,
        }
    }

    /// Starts a server that has ended, and waits until it responds.
    pub fn start_again(&mut self) {
        self.server = self.clients.start_server(&self.arguments, self.address);
    }

    /// [`Postgres::start_again`] for a server that will admit no login.
    pub fn start_again_without_waiting(&mut self) {
        self.server = Process::start("env", &self.arguments);
    }

    /// The process that accepts connections.
    pub fn pid(&self) -> u32 {
        self.server.pid()
    }

    /// Opens a connection that occupies a slot of `max_connections`, by beginning a login that it never completes.
    pub fn occupy_slot(&self) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).expect("PostgreSQL listens");
        let startup = b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0";
        stream.write_all(startup).expect("the startup message can be sent");
        stream
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The lines that the server has logged.
    pub fn log(&self) -> Vec<String> {
        self.server.output()
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal);
    }

    /// Sends the server a signal, and waits for its exit.
    pub fn end(&mut self, signal: Signal) {
        self.server.end(signal);
    }

    /// Runs SQL with `psql` through `server`, and returns the rows without headers.
    pub fn psql(&self, server: SocketAddr, sql: &str) -> Result<String, String> {
        self.clients.psql(server, sql)
    }

    /// [`Postgres::psql`] by a client that uses no TLS.
    pub fn psql_without_tls(&self, server: SocketAddr, sql: &str) -> Result<String, String> {
        let clients = Clients {
            trusted: None,
            ..self.clients.clone()
        };
        clients.psql(server, sql)
    }

    /// Opens a `psql` that stays connected through `server` and runs what it is sent.
    pub fn psql_session(&self, server: SocketAddr) -> PsqlSession {
        let mut child = self
            .clients
            .command("psql", server)
            .args(["--no-align", "--tuples-only", "--quiet", "-v", "ON_ERROR_STOP=1"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("psql can be started");
        let stdin = child.stdin.take();
        PsqlSession { child, stdin }
    }

    /// Starts `pgbench` through `server`, without waiting for it.
    pub fn start_pgbench(&self, server: SocketAddr, arguments: &[&str]) -> Process {
        let mut command = self.clients.command("pgbench", server);
        command.args(arguments);
        let variables = command
            .get_envs()
            .filter_map(|(name, value)| Some(format!("{}={}", name.display(), value?.display())));
        let words = command.get_args().map(|word| word.display().to_string());
        Process::start("env", variables.chain(words))
    }

    /// Runs `pgbench` through `server`, and returns its report.
    pub fn pgbench(&self, server: SocketAddr, arguments: &[&str]) -> Result<String, String> {
        let output = self
            .clients
            .command("pgbench", server)
            .args(arguments)
            .output()
            .map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(text(&output))
        } else {
            Err(text(&output))
        }
    }
}

impl Clients {
    fn start_server(&self, arguments: &[String], address: SocketAddr) -> Process {
        let mut server = Process::start("env", arguments);
        wait::until("PostgreSQL answers", || {
            assert!(server.exited().is_none(), "PostgreSQL ended:\n{}", server.tail());
            self.psql(address, "select 1").map(drop)
        });
        server
    }

    fn psql(&self, server: SocketAddr, sql: &str) -> Result<String, String> {
        let output = self
            .command("psql", server)
            .args([
                "--no-align",
                "--tuples-only",
                "--quiet",
                "-v",
                "ON_ERROR_STOP=1",
                "-c",
                sql,
            ])
            .output()
            .map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        } else {
            Err(text(&output))
        }
    }

    fn command(&self, program: &str, server: SocketAddr) -> Command {
        let mut command = Command::new("env");
        command
            .args(&self.inside)
            .arg(self.binaries.join(program))
            .stdin(Stdio::null());
        self.set_environment(&mut command, server);
        command
    }

    /// Sets libpq's connection variables.
    fn set_environment(&self, client: &mut Command, server: SocketAddr) {
        client
            .env("PGHOSTADDR", server.ip().to_string())
            .env("PGHOST", NAME)
            .env("PGPORT", server.port().to_string())
            .env("PGUSER", "postgres")
            .env("PGDATABASE", "postgres")
            .env("PGPASSWORD", PASSWORD)
            .env("PGCONNECT_TIMEOUT", "60")
            .env("PGGSSENCMODE", "disable");
        match &self.trusted {
            Some(trusted) => client.env("PGSSLMODE", "verify-full").env("PGSSLROOTCERT", trusted),
            None => client.env("PGSSLMODE", "disable"),
        };
    }
}

/// An open `psql`.
#[derive(Debug)]
pub struct PsqlSession {
    child: Child,
    stdin: Option<ChildStdin>,
}

impl PsqlSession {
    /// Sends a line of SQL.
    pub fn send(&mut self, sql: &str) {
        let stdin = self.stdin.as_mut().expect("open until finish");
        writeln!(stdin, "{sql}").expect("psql reads what it is sent");
        stdin.flush().expect("psql reads what it is sent");
    }

    /// Ends the session, and returns its output, which must fit a pipe.
    pub fn finish(mut self) -> Result<String, String> {
        drop(self.stdin.take());
        // On a lost connection TCP gives up only after a quarter of an hour.
        wait::until("psql ends", || {
            let status = self.child.try_wait().map_err(|error| error.to_string())?;
            status.ok_or_else(|| "it still waits for the server".to_owned())
        });
        let output = self.child.wait_with_output().map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        } else {
            Err(text(&output))
        }
    }
}

/// Debian keeps server programs of each version in a directory that is not on PATH.
pub(crate) fn newest_binaries() -> PathBuf {
    let mut found: Vec<(u32, PathBuf)> = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let version = entry.file_name().to_str()?.parse().ok()?;
            let binaries = entry.path().join("bin");
            binaries.join("initdb").exists().then_some((version, binaries))
        })
        .collect();
    found.sort();
    let (_, newest) = found
        .pop()
        .expect("PostgreSQL is needed: apt-get install -y --no-install-recommends postgresql");
    newest
}

fn folder() -> TempDir {
    let made = tempfile::Builder::new().prefix("guideway-postgres-").tempdir();
    made.expect("a temporary directory can be made")
}

fn free_port(address: IpAddr) -> u16 {
    let socket = TcpListener::bind((address, 0)).expect("a loopback address has free ports");
    socket.local_addr().expect("a bound socket has an address").port()
}

fn text(output: &Output) -> String {
    format!(
        "{}: {}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // SIGTERM would wait for clients; SIGINT ends their sessions.
        self.server.signal(Signal::INT);
    }
}
