//! Real servers and clients behind routes that are handed over: nginx by SNI and with PROXY headers, HTTP/2, gRPC and PostgreSQL.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::postgres::{Postgres, PsqlSession};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::preamble::{Preamble, TLS_NAME, tls_config};
use guideway_chaos_tests::workload::servers::block;
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{manifest, unprivileged, wait};
use rustls::{ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::json;
use tempfile::TempDir;

use super::TIMEOUT;

const GRPC_ECHO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/forwarding/handover/grpc_echo.py");
/// Debian's own, which has its packages.
const PYTHON: &str = "/usr/bin/python3";
/// Longer than any run at nginx's `limit_rate`.
const DOWNLOAD_BLOCKS: usize = 600;
const BLOCK_BYTES: usize = 32_000;

const HOST: u8 = ENDPOINTS[2];

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

pub(super) struct Applications {
    /// Keep-alive connections to nginx, each with the end of its responses.
    http: Vec<(Box<dyn Stream>, String)>,
    clients: Option<Clients>,
    /// To nginx by SNI, nginx with PROXY headers, the gRPC server and PostgreSQL.
    pub(super) routes: [Route; 4],
    postgres: Postgres,
    certificate: Certificate,
    _servers: ([Nginx; 2], Process),
    folder: TempDir,
}

struct Clients {
    download: Process,
    grpc: Process,
    transaction: PsqlSession,
}

impl Applications {
    /// Starts the servers, and applies their routes.
    pub(super) fn start(site: &Site) -> Applications {
        let folder = tempfile::tempdir().expect("a directory");
        let certificate = Certificate::make(folder.path(), TLS_NAME);
        std::fs::write(folder.path().join("large"), content()).expect("room");
        unprivileged::own(folder.path());
        let (hello, header) = (Preamble::ClientHello, Preamble::ProxyHeader);
        let mut routes = [hello, header, hello, hello].map(|preamble| Route::with_preamble(site, preamble));
        routes[1].policy = json!({"proxyProtocol": {"version": "V1"}});
        let [chain, key] = [&certificate.certificate, &certificate.key].map(|path| path.display().to_string());
        let keepalive = "keepalive_timeout 1h; keepalive_requests 100000;";
        let by_name = format!(
            "{keepalive} ssl_certificate {chain}; ssl_certificate_key {key}; root {}; send_timeout 1h; \
             location = /large {{ limit_rate 32k; }} location = / {{ return 200 'over TLS\\n'; }}",
            folder.path().display()
        );
        let by_header = format!("{keepalive} location / {{ return 200 'port $proxy_protocol_port\\n'; }}");
        let (servers, postgres) = site.lab.inside(HOST, || {
            let at = |route: &Route| SocketAddr::new(site.backend_host(HOST)[IPV4], route.port);
            let nginx = [
                Nginx::serving(at(&routes[0]), "ssl http2", &by_name),
                Nginx::serving(at(&routes[1]), "proxy_protocol", &by_header),
            ];
            let grpc = Process::start(PYTHON, [GRPC_ECHO, "serve", &routes[2].port.to_string(), &chain, &key]);
            (
                (nginx, grpc),
                Postgres::start_with_tls_on(Ipv4Addr::UNSPECIFIED, routes[3].port),
            )
        });
        wait::until("the gRPC server listens", || {
            servers.1.output().pop().ok_or_else(|| servers.1.tail())
        });
        let objects = routes.each_mut().map(|route| {
            route.endpoints = vec![(site.backend_host(HOST)[IPV4], 1)];
            let mut objects = route.objects();
            objects[1]["spec"]["addresses"] = json!([{"value": site.addresses[IPV4]}]);
            objects
        });
        let (name, [others @ .., mut objects]) = (&routes[3].name, objects);
        others.iter().for_each(|objects| {
            site.lab.api(1).apply_together(objects);
        });
        objects[2]["spec"]["hostnames"] = json!(["postgresql.test"]);
        objects.push(manifest::client_traffic_policy(
            name,
            name,
            json!({"tls": {"startTLS": "PostgreSQL"}}),
        ));
        site.lab.api(1).apply_together(&objects);
        Applications {
            http: Vec::new(),
            clients: None,
            routes,
            postgres,
            certificate,
            _servers: servers,
            folder,
        }
    }

    /// Opens so many connections to each nginx, and starts one client of each other kind.
    pub(super) fn open(&mut self, site: &Site, connections: usize) {
        let [by_name, by_header, grpc, database] = self.routes.each_ref().map(|route| route.target(IPV4));
        for route in &self.routes {
            site.lab
                .api(1)
                .wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
        }
        let mut roots = RootCertStore::empty();
        let root = CertificateDer::from_pem_file(&self.certificate.certificate).expect("PEM");
        roots.add(root).expect("a certificate");
        let config = Arc::new(tls_config(roots));
        let connect = |server| -> TcpStream {
            let stream =
                traffic::connect_from(server, SocketAddr::new(site.host(OUTSIDE)[IPV4], 0)).expect("a connection");
            stream.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
            stream
        };
        for _ in 0..connections {
            let tls = ClientConnection::new(Arc::clone(&config), TLS_NAME.try_into().expect("a name"));
            let mut tls = StreamOwned::new(tls.expect("a client"), connect(by_name));
            tls.conn.complete_io(&mut tls.sock).expect("a handshake");
            self.http.push((Box::new(tls), "over TLS\n".to_owned()));
            let mut plain = connect(by_header);
            let client = plain.local_addr().expect("an address");
            plain.write_all(&Preamble::ProxyHeader.encode(client)).expect("room");
            self.http.push((Box::new(plain), format!("port {}\n", client.port())));
            self.request(self.http.len() - 2);
        }
        let (root, port) = (self.certificate.certificate.display().to_string(), by_name.port());
        let download = Process::start_shell(&format!(
            "curl -sSN --noproxy '*' --http2 --cacert {root} --resolve {TLS_NAME}:{port}:{} -o {} https://{TLS_NAME}:{port}/large",
            by_name.ip(),
            self.download().display()
        ));
        let grpc = Process::start(PYTHON, [GRPC_ECHO, "call", &grpc.to_string(), &root, TLS_NAME]);
        let mut transaction = self.postgres.psql_session(database);
        transaction.send("begin; create table orders as select 'before' as step;");
        wait::until("the open transaction", || {
            let open = "select count(*) from pg_stat_activity where state = 'idle in transaction'";
            let open = self.postgres.psql(database, open)?;
            (open == "1").then_some(()).ok_or(open)
        });
        self.clients = Some(Clients {
            download,
            grpc,
            transaction,
        });
        self.assert_progress();
    }

    /// Gets a response on each connection to nginx from this one on.
    fn request(&mut self, first: usize) {
        let connections = &mut self.http[first..];
        for (stream, expected) in connections.iter_mut() {
            let sent = stream.write_all(b"GET / HTTP/1.1\r\nHost: site.test\r\n\r\n");
            sent.unwrap_or_else(|error| panic!("{expected:?}: {error}"));
        }
        for (stream, expected) in connections {
            let (mut response, mut buffer) = (Vec::new(), [0; 1024]);
            while !response.ends_with(expected.as_bytes()) {
                match stream.read(&mut buffer) {
                    Ok(length @ 1..) => response.extend_from_slice(&buffer[..length]),
                    end => panic!("{expected:?}: {end:?} after {:?}", String::from_utf8_lossy(&response)),
                }
            }
        }
    }

    fn download(&self) -> PathBuf {
        self.folder.path().join("download")
    }

    pub(super) fn assert_progress(&mut self) {
        self.request(0);
        let size = || std::fs::metadata(self.download()).map_or(0, |file| file.len());
        let (clients, before) = (self.clients.as_ref().expect("they are open"), size());
        wait::until("the download goes on", || {
            (size() > before).then_some(()).ok_or_else(|| clients.download.tail())
        });
        let last = || clients.grpc.output().last().and_then(|line| line.parse::<usize>().ok());
        let before = last();
        wait::until("the gRPC stream goes on", || {
            (last() > before).then_some(()).ok_or_else(|| clients.grpc.tail())
        });
    }

    /// Checks what was downloaded, and commits the transaction.
    pub(super) fn finish(mut self) {
        self.assert_progress();
        let downloaded = std::fs::read(self.download()).expect("curl has written it");
        assert!(content().starts_with(&downloaded), "the download is corrupt");
        let mut transaction = self.clients.take().expect("they are open").transaction;
        transaction.send("insert into orders values ('after'); commit; select count(*) from orders;");
        assert_eq!(transaction.finish().as_deref().map(str::trim), Ok("2"));
    }
}

fn content() -> Vec<u8> {
    let blocks: Vec<&[u8]> = (0..DOWNLOAD_BLOCKS).map(|number| block(number, BLOCK_BYTES)).collect();
    blocks.concat()
}
