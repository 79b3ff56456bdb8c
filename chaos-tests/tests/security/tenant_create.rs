//! Promise: a tenant from `guideway tenant create` can serve traffic, but cannot reach a node's loopback, use kernel forwarding,
//! listen on the address of a node, the API or another tenant, exceed its quotas of addresses and flows, or delay the
//! health checks and DNS lookups of another.
//!
//! See docs/tasks/tenancy.md. Needs BIND: named and dig, as Debian packages them.

mod greedy;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::named::Named;
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Addresses, Endpoint, manifest, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

const USAGE: i32 = 2;
/// The exit code of a request that the cluster rejects.
const REJECTED: i32 = 6;

/// A cluster with the pool `tenants`, whose eight loopback addresses are not announced. The last one is the API's.
///
/// It has one node, because nodes on one host would compete for the sockets of these addresses.
struct Site {
    node: Member,
    admin: CommandLine,
    names: Named,
    addresses: Addresses,
    directory: TempDir,
}

/// A user with a token for one tenant.
struct Tenant<'a> {
    site: &'a Site,
    name: &'static str,
    command: CommandLine,
}

#[test]
fn created_tenant_is_isolated() {
    let site = Site::start();
    let shop = site.tenant("shop", " --endpoints any");
    let endpoints = site.addresses.endpoint(0);
    let bank = site.tenant("bank", &format!(" --endpoints {endpoints} --max-flows 4"));
    limits_are_read_only(&shop);
    status_and_prune_keep_to_the_namespace(&shop);
    addresses_of_others_are_refused(&shop, &bank);
    loopback_is_unreachable(&shop);
    flows_are_limited(&bank);
    addresses_are_limited(&shop);
    greedy::whole_quota_delays_no_other_namespace(&site, &bank);
}

fn limits_are_read_only(shop: &Tenant<'_>) {
    for kind in ["exposurepolicy", "resourcequota", "rolebinding"] {
        let line = format!("delete {kind} tenant -n shop");
        shop.command.fails(REJECTED, &line, "forbidden");
    }
    shop.command
        .fails(REJECTED, "tenant create shop --max-addresses 8", "forbidden");
    let hard = shop.command.json("resourcequota tenant -n shop")["status"]["hard"].take();
    assert_eq!(hard["guideway.dev/flows"], "4096", "{hard}");
    for mode in ["NAT", "DirectReturn"] {
        let policy = manifest::backend_traffic_policy("p", "TCPRoute", "r", json!({"forwarding": {"mode": mode}}));
        shop.is_refused(&policy, &format!("does not allow forwarding mode {mode}"));
    }
}

fn status_and_prune_keep_to_the_namespace(shop: &Tenant<'_>) {
    let status = shop.command.must("status --check").out;
    assert!(status.starts_with("Your namespaces: shop\n"), "{status}");
    let line = shop.apply_line(&manifest::config_map("settings", "value"));
    assert_eq!(shop.command.must(&format!("{line} --prune")).err, "");
}

fn addresses_of_others_are_refused(shop: &Tenant<'_>, bank: &Tenant<'_>) {
    let (site, port) = (shop.site, shop.site.free_port());
    let node = IpAddr::from(site.node.address());
    shop.is_refused(&manifest::gateway("g", &[("a", port)]), "without an address");
    shop.is_refused(&gateway_at("g", node, port), &format!("does not allow address {node}"));
    bank.apply(&gateway_at("edge", site.floating(0), site.free_port()));
    for (address, holder) in [(site.floating(0), "another namespace"), (site.floating(7), "the API")] {
        let gateway = shop.apply(&gateway_at("g", address, port));
        let programmed = site.node.api().wait_condition(&gateway, "Programmed", "False");
        assert!(
            programmed.message.contains(&format!("belongs to {holder}")),
            "{programmed:?}"
        );
        assert_eq!(site.ask(address, port), Ok(Answer::Refused));
    }
}

fn loopback_is_unreachable(shop: &Tenant<'_>) {
    let (site, port) = (shop.site, shop.site.free_port());
    let local = site.addresses.endpoint(1);
    let service = Endpoint::start("local", local);
    let refusal = format!("does not allow endpoint address {local}");
    shop.is_refused(&manifest::backend("b", &[service.address()]), &refusal);
    shop.is_refused(&manifest::slice("s", "s", &[service.address()]), &refusal);

    site.names.set_records("db", &[local]);
    let mut backend = manifest::backend("b", &[]);
    backend["spec"]["endpoints"] = json!([{"hostname": "db.example.test", "port": service.address().port()}]);
    backend["spec"]["healthCheck"] = json!({"active": {"type": "TCP", "overrides": {"ip": local}}});
    shop.is_refused(&backend, &refusal);
    backend["spec"]["healthCheck"] = json!({"active": {"type": "TCP"}});
    shop.apply(&backend);
    shop.apply(&gateway_at("g", site.floating(1), port));
    let route = shop.apply(&manifest::tcp_route_to_backend("r", "g", "a", "b"));
    let api = site.node.api();
    api.wait_parent_condition(&route, "guideway.dev/Healthy", "False", "EndpointNotAllowed");
    site.wait_answer(site.floating(1), port, &Answer::Rejected);
    assert_eq!(service.accepted(), 0, "neither a session nor a probe");

    // The policy is all that stood in the way.
    site.admin.must(&format!("tenant create shop --endpoints {local}"));
    site.wait_answer(site.floating(1), port, &Answer::Label("local".to_owned()));
}

fn flows_are_limited(bank: &Tenant<'_>) {
    let (site, port) = (bank.site, bank.site.free_port());
    let (local, client) = (site.addresses.endpoint(0), site.addresses.client(0));
    let (tcp, udp) = (Endpoint::start("bank", local), DatagramEndpoint::start(local, false));
    let mut gateway = gateway_at("edge", site.floating(0), port);
    gateway["spec"]["listeners"] = json!([
        {"name": "tcp", "port": port, "protocol": "TCP"},
        {"name": "udp", "port": port, "protocol": "UDP"},
    ]);
    let higher = json!({"udp": {"maxFlows": 9000}});
    let objects = [
        manifest::backend("tcp", &[tcp.address()]),
        manifest::backend("udp", &[udp.address()]),
        manifest::route_to_backend("TCPRoute", "tcp", "edge", "tcp", "tcp"),
        manifest::route_to_backend("UDPRoute", "udp", "edge", "udp", "udp"),
        manifest::client_traffic_policy("edge", "udp", higher),
        gateway,
    ];
    for object in &objects {
        bank.apply(object);
    }

    // Each of the two listeners gets half of the quota.
    let listener = SocketAddr::new(site.floating(0), port);
    let open = || Session::open(listener, client).map_err(|error| error.to_string());
    let _sessions = [0, 1].map(|_| wait::until("a connection within the quota", open));
    assert_eq!(site.ask(listener.ip(), port), Ok(Answer::Rejected));
    let flows = [0, 1, 2].map(|_| datagrams::client(listener, client).expect("a socket"));
    let echo = |number: usize| datagrams::ask(&flows[number], &[b'x'; 3][..=number], |reply| reply.len() == number + 1);
    for number in 0..2 {
        wait::until("a flow within the quota", || echo(number));
    }
    echo(2).expect_err("a flow above the quota");
    assert_eq!(udp.received().len(), 2);
    site.admin.must("tenant create bank --reset max-flows");
    wait::until("a flow within the raised quota", || echo(2));
}

fn addresses_are_limited(shop: &Tenant<'_>) {
    let site = shop.site;
    let mut gateway = manifest::gateway("many", &[("a", site.free_port())]);
    let mut addresses_from = |pool: &str, expected: &str| {
        gateway["spec"]["addresses"] = json!(vec![json!({"type": "NamedAddress", "value": pool}); 8]);
        let stored = shop.apply(&gateway);
        let programmed = site.node.api().wait_condition(&stored, "Programmed", "False");
        assert!(programmed.message.contains(expected), "{programmed:?}");
    };
    addresses_from("shared", "allows no address of IPAddressPool");
    addresses_from("tenants", "exceeded quota: tenant");
    // Two of the tenant, one of the other tenant, and the API's.
    assert_eq!(site.admin.names("floatingaddresses").len(), 4);
}

impl Site {
    fn start() -> Site {
        let names = Named::start("tenants");
        let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
        let mut node = Member::prepare(directory.path(), "node-1", addresses.base());
        node.set(&format!(
            "dns.servers = [\"{}\"]",
            greedy::with_dead_zone(names.address())
        ));
        node.guideway(&["init"]).expect("a cluster");
        node.start();
        let admin = CommandLine::new(&node.data_dir().join("admin.kubeconfig"));
        let site = Site {
            node,
            admin,
            names,
            addresses,
            directory,
        };
        let range = |first, last| [format!("{}-{}", site.floating(first), site.floating(last))];
        let api = site.node.api();
        api.apply(&manifest::address_pool(
            "shared",
            &range(10, 19),
            json!({"announce": "None"}),
        ));
        site.admin.fails(
            REJECTED,
            "tenant create shop --pool shared",
            "set its spec.sharing to SameNamespace",
        );
        site.admin.fails(
            REJECTED,
            "tenant create shop --pool missing",
            "there is no IPAddressPool",
        );
        site.admin.fails(USAGE, "tenant create shop", "--endpoints is required");
        let printed = site.admin.must("tenant create shop --endpoints any --dry-run");
        assert!(printed.err.contains("no address to listen on"), "{printed:?}");
        assert!(printed.out.contains("kind: ExposurePolicy"), "{printed:?}");
        assert_eq!(site.admin.names("namespaces").len(), 1);
        let (addresses, own) = (range(0, 7).join(","), site.floating(7));
        site.admin.must(&format!(
            "pool create tenants {addresses} --announce None --forwarding Proxy --sharing SameNamespace --api-address {own}"
        ));
        site
    }

    fn free_port(&self) -> u16 {
        self.addresses.free_port()
    }

    fn floating(&self, number: u8) -> IpAddr {
        self.addresses.endpoint(50 + number).into()
    }

    /// Creates a tenant with further flags, and a token for it.
    fn tenant(&self, name: &'static str, flags: &str) -> Tenant<'_> {
        let printed = self.admin.must(&format!("tenant create {name}{flags}")).out;
        let (_, suggested) = printed.trim().rsplit_once("guideway ").expect("a command");
        let printed = self.admin.must(&suggested.replace("USER", name)).out;
        let text = std::fs::read_to_string(self.node.data_dir().join("admin.kubeconfig")).expect("a kubeconfig");
        let authority = text
            .lines()
            .find_map(|line| line.trim().strip_prefix("certificate-authority-data: "));
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {
                "server": self.node.api().url(""),
                "certificate-authority-data": authority.expect("a CA").trim_matches('"'),
            }}],
            "users": [{"name": "u", "user": {"token": printed.trim()}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        });
        let path = self.directory.path().join(format!("{name}.kubeconfig"));
        std::fs::write(&path, config.to_string()).expect("written");
        Tenant {
            site: self,
            name,
            command: CommandLine::new(&path),
        }
    }

    fn ask(&self, address: IpAddr, port: u16) -> Result<Answer, String> {
        let client: Ipv4Addr = self.addresses.client(0);
        traffic::ask(SocketAddr::new(address, port), client).map_err(|error| error.to_string())
    }

    fn wait_answer(&self, address: IpAddr, port: u16, expected: &Answer) {
        wait::until(&format!("{expected:?} at {address}"), || {
            let answer = self.ask(address, port)?;
            (answer == *expected).then_some(()).ok_or(format!("{answer:?}"))
        });
    }
}

impl Tenant<'_> {
    fn own(&self, object: &Value) -> Value {
        let mut object = object.clone();
        object["metadata"]["namespace"] = self.name.into();
        object
    }

    /// The command line that applies an object in the tenant's namespace.
    fn apply_line(&self, object: &Value) -> String {
        let path = self.site.directory.path().join("object.json");
        std::fs::write(&path, self.own(object).to_string()).expect("written");
        format!("apply -n {} -f {}", self.name, path.display())
    }

    /// Applies an object, and returns its manifest with the namespace.
    fn apply(&self, object: &Value) -> Value {
        self.command.must(&self.apply_line(object));
        self.own(object)
    }

    fn is_refused(&self, object: &Value, message: &str) {
        self.command.fails(REJECTED, &self.apply_line(object), message);
    }
}

fn gateway_at(name: &str, address: IpAddr, port: u16) -> Value {
    let mut gateway = manifest::gateway(name, &[("a", port)]);
    gateway["spec"]["addresses"] = json!([{"value": address}]);
    gateway
}
