//! A real DNS server: BIND, authoritative for one zone.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{program, unprivileged, wait};

/// The zone.
pub const ZONE: &str = "example.test";

/// A zone that the server has not loaded, and so answers with SERVFAIL.
pub const UNLOADED_ZONE: &str = "unloaded.test";

/// The name of the key that [`Named::accepting_updates`] requires.
pub const TSIG_KEY_NAME: &str = "updates";
/// That key, for HMAC-SHA256.
pub const TSIG_KEY: &str = "VFNJRyBrZXkgb2YgdGhlIHRlc3RzJyBuYW1lIHNlcnZlcg==";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plain,
    LogsQueries,
    /// It binds every IPv4 address, also those that appear later.
    Everywhere(u16),
    AcceptsUpdates,
}

/// A running server; ends when dropped.
#[derive(Debug)]
pub struct Named {
    address: SocketAddr,
    label: String,
    /// The zone's last serial number.
    serial: AtomicU32,
    /// Dropped before its working directory.
    server: Process,
    folder: TempDir,
}

impl Named {
    /// Serves `example.test` on a free port of 127.0.0.1, by UDP and TCP.
    ///
    /// `who.example.test` has a TXT of `label`, `long.example.test` one that needs more than 512 bytes.
    pub fn start(label: &str) -> Named {
        Named::start_on(label, Ipv4Addr::LOCALHOST)
    }

    /// [`Named::start`] on another address. named binds only interface addresses, so on loopback only 127.0.0.1 works.
    pub fn start_on(label: &str, address: Ipv4Addr) -> Named {
        Named::start_with(label, address, Mode::Plain)
    }

    /// [`Named::start_on`] with a query log in [`Named::log`].
    pub fn logging_queries(label: &str, address: Ipv4Addr) -> Named {
        Named::start_with(label, address, Mode::LogsQueries)
    }

    /// [`Named::start_on`] with a port, on which it also listens at every other IPv4 address, as BIND does by default.
    pub fn start_everywhere(label: &str, address: Ipv4Addr, port: u16) -> Named {
        Named::start_with(label, address, Mode::Everywhere(port))
    }

    /// Starts a server whose zone changes only by signed dynamic updates.
    pub fn accepting_updates() -> Named {
        Named::start_with("dynamic", Ipv4Addr::LOCALHOST, Mode::AcceptsUpdates)
    }

    /// Sends `nsupdate` commands as one update.
    pub fn update(&self, commands: &str) {
        let input = format!(
            "server {} {}\n{commands}\nsend\n",
            self.address.ip(),
            self.address.port()
        );
        let mut nsupdate = program::command("nsupdate");
        nsupdate.args(["-v", "-y", &format!("hmac-sha256:{TSIG_KEY_NAME}:{TSIG_KEY}")]);
        program::run_with(&mut nsupdate, &input).expect("the update is accepted");
    }

    fn start_with(label: &str, address: Ipv4Addr, mode: Mode) -> Named {
        let address = match mode {
            Mode::Everywhere(port) => SocketAddr::from((address, port)),
            _ => SocketAddr::from((address, free_port(address))),
        };
        let folder = tempfile::Builder::new()
            .prefix("guideway-named-")
            .tempdir()
            .expect("a temporary directory can be made");
        write_configuration(folder.path(), address, mode);
        write_zone(folder.path(), label, 1, "");
        // A copy avoids the distribution's path-based confinement of /usr/sbin/named.
        let copy = folder.path().join("named");
        // Not `fs::copy`: the child of another thread could inherit the open file, and `exec` would fail with ETXTBSY.
        program::must(program::command("cp").arg(program::find("named")).arg(&copy));
        unprivileged::own(folder.path());
        let mut arguments = unprivileged::arguments(folder.path());
        arguments.push(copy.display().to_string());
        arguments.extend(["-g", "-4", "-n", "1", "-c"].map(str::to_owned));
        arguments.push(folder.path().join("named.conf").display().to_string());
        let mut server = Process::start("setpriv", arguments);
        wait::until("named answers", || {
            assert!(server.exited().is_none(), "named ended:\n{}", server.tail());
            dig(address, &["who.example.test", "TXT", "+time=1", "+tries=1"]).map(drop)
        });
        Named {
            address,
            label: label.to_owned(),
            serial: AtomicU32::new(1),
            server,
            folder,
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The lines that it has logged.
    pub fn log(&self) -> Vec<String> {
        self.server.output()
    }

    /// Replaces the added records with A records for `host.example.test`, with a TTL of one second.
    pub fn set_records(&self, host: &str, addresses: &[Ipv4Addr]) {
        let records = addresses.iter().map(|address| format!("{host} 1 IN A {address}\n"));
        let records: String = records.collect();
        let name = format!("{host}.{ZONE}");
        let mut wanted: Vec<String> = addresses.iter().map(Ipv4Addr::to_string).collect();
        wanted.sort();
        wait::until(&format!("named says {wanted:?}"), || {
            // named misses a change that is made during a reload, so each attempt rewrites the zone.
            let serial = self.serial.fetch_add(1, Ordering::Relaxed) + 1;
            write_zone(self.folder.path(), &self.label, serial, &records);
            self.server.signal(Signal::HUP);
            let printed = dig(self.address, &[&name, "A", "+time=1", "+tries=1"])?;
            let answers = printed.lines().filter(|line| line.starts_with(&name));
            let mut found: Vec<&str> = answers.filter_map(|line| line.split_whitespace().nth(4)).collect();
            found.sort_unstable();
            if found == wanted { Ok(()) } else { Err(printed) }
        });
    }

    /// Replaces the added records with these zone file lines.
    pub fn set_lines(&self, lines: &str) {
        wait::until("named has loaded the records", || {
            let serial = self.serial.fetch_add(1, Ordering::Relaxed) + 1;
            let before = dig(self.address, &["lines.example.test", "TXT", "+time=1", "+tries=1"]);
            let mark = format!("\"{}\"", lines.replace('\n', " "));
            if before.as_ref().is_ok_and(|printed| printed.contains(&mark)) {
                return Ok(());
            }
            write_zone(
                self.folder.path(),
                &self.label,
                serial,
                &format!("{lines}lines IN TXT {mark}\n"),
            );
            self.server.signal(Signal::HUP);
            Err(format!("{before:?}"))
        });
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

/// Runs `dig` and returns its output. Any status but NOERROR is an error.
pub fn dig(server: SocketAddr, question: &[&str]) -> Result<String, String> {
    let mut command = program::command("dig");
    command
        .arg(format!("@{}", server.ip()))
        .args(["-p", &server.port().to_string()]);
    let printed = program::run(command.args(question))?;
    if printed.contains("status: NOERROR") {
        Ok(printed)
    } else {
        Err(printed)
    }
}

/// A port that neither UDP nor TCP has in use.
fn free_port(address: Ipv4Addr) -> u16 {
    wait::until("a free port", || {
        let tcp = TcpListener::bind((address, 0)).map_err(|error| error.to_string())?;
        let address = tcp.local_addr().map_err(|error| error.to_string())?;
        UdpSocket::bind(address).map_err(|error| error.to_string())?;
        Ok(address.port())
    })
}

fn write_configuration(folder: &Path, address: SocketAddr, mode: Mode) {
    let path = folder.display();
    let port = address.port();
    let address = match mode {
        Mode::Everywhere(_) => "any".to_owned(),
        _ => address.ip().to_string(),
    };
    let logs_queries = mode == Mode::LogsQueries;
    let updaters = match mode {
        Mode::AcceptsUpdates => format!("key {TSIG_KEY_NAME}"),
        Mode::Plain | Mode::LogsQueries | Mode::Everywhere(_) => "none".to_owned(),
    };
    let configuration = format!(
        "options {{
  directory \"{path}\";
  pid-file none;
  session-keyfile \"{path}/session.key\";
  listen-on port {port} {{ {address}; }};
  listen-on-v6 {{ none; }};
  recursion no;
  check-names primary ignore;
  querylog {logs_queries};
  dnssec-validation no;
  allow-query {{ any; }};
  allow-transfer {{ none; }};
}};
controls {{ }};
key {TSIG_KEY_NAME} {{ algorithm hmac-sha256; secret \"{TSIG_KEY}\"; }};
zone \"{ZONE}\" {{ type primary; file \"{path}/zone\"; allow-update {{ {updaters}; }}; }};
zone \"{UNLOADED_ZONE}\" {{ type primary; file \"{path}/missing\"; }};
"
    );
    std::fs::write(folder.join("named.conf"), configuration).expect("the configuration can be written");
}

/// Writes the fixed records, followed by `records`.
fn write_zone(folder: &Path, label: &str, serial: u32, records: &str) {
    let long = format!("\"{}\" ", "x".repeat(200)).repeat(8);
    let zone = format!(
        "$TTL 60
@ IN SOA ns hostmaster {serial} 3600 600 86400 60
@ IN NS ns
ns IN A 192.0.2.1
www IN A 192.0.2.80
who IN TXT \"{label}\"
long IN TXT {long}
{records}"
    );
    std::fs::write(folder.join("zone"), zone).expect("the zone can be written");
}
