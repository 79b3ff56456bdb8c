//! Promise: in an in-place upgrade, passthrough sessions move at any stage, and TLS-terminated sessions go on in the
//! old process until they end or the deadline passes.
//!
//! Needs the tools: openssl.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::process::{self, Process};
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{Addresses, manifest, program, wait};
use serde_json::json;
use tempfile::TempDir;

const NAME: &str = "app.example.test";

struct Fixture {
    node: Node,
    endpoint: TcpListener,
    terminate: SocketAddr,
    passthrough: SocketAddr,
    addresses: Addresses,
    _folder: TempDir,
}

impl Fixture {
    fn start(setting: &str) -> Fixture {
        let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
        let node = Node::init(folder.path(), addresses.base(), &[setting], &[]);
        let endpoint = TcpListener::bind((addresses.endpoint(0), 0)).expect("a free port");
        endpoint.set_nonblocking(true).expect("O_NONBLOCK");
        let address = IpAddr::from(addresses.base());
        let [terminate, passthrough] = [(); 2].map(|()| SocketAddr::new(address, addresses.free_port()));
        let listeners = json!([
            manifest::terminating_listener("terminate", terminate.port(), "app"),
            {"name": "passthrough", "protocol": "TLS", "port": passthrough.port(), "tls": {"mode": "Passthrough"}},
        ]);
        let mut objects = vec![
            manifest::gateway_with("edge", listeners),
            manifest::backend("app", &[endpoint.local_addr().expect("bound")]),
        ];
        for name in ["terminate", "passthrough"] {
            let mut route = manifest::route_to_backend("TLSRoute", name, "edge", name, "app");
            route["spec"]["hostnames"] = json!([NAME]);
            objects.push(route);
        }
        node.api().apply(&Certificate::make(folder.path(), NAME).secret("app"));
        node.api().apply_together(&objects);
        node.api().wait_condition(&objects[0], "Programmed", "True");
        Fixture {
            node,
            endpoint,
            terminate,
            passthrough,
            addresses,
            _folder: folder,
        }
    }

    /// The endpoint's end of the next connection.
    fn accept(&self) -> TcpStream {
        let (stream, _) = wait::until("a connection at the endpoint", || {
            self.endpoint
                .accept()
                .map_err(|error| format!("{error}\n{}", self.node.log()))
        });
        stream.set_read_timeout(Some(wait::DEADLINE)).expect("SO_RCVTIMEO");
        stream
    }

    /// A TLS client of `server`, and the endpoint's end of its connection.
    fn connect(&self, server: SocketAddr) -> (Process, TcpStream) {
        let arguments = [
            "s_client",
            "-quiet",
            "-servername",
            NAME,
            "-connect",
            &server.to_string(),
        ];
        (Process::start(program::find("openssl"), arguments), self.accept())
    }

    fn status(&self) -> String {
        wait::until("the status", || self.node.member.guideway(&["status"]))
    }
}

fn assert_relays(client: &Process, server: &mut TcpStream, line: &str) {
    writeln!(server, "{line}").expect("the connection is open");
    wait::until(line, || {
        let has_come = client.output().iter().any(|printed| printed == line);
        has_come.then_some(()).ok_or_else(|| client.tail())
    });
}

#[test]
fn terminated_tls_stays_in_the_old_process() {
    let mut fixture = Fixture::start("");
    let (client, mut server) = fixture.connect(fixture.terminate);
    assert_relays(&client, &mut server, "before");
    let old = fixture.node.pid();
    let output = fixture.node.try_upgrade(&[]).expect("upgraded");
    assert!(output.contains("upgrade.deadline passes: 1."), "{output}");
    // The second process has no such session, so it exits.
    fixture.node.upgrade();
    assert_relays(&client, &mut server, "after");
    assert!(process::is_running(old));
    let status = fixture.status();
    assert!(
        status.contains("TLS-terminated sessions in old processes of first: 1."),
        "{status}"
    );
    let (newcomer, mut accepted) = fixture.connect(fixture.terminate);
    assert_relays(&newcomer, &mut accepted, "new");

    drop((client, server));
    fixture.node.wait_for_exit(old);
    let status = fixture.status();
    assert!(!status.contains("old processes"), "{status}");
}

#[test]
fn drains_and_bans_reach_the_old_process() {
    for is_drain in [true, false] {
        let mut fixture = Fixture::start("");
        let (client, mut server) = fixture.connect(fixture.terminate);
        assert_relays(&client, &mut server, "before");
        let old = fixture.node.pid();
        fixture.node.try_upgrade(&[]).expect("upgraded");
        assert_relays(&client, &mut server, "after");
        let endpoint = fixture.endpoint.local_addr().expect("bound").to_string();
        let command: &[&str] = match is_drain {
            true => &["drain", &endpoint, "--force", "--close-after", "1s"],
            false => &["ban", "127.0.0.0/8", "--close-sessions"],
        };
        fixture.node.member.guideway(command).expect("it succeeds");
        // A drain returns only once the session has ended.
        server.set_nonblocking(is_drain).expect("O_NONBLOCK");
        let read = server.read(&mut [0]).map_err(|error| error.kind());
        assert!(
            matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)),
            "{command:?}: {read:?}"
        );
        fixture.node.wait_for_exit(old);
    }
}

#[test]
fn the_old_process_follows_a_single_writer() {
    let mut fixture = Fixture::start("");
    let writer = fixture.endpoint.local_addr().expect("bound");
    let mut backend = manifest::backend(
        "app",
        &[writer, SocketAddr::new(fixture.addresses.endpoint(1).into(), 1)],
    );
    backend["spec"]["singleWriter"] = json!({"leaseDuration": "1s"});
    fixture.node.api().apply(&backend);
    let client = format!(
        "openssl s_client -quiet -servername {NAME} -connect {}",
        fixture.terminate
    );
    let _client = Process::start("sh", ["-c", &format!("while echo; do sleep 0.1; done | {client}")]);
    let (mut server, old) = (fixture.accept(), fixture.node.pid());
    server.read_exact(&mut [0]).expect("data");
    fixture.node.try_upgrade(&[]).expect("upgraded");
    server.read_exact(&mut [0; 50]).expect("data for longer than a lease");
    assert!(process::is_running(old));
    (fixture.node.member.guideway(&["switchover", "backend/app"])).expect("a switchover");
    fixture.node.wait_for_exit(old);
}

#[test]
fn the_deadline_ends_the_old_process() {
    let mut fixture = Fixture::start("upgrade.deadline = \"1s\"");
    let (mut client, mut server) = fixture.connect(fixture.terminate);
    assert_relays(&client, &mut server, "before");
    fixture.node.upgrade();
    client.wait();
}

#[test]
fn passthrough_is_handed_over_at_any_stage() {
    let mut fixture = Fixture::start("data.handshake_timeout = \"5m\"");
    let hello = {
        let (_client, mut server) = fixture.connect(fixture.endpoint.local_addr().expect("bound"));
        let mut record = vec![0; 5];
        server.read_exact(&mut record).expect("a record header");
        record.resize(5 + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
        server.read_exact(&mut record[5..]).expect("a ClientHello");
        record
    };
    let from = SocketAddr::from((fixture.addresses.client(0), 0));
    let clients = [hello.len(), hello.len() / 2, 0].map(|sent| {
        let mut client = traffic::connect_from(fixture.passthrough, from).expect("connected");
        client.write_all(&hello[..sent]).expect("sent");
        (client, sent)
    });
    wait::until("three sessions", || match fixture.node.api().nodes()?[0].sessions {
        Some(3) => Ok(()),
        sessions => Err(format!("{sessions:?}")),
    });
    let output = fixture.node.upgrade();
    assert!(output.contains("Handed over 3 TCP connections"), "{output}");
    for (mut client, sent) in clients {
        client.write_all(&[&hello[sent..], b"more"].concat()).expect("sent");
        let (mut server, mut received) = (fixture.accept(), vec![0; hello.len() + 4]);
        server.read_exact(&mut received).expect("every byte");
        assert_eq!(
            received,
            [&hello[..], b"more"].concat(),
            "{sent} bytes came before the upgrade"
        );
        server.write_all(b"!").expect("sent");
        client.read_exact(&mut [0]).expect("the answer");
    }
}
