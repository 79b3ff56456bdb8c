//! Promise: name servers are asked in order, so a split-horizon name resolves as the first server says, even if another
//! is faster.
//!
//! Needs BIND: named and dig, as Debian packages them.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::named::Named;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Addresses, Endpoint, manifest, wait};
use serde_json::json;

#[test]
fn name_servers_are_queried_in_order() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let hosts = [addresses.endpoint(0), addresses.endpoint(1)];
    let port = addresses.free_port();
    let [(internal, _a), (public, _b)] = [("internal", hosts[0]), ("public", hosts[1])].map(|(view, host)| {
        let server = Named::start(view);
        server.set_records("db", &[host]);
        (server, Endpoint::start_at(view, (host, port).into()))
    });
    let mut node = Member::prepare(folder.path(), "one", addresses.base());
    node.set(&format!(
        "dns.servers = [\"{}\", \"{}\"]",
        slow_link(internal.address()),
        public.address()
    ));
    node.guideway(&["init"]).expect("a cluster");
    node.start();
    let mut backend = manifest::backend("db", &[]);
    backend["spec"]["endpoints"] = json!([{"hostname": "db.example.test", "port": port}]);
    let route = manifest::tcp_route_to_backend("db", "db", "main", "db");
    node.api()
        .apply_all(&[manifest::gateway("db", &[("main", port)]), backend, route]);
    let label = wait::until("the name has resolved", || {
        match traffic::ask((node.address(), port).into(), addresses.client(0)) {
            Ok(Answer::Label(label)) => Ok(label),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(label, "internal");
}

/// Relays queries to a server with some latency, until the test ends.
fn slow_link(server: SocketAddr) -> SocketAddr {
    let [near, far] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").expect("a port"));
    let address = near.local_addr().expect("its address");
    std::thread::spawn(move || -> std::io::Result<()> {
        let mut bytes = [0; 4096];
        loop {
            let (length, client) = near.recv_from(&mut bytes)?;
            #[expect(clippy::disallowed_methods, reason = "the server's distance")]
            std::thread::park_timeout(Duration::from_millis(50));
            far.send_to(&bytes[..length], server)?;
            let length = far.recv(&mut bytes)?;
            near.send_to(&bytes[..length], client)?;
        }
    });
    address
}
