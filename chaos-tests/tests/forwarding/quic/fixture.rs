//! QUIC routes in a lab, and what their nodes and endpoints see.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::site::{ENDPOINTS, Site};
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

use crate::tls::quic::fixture::{Client, list};

pub(crate) const QUIC: &str = "guideway.dev/QUIC";

/// Leaves the site only its listener address of one family, since the endpoints have no other.
pub(super) fn single_stack(site: &mut Site, family: usize) {
    site.addresses = [site.addresses[family]; 2];
}

/// Applies a listener with a route for each hostname and its endpoints, all with these policy fields. Returns the first route.
pub(crate) fn expose(
    site: &Site,
    (protocol, port): (&str, u16),
    routes: &[(&str, &[SocketAddr])],
    policy: &Value,
) -> Value {
    let (name, kind) = (
        format!("edge-{port}"),
        if protocol == QUIC { "TLSRoute" } else { "UDPRoute" },
    );
    let mut gateway = manifest::gateway_with(&name, json!([{"name": name, "protocol": protocol, "port": port}]));
    gateway["spec"]["addresses"] = json!([{"value": site.addresses[0]}]);
    let mut objects = Vec::new();
    for (number, (hostname, endpoints)) in routes.iter().enumerate() {
        let own = format!("{name}-{number}");
        let mut route = manifest::route_to_backend(kind, &own, &name, &name, &own);
        if protocol == QUIC {
            route["spec"]["hostnames"] = json!([hostname]);
        }
        let policy = manifest::backend_traffic_policy(&own, kind, &own, policy.clone());
        objects.extend([route, manifest::backend(&own, endpoints), policy]);
    }
    objects.push(gateway.clone());
    site.lab.api(1).apply_together(&objects);
    site.lab.api(1).wait_condition(&gateway, "Programmed", "True");
    objects.swap_remove(0)
}

pub(super) fn sessions(site: &Site) -> Result<Vec<Value>, String> {
    list(&site.lab.api(site.lab.running()[0]), "sessions")
}

/// Waits until a client socket has a session for a server name, whose handover is not pending. Returns it.
pub(super) fn settled_session(site: &Site, client: &str, name: Option<&str>) -> Value {
    wait::until(&format!("the session of {client} for {name:?}"), || {
        let all = sessions(site)?;
        let found = all.iter().find(|session| {
            let is_pending = session["status"]["survival"]["reason"] == "HandoverPending";
            session["spec"]["client"] == client && session["spec"]["sni"] == json!(name) && !is_pending
        });
        found.cloned().ok_or_else(|| format!("{all:?}"))
    })
}

/// Opens the connection `key` on a socket of that name, again and again until the route hands it over. Returns the socket's address and the
/// server's label.
pub(super) fn connect(
    site: &Site,
    client: &mut Client,
    key: &str,
    listener: SocketAddr,
    name: Option<&str>,
) -> (String, String) {
    let source = site.host(OUTSIDE)[usize::from(listener.is_ipv6())];
    wait::until(&format!("connection {key} is handed over"), || {
        let socket = client.run(&format!("bind {key} {source} {listener}"));
        let label = client.run(&format!("connect {key} {key} {}", name.unwrap_or("-")));
        let session = settled_session(site, &socket, name);
        (session["spec"]["forwarding"] == "NAT")
            .then_some((socket, label))
            .ok_or_else(|| session.to_string())
    })
}

/// Waits until every node has the flows of all sessions, both in the kernel and in the proxy.
pub(super) fn wait_replicated(site: &Site) {
    wait::until("every node has every flow", || {
        let all = sessions(site)?;
        let count = |is_counted: &dyn Fn(&Value) -> bool| {
            all.iter().filter(|session| is_counted(&session["spec"])).count() as f64
        };
        for node in site.lab.running() {
            let flows = |state| site.sample(&[node], "guideway_forwarding_flows", &[("state", state)]);
            let in_kernel = flows("carried") + flows("replica");
            // A flow and its first connection ID count as two.
            let in_proxy = site.sample(&[node], "guideway_dataplane_flow_replicas_used", &[]) / 2.0;
            let own = guideway_chaos_tests::lab::name(node);
            if in_kernel != count(&|spec| spec["forwarding"] == "NAT") || in_proxy < count(&|spec| spec["node"] != own)
            {
                return Err(format!("node {node} has {in_kernel} and {in_proxy} of {all:?}"));
            }
        }
        Ok(())
    });
}

/// Has the endpoints' firewalls note the source of every datagram.
pub(super) fn record_peers(site: &Site) {
    for number in ENDPOINTS {
        let commands = "add table inet peers; \
             add set inet peers v4 { type inet_service . ipv4_addr . inet_service; flags dynamic; }; \
             add set inet peers v6 { type inet_service . ipv6_addr . inet_service; flags dynamic; }; \
             add chain inet peers in { type filter hook input priority 0; }; \
             add rule inet peers in meta nfproto ipv4 add @v4 { udp dport . ip saddr . udp sport }; \
             add rule inet peers in meta nfproto ipv6 add @v6 { udp dport . ip6 saddr . udp sport }";
        site.lab.must(number, &format!("nft '{commands}'"));
    }
}

/// The sources from which an endpoint in a box has had datagrams.
pub(super) fn peers(site: &Site, number: u8, endpoint: SocketAddr) -> BTreeSet<SocketAddr> {
    let set = if endpoint.is_ipv4() { "v4" } else { "v6" };
    let listed = site.lab.must(number, &format!("nft --json list set inet peers {set}"));
    let listed: Value = serde_json::from_str(&listed).expect("JSON");
    let elements = listed["nftables"][1]["set"]["elem"].as_array().into_iter().flatten();
    let elements = elements.map(|element| serde_json::from_value(element["concat"].clone()).expect("an element"));
    let matching = elements.filter(|(port, _, _): &(u16, std::net::IpAddr, u16)| *port == endpoint.port());
    matching.map(|(_, ip, port)| SocketAddr::new(ip, port)).collect()
}
