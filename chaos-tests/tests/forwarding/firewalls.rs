//! Promise: mode Auto serves no client that the nodes' firewall refuses, unless an ACL admits it. The probes that find this out stay on
//! their node.
//!
//! Needs root, firewalld, ufw and the tools: ip, nft.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use crate::forwarding::auto::wait_for_mode;

const REASON: &str = "firewall does not admit every client";
const PATIENCE: Duration = Duration::from_millis(20);

/// Two routes, each with the protocol as firewalls spell it.
type Routes = [(Route, &'static str); 2];

fn routes(site: &Site) -> Routes {
    [("TCP", "tcp"), ("UDP", "udp")].map(|(protocol, name)| (Route::new(site, protocol, Mode::Proxy), name))
}

/// Gives the outside box an address of each family that the firewall will not admit.
fn add_denied_clients(site: &Site, last: u8) -> [IpAddr; 2] {
    let [ipv4, ipv6] = site.host(last);
    let add = format!("ip addr add {ipv4}/32 dev eth0; ip addr add {ipv6}/128 dev eth0 nodad preferred_lft 0");
    site.lab.must(OUTSIDE, &add);
    [ipv4, ipv6]
}

fn is_served(route: &Route, family: usize, client: IpAddr) -> bool {
    let (target, is_tcp) = (route.target(family), route.protocol == "TCP");
    let kind = if is_tcp { Type::STREAM } else { Type::DGRAM };
    let socket = Socket::new(Domain::for_address(target), kind, None).expect("a socket");
    socket.bind(&SocketAddr::new(client, 0).into()).expect("an own address");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    socket.connect_timeout(&target.into(), PATIENCE).is_ok()
        && (is_tcp || (socket.send(b"hello").is_ok() && std::io::Read::read(&mut &socket, &mut [0; 64]).is_ok()))
}

/// Runs `steps` while the denied clients keep trying, and fails if one is served.
fn without_serving(routes: &[&Route], denied: [IpAddr; 2], steps: impl FnOnce()) {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (route, family) in routes.iter().flat_map(|route| FAMILIES.map(|family| (*route, family))) {
            let is_done = &is_done;
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    assert!(
                        !is_served(route, family, denied[family]),
                        "{} serves {}",
                        route.name,
                        denied[family]
                    );
                    #[expect(clippy::disallowed_methods, reason = "paces a client that is rejected at once")]
                    std::thread::park_timeout(PATIENCE / 4);
                }
            });
        }
        let _done = Done(&is_done);
        steps();
    });
}

/// The firewall admits only the outside box's first addresses to the routes' ports, until `open` runs.
fn firewall_applies_until_it_opens(site: &Site, routes: &Routes, last: u8, open: impl Fn(u8)) {
    let (denied, routes) = (
        add_denied_clients(site, last),
        routes.each_ref().map(|(route, _)| route),
    );
    let has_mode = |mode: Mode, detail: &str| {
        for route in routes {
            for family in FAMILIES {
                route.wait_for_all(family, mode.name(), |greeting| Mode::of(greeting.peer.ip()) == mode);
            }
            wait_for_mode(site, route, mode, detail);
        }
    };
    site.lab.must(
        OUTSIDE,
        "nft 'add table netdev leaks; add chain netdev leaks in { type filter hook ingress device eth0 priority 0; }
         add rule netdev leaks in ether daddr 02:00:00:00:67:77 counter; add rule netdev leaks in arp daddr ip 192.88.99.119 counter
         add rule netdev leaks in ip daddr 192.88.99.119 counter; add rule netdev leaks in ip6 daddr 2001:2::6777 counter'",
    );
    without_serving(&routes, denied, || {
        routes.iter().for_each(|route| route.apply(site));
        has_mode(Mode::Proxy, REASON);
        let acl = json!({"authorization": {"rules": [{"action": "Allow", "principal": {"clientCIDRs": site.host(OUTSIDE)}}]}});
        routes
            .iter()
            .for_each(|route| route.apply_client_policy(site, acl.clone()));
        has_mode(Mode::Nat, "");
        for route in routes {
            (site.lab.api(1)).delete(&manifest::client_traffic_policy(&route.name, &route.name, acl.clone()));
        }
        has_mode(Mode::Proxy, REASON);
        site.gather_on(site.lab.settled(site.addresses[IPV4]).0 % 3 + 1);
        has_mode(Mode::Proxy, REASON);
    });
    NODES.into_iter().for_each(open);
    has_mode(Mode::Nat, "");
    for (route, family) in routes
        .into_iter()
        .flat_map(|route| FAMILIES.map(|family| (route, family)))
    {
        wait::until("the other client is served", || {
            is_served(route, family, denied[family])
                .then_some(())
                .ok_or(route.name.clone())
        });
    }
    let counters = site
        .lab
        .must(OUTSIDE, "nft list table netdev leaks; nft delete table netdev leaks");
    assert_eq!(counters.matches("packets 0 ").count(), 4, "{counters}");
}

fn nftables_admits_one_client(site: &Site, ports: &str) {
    let [ipv4, ipv6] = site.host(OUTSIDE);
    let rules = format!(
        "nft 'add table inet strict; add chain inet strict input {{ type filter hook input priority 0; }}
         add rule inet strict input ct state established,related accept
         add rule inet strict input ip saddr {ipv4} accept; add rule inet strict input ip6 saddr {ipv6} accept
         add rule inet strict input tcp dport {{ {ports} }} reject with tcp reset; add rule inet strict input udp dport {{ {ports} }} drop'"
    );
    for node in NODES {
        site.lab.must(node, &rules);
    }
}

pub(crate) fn nftables(site: &mut Site) {
    let routes = routes(site);
    nftables_admits_one_client(site, &format!("{}, {}", routes[0].0.port, routes[1].0.port));
    firewall_applies_until_it_opens(site, &routes, 90, |node| {
        drop(site.lab.must(node, "nft delete table inet strict"))
    });
}

pub(crate) fn ufw(site: &mut Site) {
    let routes = routes(site);
    let ufw = |node: u8, commands: &str| {
        let own = site.lab.boxes().folder(node).join("ufw").display().to_string();
        let script = format!("mount --bind {own} /etc/ufw; mount -t tmpfs tmpfs /run; {commands}");
        site.lab.must(
            node,
            &format!("[ -d {own} ] || cp -r /etc/ufw {own}; unshare --mount sh -ec '{script}'"),
        );
    };
    let mut commands = "ufw logging off; ufw allow 7443:7444/tcp; ufw allow 7446/udp".to_owned();
    for ((route, protocol), client) in routes
        .iter()
        .flat_map(|route| site.host(OUTSIDE).map(|client| (route, client)))
    {
        commands += &format!("; ufw allow from {client} to any port {} proto {protocol}", route.port);
    }
    NODES
        .into_iter()
        .for_each(|node| ufw(node, &format!("{commands}; ufw --force enable")));
    let open = routes
        .each_ref()
        .map(|(route, protocol)| format!("ufw allow {}/{protocol}", route.port));
    firewall_applies_until_it_opens(site, &routes, 91, |node| ufw(node, &open.join("; ")));
    NODES.into_iter().for_each(|node| ufw(node, "ufw disable"));
}

pub(crate) fn firewalld(site: &mut Site) {
    let routes = routes(site);
    let mut arguments = String::new();
    for (route, protocol) in &routes {
        for (family, client) in ["ipv4", "ipv6"].into_iter().zip(site.host(OUTSIDE)) {
            let port = format!("port port={} protocol={protocol}", route.port);
            arguments += &format!(" --add-rich-rule 'rule family={family} source address={client} {port} accept'");
        }
    }
    for node in NODES {
        site.lab.firewall_cmd(node, &arguments);
        (site.lab).firewall_cmd(node, "--remove-port 5000-6999/tcp --remove-port 5000-6999/udp");
    }
    firewall_applies_until_it_opens(site, &routes, 92, |node| site.lab.firewall_cmd(node, "--reload"));
}

/// A service of the host has the port, so there is no proxy to fall back to.
pub(crate) fn listener_without_a_proxy_refuses_its_clients(site: &mut Site) {
    let route = Route::new(site, "TCP", Mode::Nat);
    let _services = NODES.map(|node| route.start_server(site, node, route.port));
    nftables_admits_one_client(site, &route.port.to_string());
    let mut route = route;
    route.inherits_mode = true;
    without_serving(&[&route], add_denied_clients(site, 93), || {
        route.apply(site);
        site.wait_for_status("the listener has no proxy, and refuses all clients", true);
    });
    for node in NODES {
        site.lab.must(node, "nft delete table inet strict");
    }
    route.wait_for_all(IPV4, "an endpoint", |greeting| !NODES.contains(&greeting.endpoint));
}

/// The settings that `import keepalived` gives a virtual server with NAT.
pub(crate) fn preserved_client_address_keeps_to_the_firewall(site: &mut Site) {
    let mut route = Route::new(site, "TCP", Mode::Nat);
    (route.inherits_mode, route.preserves_client_address) = (true, true);
    nftables_admits_one_client(site, &route.port.to_string());
    let (denied, client) = (add_denied_clients(site, 94), site.host(OUTSIDE)[IPV4]);
    without_serving(&[&route], denied, || {
        route.apply(site);
        (site.lab.api(1)).wait_condition(&route.gateway(), "Programmed", "True");
        site.configure(&ENDPOINTS, "");
        route.wait_for_all(IPV4, "the client's address", |greeting| greeting.peer.ip() == client);
        site.wait_for_status(REASON, true);
    });
    for node in NODES {
        site.lab.must(node, "nft delete table inet strict");
    }
    (site.lab.api(1)).wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
}
