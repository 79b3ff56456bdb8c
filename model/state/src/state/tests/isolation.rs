//! Tenant isolation: endpoints, forwarding modes, address allocation and sharing, and the quotas for addresses and flows.

use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::{EndpointPhase, Entry, ListenerService, Plan};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::{FieldValidation, Object};
use serde_json::{Value, json};

use super::oracle::check_derived;
use crate::command::Command;
use crate::fixture::{
    World, backend, condition, facts, gateway, key, namespace, object, refused, replacement, route, service, slice,
    tcp, tls, tls_route, udp, udp_route,
};
use crate::outcome::{Outcome, Refusal};
use crate::plan::tests::compile_small;

/// A cluster that compares its incremental status and plan with a full recomputation after every write.
struct Checked {
    world: World,
    plan: Plan,
}

impl Checked {
    fn at_level(level: u32) -> Checked {
        let mut world = World::at_level(level);
        world.create(namespace("shop", json!({})));
        let plan = compile_small(&world.state, None);
        Checked { world, plan }
    }

    fn new() -> Checked {
        Checked::at_level(level::CURRENT)
    }

    fn command(&mut self, json: Value) -> Command {
        match self.world.state.get(&object(json.clone()).key()) {
            Some(_) => replacement(json),
            None => self.world.creation(json),
        }
    }

    fn write(&mut self, json: Value) {
        let command = self.command(json);
        let outcome = self.world.apply(command);
        assert!(matches!(outcome, Outcome::Object(_)), "{outcome:?}");
        self.check();
    }

    fn delete(&mut self, kind: Kind, namespace: &str, name: &str) {
        self.world.delete(kind, namespace, name);
        self.check();
    }

    fn check(&mut self) {
        check_derived(&self.world.state, self.world.state.time());
        self.plan = compile_small(&self.world.state, Some(&self.plan));
        assert_eq!(self.plan, compile_small(&self.world.state, None));
    }

    fn assert_refused(&mut self, json: Value, expected: &str) {
        let command = self.command(json);
        let message = match refused(self.world.apply(command)) {
            Refusal::Forbidden { message, .. } => message,
            Refusal::Invalid { causes, .. } => format!("{}: {}", causes[0].field, causes[0].message),
            other => panic!("{other:?}"),
        };
        assert!(message.contains(expected), "{message}");
    }

    /// The addresses of the plan's endpoints, without removed ones that a failover grace table still lists.
    fn endpoints(&self) -> Vec<String> {
        let routes = self
            .plan
            .listeners
            .iter()
            .flat_map(|listener| listener.service.routes());
        let entries = routes.flat_map(|route| route.pool.entries.iter());
        let addresses = entries.filter_map(|entry| match entry {
            Entry::Endpoint { address, standing, .. } => {
                (*standing != EndpointPhase::Leaving).then(|| address.ip().to_string())
            }
            Entry::Reject { .. } => None,
        });
        addresses.collect()
    }

    /// The connection or flow limit of each listener, by port.
    fn limits(&self) -> Vec<Option<u32>> {
        let mut limits = Vec::new();
        for listener in &self.plan.listeners {
            let settings = match &listener.service {
                ListenerService::Opaque(listener) => &listener.settings,
                ListenerService::Tls(port) => &port.listeners[0].settings,
            };
            limits.push((listener.socket.port, settings.max_flows.or(settings.guard.connections)));
        }
        limits.sort_unstable();
        limits.into_iter().map(|(_, limit)| limit).collect()
    }

    fn held(&self, kind: Kind, namespace: &str, name: &str) -> Vec<String> {
        let addresses = self.world.state.addresses_of_user(&key(kind, namespace, name));
        addresses.map(|address| address.to_string()).collect()
    }

    /// Asserts why a Gateway lacks an address.
    fn assert_waits(&self, namespace: &str, name: &str, expected: &str) {
        let Some(Object::Gateway(gateway)) = self.world.state.get(&key(Kind::Gateway, namespace, name)) else {
            panic!("no Gateway {name}");
        };
        let message = &condition(&gateway.status.conditions, "Programmed").message;
        assert!(message.contains(expected), "{message}");
    }

    fn quota_status(&self) -> Value {
        let Some(Object::ResourceQuota(quota)) = self.world.state.get(&key(Kind::ResourceQuota, "default", "q")) else {
            panic!("no quota");
        };
        json!(quota.status)
    }
}

fn policy(spec: Value) -> Value {
    json!({"kind": "ExposurePolicy", "metadata": {"name": "p"}, "spec": spec})
}

fn quota(hard: Value) -> Value {
    json!({"kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": hard}})
}

fn pool(spec: Value) -> Value {
    json!({"kind": "IPAddressPool", "metadata": {"name": "public"}, "spec": spec})
}

fn in_shop(mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!("shop");
    object
}

fn to_backend() -> Value {
    json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}])
}

fn backend_at(ip: &str) -> Value {
    backend("b", json!([{"ip": ip, "port": 80}]))
}

fn traffic_policy(mut spec: Value) -> Value {
    spec["targetRefs"] = to_backend();
    json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "t"}, "spec": spec})
}

/// A Gateway that asks the pool for `count` addresses.
fn from_pool(name: &str, count: usize) -> Value {
    let mut gateway = gateway(name, json!([tcp("a", 80)]));
    gateway["spec"]["addresses"] = json!(vec![json!({"type": "NamedAddress", "value": "public"}); count]);
    gateway
}

fn gateway_at(name: &str, address: &str, port: u16) -> Value {
    let mut gateway = gateway(name, json!([tcp("a", port)]));
    gateway["spec"]["addresses"] = json!([{"value": address}]);
    gateway
}

fn load_balancer(name: &str) -> Value {
    let mut service = service(name, 80);
    service["spec"]["type"] = json!("LoadBalancer");
    service
}

#[test]
fn forbidden_endpoint_addresses_are_refused() {
    let mut cluster = Checked::new();
    cluster.write(backend_at("127.0.0.9"));
    cluster.write(policy(json!({"endpointAddresses": ["10.0.0.0/8", "192.0.2.0/24"]})));
    let check = |ip: &str| json!({"active": {"type": "TCP", "overrides": {"ip": ip}}});
    let mut probing = backend_at("127.0.0.9");
    probing["spec"]["healthCheck"] = check("127.0.0.9");
    let subsets = json!([{"notReadyAddresses": [{"ip": "127.0.0.1"}], "ports": [{"port": 22}]}]);
    for (object, expected) in [
        (backend_at("127.0.0.1"), "spec.endpoints[].ip: ExposurePolicy \"p\""),
        (backend_at("::ffff:127.0.0.1"), "address 127.0.0.1"),
        (backend_at("::1"), "only [10.0.0.0/8, 192.0.2.0/24]"),
        (backend_at("192.0.2.1"), "belongs to a node"),
        (slice("e", "s", 22, &["10.0.0.1", "127.0.0.1"]), "endpoints[].addresses"),
        (
            json!({"kind": "Endpoints", "metadata": {"name": "s"}, "subsets": subsets}),
            "subsets[]",
        ),
        (probing, "overrides.ip"),
        (
            traffic_policy(json!({"healthCheck": check("127.0.0.1")})),
            "overrides.ip",
        ),
    ] {
        cluster.assert_refused(object, expected);
    }
    cluster.write(backend(
        "b",
        json!([{"ip": "127.0.0.9", "port": 80}, {"ip": "10.0.0.1", "port": 80}]),
    ));
    cluster.write(in_shop(backend_at("127.0.0.1")));
}

#[test]
fn forbidden_endpoints_get_no_traffic_or_probes() {
    let mut cluster = Checked::new();
    let mut named = backend(
        "b",
        json!([{"hostname": "db.test", "port": 80}, {"ip": "127.0.0.9", "port": 80}]),
    );
    named["spec"]["healthCheck"] = json!({"active": {"type": "TCP"}});
    for object in [
        gateway("edge", json!([tcp("a", 80)])),
        named,
        route("r", "edge", to_backend()),
    ] {
        cluster.write(object);
    }
    cluster.write(policy(json!({"endpointAddresses": ["10.0.0.0/8"]})));
    cluster.world.resolve("db.test", &["10.0.0.1", "127.0.0.1"]);
    cluster.check();
    assert_eq!(cluster.endpoints(), ["10.0.0.1"]);
    assert_eq!(cluster.world.state.check_targets().count(), 1);
    let parent = cluster.world.parent("r");
    let healthy = condition(&parent.conditions, "guideway.dev/Healthy");
    assert_eq!(healthy.reason, "EndpointNotAllowed");
    assert!(healthy.message.contains("address 127.0.0.1"), "{}", healthy.message);
    cluster.delete(Kind::ExposurePolicy, "default", "p");
    assert_eq!(cluster.endpoints(), ["10.0.0.1", "127.0.0.1", "127.0.0.9"]);
}

#[test]
fn new_policy_stops_the_probes_to_an_address_that_it_forbids() {
    for (level, expected) in [(level::FILTERED_PROBES - 1, true), (level::FILTERED_PROBES, false)] {
        let mut cluster = Checked::at_level(level);
        let mut checked = backend("b", json!([{"ip": "10.0.0.1", "port": 80}]));
        checked["spec"]["healthCheck"] = json!({"active": {"type": "TCP", "overrides": {"ip": "192.0.2.9"}}});
        for object in [
            gateway("edge", json!([tcp("a", 80)])),
            checked,
            route("r", "edge", to_backend()),
            policy(json!({"endpointAddresses": ["10.0.0.0/8"]})),
        ] {
            cluster.write(object);
        }
        let targets = cluster.world.state.check_targets();
        let is_elsewhere = Vec::from_iter(targets.map(|target| target.check.address.is_some()));
        assert_eq!(is_elsewhere, [expected]);
        let parent = cluster.world.parent("r");
        let is_reported = (parent.conditions.iter()).any(|one| one.message.contains("address 192.0.2.9"));
        assert_eq!(is_reported, !expected);
    }
}

#[test]
fn endpoint_filter_follows_nodes_and_pools() {
    let mut cluster = Checked::new();
    cluster.write(policy(json!({"endpointAddresses": ["10.0.0.0/8"]})));
    cluster.write(gateway("edge", json!([tcp("a", 80)])));
    cluster.write(service("s", 80));
    cluster.write(slice("e", "s", 80, &["10.0.0.1", "10.0.0.2", "10.0.0.3"]));
    cluster.write(route("r", "edge", json!([{"name": "s", "port": 80}])));
    cluster.write(pool(json!({"addresses": ["10.0.0.2"]})));
    assert_eq!(cluster.endpoints(), ["10.0.0.1", "10.0.0.3"]);
    let mut facts = facts("a");
    facts.peer_address = "10.0.0.3:7000".to_owned();
    let restart = Command::NodeUp {
        node: NodeId(1),
        incarnation: Incarnation(2),
        facts,
    };
    assert_eq!(cluster.world.apply(restart), Outcome::Done);
    cluster.check();
    assert_eq!(cluster.endpoints(), ["10.0.0.1"]);
    cluster.write(policy(
        json!({"endpointAddresses": ["10.0.0.0/8"], "allowNodeEndpoints": true}),
    ));
    assert_eq!(cluster.endpoints().len(), 3);
}

#[test]
fn policy_limits_forwarding_modes() {
    let mut cluster = Checked::new();
    let mode = |mode: &str| traffic_policy(json!({"forwarding": {"mode": mode}}));
    cluster.write(policy(json!({"forwardingModes": ["Proxy", "NAT"]})));
    cluster.write(mode("NAT"));
    cluster.assert_refused(
        mode("DirectReturn"),
        "mode DirectReturn in this namespace, only [Proxy, NAT]",
    );
    cluster.write(in_shop(mode("DirectReturn")));
}

#[test]
fn allocation_stays_within_policy() {
    let mut cluster = Checked::new();
    cluster.write(pool(json!({"addresses": ["203.0.113.0/28", "2001:db8::/64"]})));
    cluster.write(policy(json!({"addresses": ["203.0.113.8", "2001:db8::ffff:0:0:1"]})));
    cluster.write(from_pool("many", 8));
    assert_eq!(
        cluster.held(Kind::Gateway, "default", "many"),
        ["203.0.113.8", "2001:db8::ffff:0:0:1"]
    );
    cluster.assert_waits("default", "many", "that the namespace's ExposurePolicy allows");
    cluster.write(policy(json!({"addresses": []})));
    assert_eq!(cluster.held(Kind::Gateway, "default", "many").len(), 2);
    cluster.assert_waits("default", "many", "allows no address of IPAddressPool");
    cluster.write(from_pool("many", 2));
    cluster.write(load_balancer("db"));
    assert_eq!(cluster.held(Kind::Service, "default", "db"), [""; 0]);
    cluster.write(policy(json!({"addresses": ["203.0.113.8-203.0.113.9"]})));
    assert_eq!(cluster.held(Kind::Service, "default", "db"), ["203.0.113.9"]);
}

#[test]
fn level_7_refuses_requests_that_could_leave_policy() {
    let mut cluster = Checked::at_level(7);
    cluster.write(pool(json!({"addresses": ["203.0.113.0/28"]})));
    cluster.write(from_pool("old", 1));
    cluster.write(policy(json!({"addresses": ["203.0.113.8/30"]})));
    let is_accepted = |cluster: &Checked, json| cluster.world.state.check_address_requests(&object(json)).is_ok();
    for (json, expected) in [
        (from_pool("old", 1), true),
        (from_pool("old", 2), false),
        (from_pool("new", 1), false),
        (load_balancer("db"), false),
        (gateway_at("new", "203.0.113.8", 80), true),
        (in_shop(from_pool("new", 1)), true),
    ] {
        assert_eq!(is_accepted(&cluster, json.clone()), expected, "{json}");
    }
    cluster.write(policy(json!({"addresses": ["203.0.113.0/24"]})));
    assert!(is_accepted(&cluster, from_pool("new", 1)));
    cluster.write(policy(json!({"addresses": ["203.0.113.8/30"]})));
    cluster.world.apply(Command::Finalize { level: 8 });
    assert!(is_accepted(&cluster, from_pool("new", 1)));
    assert_eq!(cluster.held(Kind::Gateway, "default", "old"), ["203.0.113.0"]);
}

#[test]
fn quota_limits_distinct_addresses() {
    let mut cluster = Checked::new();
    cluster.write(pool(json!({"addresses": ["203.0.113.0/28"]})));
    cluster.write(quota(json!({"guideway.dev/addresses": "2"})));
    cluster.write(from_pool("many", 3));
    assert_eq!(cluster.held(Kind::Gateway, "default", "many").len(), 2);
    cluster.assert_waits("default", "many", "exceeded quota: q");
    cluster.write(gateway_at("sharing", "203.0.113.0", 81));
    assert_eq!(cluster.held(Kind::Gateway, "default", "sharing"), ["203.0.113.0"]);
    cluster.write(gateway_at("named", "203.0.113.9", 81));
    cluster.assert_waits("default", "named", "exceeded quota: q");
    cluster.write(in_shop(from_pool("other", 3)));
    assert_eq!(cluster.held(Kind::Gateway, "shop", "other").len(), 3);
    assert_eq!(cluster.quota_status()["used"], json!({"guideway.dev/addresses": "2"}));
    cluster.write(quota(json!({"guideway.dev/addresses": "4"})));
    assert_eq!(cluster.quota_status()["used"], json!({"guideway.dev/addresses": "4"}));
    cluster.write(gateway_at("external", "198.51.100.1", 80));
    cluster.assert_refused(
        pool(json!({"addresses": ["203.0.113.0/28", "198.51.100.1"]})),
        "would lose it: exceeded quota",
    );
    cluster.delete(Kind::Gateway, "default", "many");
    assert_eq!(cluster.quota_status()["used"], json!({"guideway.dev/addresses": "2"}));
}

fn exclusive_pool(api_address: &str) -> Value {
    pool(json!({"addresses": ["203.0.113.0/28"], "sharing": "SameNamespace", "apiAddress": api_address}))
}

#[test]
fn pool_keeps_address_within_one_namespace() {
    let mut cluster = Checked::new();
    cluster.write(exclusive_pool("203.0.113.15"));
    cluster.write(gateway_at("first", "203.0.113.1", 80));
    cluster.write(gateway_at("second", "203.0.113.1", 81));
    assert_eq!(cluster.held(Kind::Gateway, "default", "second"), ["203.0.113.1"]);
    cluster.write(in_shop(gateway_at("guest", "203.0.113.1", 82)));
    cluster.assert_waits("shop", "guest", "belongs to another namespace");
    cluster.write(in_shop(gateway_at("api", "203.0.113.15", 83)));
    cluster.assert_waits("shop", "api", "belongs to the API");
    let mut external = in_shop(load_balancer("db"));
    external["spec"]["loadBalancerIP"] = json!("203.0.113.15");
    cluster.write(external);
    let ports: Vec<u16> = cluster
        .plan
        .listeners
        .iter()
        .map(|listener| listener.socket.port)
        .collect();
    assert_eq!(ports, [80, 81]);
    cluster.delete(Kind::Gateway, "default", "first");
    cluster.assert_waits("shop", "guest", "belongs to another namespace");
    cluster.delete(Kind::Gateway, "default", "second");
    assert_eq!(cluster.held(Kind::Gateway, "shop", "guest"), ["203.0.113.1"]);
}

#[test]
fn pool_cannot_forbid_existing_sharing() {
    let mut cluster = Checked::new();
    cluster.write(gateway_at("first", "203.0.113.1", 80));
    cluster.write(in_shop(gateway_at("guest", "203.0.113.1", 81)));
    cluster.assert_refused(exclusive_pool("203.0.113.15"), "would lose it");
    cluster.write(pool(json!({"addresses": ["203.0.113.0/28"]})));
    cluster.assert_refused(exclusive_pool("203.0.113.15"), "spec.sharing: Gateway shop/guest");
    cluster.delete(Kind::Gateway, "shop", "guest");
    cluster.assert_refused(exclusive_pool("203.0.113.1"), "belongs to the API");
    cluster.write(exclusive_pool("203.0.113.15"));
}

#[test]
fn flow_quota_is_divided_among_listeners_at_every_level() {
    for level in [7, level::CURRENT] {
        let mut cluster = Checked::at_level(level);
        cluster.write(gateway("edge", json!([tcp("a", 1), udp("b", 2), tls("c", 3, "")])));
        cluster.write(gateway("unrouted", json!([tcp("a", 4)])));
        cluster.write(route("r", "edge", to_backend()));
        cluster.write(udp_route("r", "edge", to_backend()));
        cluster.write(tls_route("r", "edge", &["a.test"], to_backend()));
        assert_eq!(cluster.limits(), [None; 4]);
        cluster.write(quota(json!({"guideway.dev/flows": "300"})));
        assert_eq!(cluster.limits(), [Some(100), Some(100), Some(100), None]);
        assert_eq!(cluster.quota_status()["hard"].is_null(), level == 7);
        for (own, expected) in [(20, [140, 20, 140]), (9000, [100, 100, 100])] {
            let targets = json!([{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "edge"}]);
            let spec = json!({"targetRefs": targets, "udp": {"maxFlows": own}});
            let mut policy = json!({"kind": "ClientTrafficPolicy", "metadata": {"name": "c"}, "spec": spec});
            policy["spec"]["targetRefs"][0]["sectionName"] = json!("b");
            cluster.write(policy);
            assert_eq!(cluster.limits()[..3], expected.map(Some));
        }
        cluster.write(quota(json!({"guideway.dev/flows": "1"})));
        assert_eq!(cluster.limits()[..3], [Some(1); 3]);
        cluster.delete(Kind::ResourceQuota, "default", "q");
        assert_eq!(cluster.limits(), [None, Some(9000), None, None]);
    }
}

#[test]
fn flow_quota_covers_route_on_foreign_listener() {
    let mut cluster = Checked::new();
    let mut shared = udp("a", 53);
    shared["allowedRoutes"] = json!({"namespaces": {"from": "All"}});
    cluster.write(gateway("edge", json!([shared, tcp("b", 80)])));
    cluster.write(route("own", "edge", to_backend()));
    let mut guest = in_shop(udp_route("guest", "edge", to_backend()));
    guest["spec"]["parentRefs"][0]["namespace"] = json!("default");
    cluster.write(guest);
    cluster.write(in_shop(quota(json!({"guideway.dev/flows": "50"}))));
    assert_eq!(cluster.limits(), [Some(50), None]);
}

#[test]
fn settings_without_effect_are_invalid() {
    let source = json!({"addresses": ["203.0.113.1"], "purpose": "Source", "sharing": "SameNamespace"});
    for (kind, mut json, field) in [
        (
            Kind::ExposurePolicy,
            policy(json!({"allowNodeEndpoints": true})),
            "spec.endpointAddresses",
        ),
        (
            Kind::ExposurePolicy,
            policy(json!({"forwardingModes": ["NAT"]})),
            "spec.forwardingModes",
        ),
        (Kind::IpAddressPool, pool(source), "spec.sharing"),
        (
            Kind::ResourceQuota,
            quota(json!({"guideway.dev/flows": 0})),
            "guideway.dev/flows",
        ),
        (
            Kind::ResourceQuota,
            quota(json!({"guideway.dev/addresses": "few"})),
            "guideway.dev/addresses",
        ),
    ] {
        json["apiVersion"] = kind.info().api_version().into();
        let error = Object::decode(kind, json, FieldValidation::Strict).err();
        assert!(format!("{error:?}").contains(field), "{field}: {error:?}");
    }
}
