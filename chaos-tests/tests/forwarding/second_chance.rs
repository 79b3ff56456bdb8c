//! Promise: no proxied connection is reset, TLS-terminated ones included, when its address moves, its node is drained or stopped, or
//! ECMP rehashes.
//!
//! Needs root, which makes network namespaces, and BIRD, and the tools: ip, openssl.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE, name, others};
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::preamble::TLS_NAME;
use guideway_chaos_tests::workload::servers::{BULK, Greeting, SMALL};
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{manifest, process};
use rustix::process::Signal;
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};

const SECOND_CHANCES: &str = "guideway_forwarding_second_chances_total";

/// A plain and a TLS-terminating route.
pub(crate) struct Routes {
    pub(crate) plain: Route,
    tls: Route,
    client: Arc<ClientConfig>,
}

/// Proxied connections on both, in both families. Dropping them ends them.
pub(crate) struct Connections {
    pub(crate) plain: Vec<Connection>,
    pub(crate) tls: Vec<(StreamOwned<ClientConnection, TcpStream>, Greeting)>,
}

impl Routes {
    pub(crate) fn serve(site: &Site) -> Routes {
        let certificate = Certificate::make(&site.lab.boxes().folder(OUTSIDE), TLS_NAME);
        site.lab.api(1).apply(&certificate.secret(TLS_NAME));
        let [mut plain, tls] = ["TCP", "TLS"].map(|protocol| Route::new(site, protocol, Mode::Proxy));
        plain.inherits_mode = false;
        plain.serve(site);
        tls.apply(site);
        site.wait_for_members();
        site.lab.api(1).wait_condition(&tls.gateway(), "Programmed", "True");
        let mut roots = RootCertStore::empty();
        let root = CertificateDer::from_pem_file(&certificate.certificate).expect("a certificate");
        roots.add(root).expect("a trust anchor");
        let client = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the versions of the provider")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Routes {
            plain,
            tls,
            client: Arc::new(client),
        }
    }

    pub(crate) fn open(&self, site: &Site) -> Connections {
        let families = || FAMILIES.into_iter().cycle().take(30);
        let tls = families().map(|family| {
            let from = SocketAddr::new(site.host(OUTSIDE)[family], 0);
            let socket = traffic::connect_from(self.tls.target(family), from).expect("a connection");
            let server = ServerName::try_from(TLS_NAME).expect("a DNS name");
            let session = ClientConnection::new(Arc::clone(&self.client), server).expect("a TLS session");
            let mut stream = StreamOwned::new(session, socket);
            let greeting = Greeting::read(&mut stream).expect("a greeting through TLS");
            (stream, greeting)
        });
        Connections {
            plain: families().map(|family| self.plain.connect(family)).collect(),
            tls: tls.collect(),
        }
    }
}

impl Connections {
    fn assert_echo(&mut self, when: &str, bytes: usize) {
        for connection in &mut self.plain {
            clients::echo(&mut connection.stream, 1, bytes)
                .unwrap_or_else(|error| panic!("{when}: {connection:?}: {error}"));
        }
        for (stream, _) in &mut self.tls {
            clients::echo(stream, 1, bytes).unwrap_or_else(|error| panic!("{when}: TLS on {:?}: {error}", stream.sock));
        }
    }

    /// Keeps them busy during a change, and checks them after it.
    fn assert_survive(&mut self, change: &str, make: impl FnOnce()) {
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&done);
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    self.assert_echo(&format!("during {change}"), SMALL.bytes);
                    wait::pause();
                }
            });
            make();
        });
        self.assert_echo(&format!("after {change}"), BULK.bytes);
    }
}

/// Drains a node, which is done only when its proxied connections have ended.
fn drain(site: &Site, node: u8, routes: &Routes, mut connections: Connections) {
    let (api, drain) = (site.lab.api(others(node)[0]), manifest::node_drain(&name(node)));
    connections.assert_survive("the drain", || {
        api.apply(&drain);
        site.wait_for_takeover(&others(node));
    });
    let mut newer = routes.open(site);
    api.wait_condition(&drain, "Drained", "False");
    connections.assert_echo("on the drained node", SMALL.bytes);
    drop(connections);
    api.wait_condition(&drain, "Drained", "True");
    newer.assert_echo("on the other nodes", SMALL.bytes);
    api.delete(&drain);
}

/// Needs a `shutdown.deadline` that outlasts it.
pub(crate) fn a_move_a_drain_and_a_stop_reset_no_proxied_connection(site: &mut Site) {
    let routes = Routes::serve(site);
    let forwarded = Mode::FORWARDED.map(|mode| Route::served(site, "TCP", mode));
    site.gather_on(1);
    // These hold up neither the drain nor the stop.
    let mut load = Load::new(Duration::from_secs(30));
    load.add(&forwarded, 28);
    let mut connections = routes.open(site);

    wait::until("dry runs count no reset", || {
        let moved = site
            .lab
            .guideway(2, &format!("address move {} --dry-run", site.addresses[0]))?;
        let drained = site.lab.guideway(
            2,
            &format!("apply --dry-run -f - <<<'{}'", manifest::node_drain("box-1")),
        )?;
        let output = moved + &drained;
        (!output.contains("be reset")).then_some(()).ok_or(output)
    });
    // The packets must find the first owner among two former ones.
    for node in [2, 3, 1] {
        connections.assert_survive(&format!("the move to node {node}"), || site.gather_on(node));
    }
    site.wait_sample(&[2, 3], SECOND_CHANCES, &[], 1.0);
    drain(site, 1, &routes, connections);

    site.gather_on(3);
    let mut connections = routes.open(site);
    connections.assert_survive("SIGTERM", || {
        site.lab.process(3).signal(Signal::TERM);
        site.wait_for_takeover(&[1, 2]);
    });
    drop(connections);
    wait::until("node 3 exits before its deadline", || {
        let process = site.lab.process(3);
        (!process::is_running(process.pid()))
            .then_some(())
            .ok_or_else(|| process.tail())
    });
    load.finish();
}

pub(crate) fn an_ecmp_rehash_resets_no_proxied_connection(site: &mut Site, fault: Fault<'_, Site>) {
    let routes = Routes::serve(site);
    let mut connections = routes.open(site);
    connections.assert_survive("the join of node 3", || fault.inject(site));
    site.wait_sample(&NODES[2..], SECOND_CHANCES, &[], 1.0);
    drain(site, 1, &routes, connections);
    site.wait_for_members();
}
