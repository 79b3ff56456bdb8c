//! Promise: `guideway trace` shows what every node does with a client's traffic, proxied or forwarded. It ends by itself, says what it
//! misses, and shows a tenant only its own routes.
//!
//! Needs root, which makes network namespaces, and the tools: ip.

use std::net::SocketAddr;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::preamble::{Preamble, TLS_NAME};
use guideway_chaos_tests::workload::servers::SMALL;
use guideway_chaos_tests::{manifest, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const CONFIG: &str = "--config /etc/guideway/guideway.toml";
const ACTIVE: &str = "guideway_dataplane_traces_active";

/// `guideway trace` in the box of node 1.
struct Trace(Process);

impl Trace {
    fn spawn(site: &Site, route: &Route, family: usize, flags: &str) -> Trace {
        let (client, to) = (site.host(OUTSIDE)[family], route.target(family));
        let line = format!("guideway trace --client {client} --to '{to}' {flags} {CONFIG}");
        Trace(site.lab.boxes().start(1, &line))
    }

    /// Prints JSON until it is stopped. Waits until all nodes trace.
    fn start(site: &Site, route: &Route, family: usize, flags: &str) -> Trace {
        let flags = format!("--duration 10m --count 100000 -o json {flags}");
        let trace = Trace::spawn(site, route, family, &flags);
        trace.line("tracing on box-1, box-2, box-3");
        trace
    }

    fn line(&self, text: &str) -> String {
        wait::until(&format!("the trace prints {text:?}"), || {
            let found = self.0.output().into_iter().find(|line| line.contains(text));
            found.ok_or_else(|| self.0.tail())
        })
    }

    fn events(&self) -> Vec<Value> {
        let lines = self.0.output();
        let events = lines.iter().filter(|line| line.starts_with('{'));
        events.map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// The first event that has these fields.
    fn find(&self, fields: &Value) -> Result<Value, String> {
        let found = self.events().into_iter().find(|event| contains(event, fields));
        found.ok_or_else(|| self.0.tail())
    }

    fn event(&self, client: SocketAddr, mut fields: Value) -> Value {
        fields["client"] = json!(client);
        wait::until(&format!("the event {fields}"), || self.find(&fields))
    }

    /// Connects until an attempt has this event, since a change takes a moment to reach the nodes.
    fn provoke(&self, route: &Route, fields: &Value) -> Value {
        wait::until(&format!("the event {fields} on {}", route.name), || {
            self.find(fields).inspect_err(|_| drop(route.try_connect(IPV4)))
        })
    }

    /// Presses Ctrl-C, and returns the summary.
    fn stop(&mut self) -> String {
        self.0.signal(Signal::INT);
        assert!(self.0.wait().success(), "{}", self.0.tail());
        self.line("trace ended by SIGINT")
    }
}

fn contains(value: &Value, part: &Value) -> bool {
    match part.as_object() {
        Some(fields) => fields.iter().all(|(name, part)| contains(&value[name], part)),
        None => value == part,
    }
}

pub(crate) fn a_trace_follows_sessions_in_every_mode(site: &mut Site) {
    for mode in [Mode::Proxy, Mode::Nat, Mode::DirectReturn] {
        let [tcp, udp] = ["TCP", "UDP"].map(|protocol| Route::served(site, protocol, mode));
        for family in FAMILIES {
            let [mut of_tcp, mut of_udp] = [&tcp, &udp].map(|route| Trace::start(site, route, family, ""));
            connection(site, &tcp, family, &of_tcp);
            flow(site, &udp, family, &of_udp);
            for (trace, protocol) in [(&mut of_tcp, "TCP"), (&mut of_udp, "UDP")] {
                assert!(trace.stop().contains(" 0 lost"), "{}", trace.0.tail());
                assert!(trace.events().iter().all(|event| event["protocol"] == protocol));
            }
        }
    }
}

/// The event of a session's first packet.
fn selected(site: &Site, route: &Route, family: usize, endpoint: u8) -> Value {
    json!({
        "action": "Selected",
        "forwarding": route.mode.name(),
        "route": format!("{}/{}", manifest::NAMESPACE, route.name),
        "endpoint": SocketAddr::new(site.backend_host(endpoint)[family], route.port),
        "attempt": 1,
    })
}

/// The proxy may connect to an endpoint in the other family.
fn family_of(peer: SocketAddr) -> usize {
    FAMILIES[usize::from(peer.is_ipv6())]
}

fn connection(site: &Site, route: &Route, family: usize, trace: &Trace) {
    let mut connection = route.connect(family);
    connection.assert_echoes(77);
    connection.close().expect("a graceful close");
    let (client, greeting, mode) = (connection.client, connection.greeting, route.mode.name());
    let first = trace.event(
        client,
        selected(site, route, family_of(greeting.peer), greeting.endpoint),
    );
    // The kernel passes over a row whose endpoint is in the other family.
    let is_other_row = route.mode != Mode::Proxy && first["choice"] == "redispatch";
    assert!(first["choice"] == "table" || is_other_row, "{first}");
    match route.mode {
        Mode::Proxy => drop(trace.event(client, json!({"action": "Passed", "packet": {"type": "SYN"}}))),
        Mode::Nat => {
            assert!(
                first["message"].to_string().contains(&greeting.peer.to_string()),
                "{first}"
            );
            trace.event(client, json!({"packet": {"from": "endpoint", "type": "SYN,ACK"}}));
        }
        Mode::DirectReturn => assert_eq!(first["packet"]["type"], "SYN"),
    }
    trace.event(client, json!({"action": "Established", "forwarding": mode}));
    let data = json!({"from": "client", "bytes": 77});
    trace.event(
        client,
        json!({"action": "Forwarded", "forwarding": mode, "packet": data}),
    );
    trace.event(client, json!({"action": "Closed", "reason": "client_fin"}));
}

fn flow(site: &Site, route: &Route, family: usize, trace: &Trace) {
    let mut flow = route.flow(family);
    flow.assert_kept(77);
    let (client, greeting) = (flow.client, flow.greeting);
    trace.event(
        client,
        selected(site, route, family_of(greeting.peer), greeting.endpoint),
    );
    let data = json!({"type": "datagram", "from": "client", "bytes": 77});
    trace.event(client, json!({"action": "Forwarded", "packet": data}));
    if route.mode != Mode::DirectReturn {
        trace.event(client, json!({"action": "Established", "packet": {"from": "endpoint"}}));
    }
}

pub(crate) fn a_trace_explains_refusals_and_handovers(site: &mut Site) {
    refusals(site, Mode::Proxy, "Refused");
    refusals(site, Mode::Nat, "Dropped");
    banned_datagram(site);
    handover(site);
    tenants(site);
}

fn refusals(site: &Site, mode: Mode, action: &str) {
    let (mut route, api) = (Route::served(site, "TCP", mode), site.lab.api(1));
    let mut trace = Trace::start(site, &route, IPV4, "--skip-data");
    let refused = |reason| json!({"action": action, "reason": reason, "forwarding": mode.name()});
    let cidrs = json!([format!("{}/32", site.lab.v4(OUTSIDE))]);
    let mut open = route.connect(IPV4);
    open.assert_echoes(77);

    let ban = api.apply(&manifest::ban(&route.name, &json!({"cidrs": cidrs})));
    trace.provoke(&route, &refused("banned"));
    api.delete(&ban);
    let rules = json!([{"name": "outside", "action": "Deny", "principal": {"clientCIDRs": cidrs}}]);
    route.apply_client_policy(
        site,
        json!({"authorization": {"defaultAction": "Allow", "rules": rules}}),
    );
    trace.provoke(&route, &refused("acl_denied"));
    route.apply_client_policy(site, json!({"connection": {"connectionLimit": {"value": 1}}}));
    let mut held = Vec::new();
    wait::until("a connection is over the limit", || {
        held.extend(route.try_connect(IPV4).ok());
        trace.find(&refused("connection_limit"))
    });
    route.apply_client_policy(site, json!({"connection": {"connectionLimit": {"value": 1000}}}));
    drop((open, held));
    route.servers.clear();
    trace.provoke(&route, &json!({"action": "ConnectFailed", "reason": "refused"}));
    trace.provoke(
        &route,
        &json!({"action": "Selected", "attempt": 2, "choice": "redispatch"}),
    );
    trace.stop();
    trace
        .find(&json!({"action": "Forwarded", "packet": {"bytes": 77}}))
        .expect_err("data is left out");
    api.delete(&route.object());
}

fn banned_datagram(site: &Site) {
    let (route, api) = (Route::served(site, "UDP", Mode::Proxy), site.lab.api(1));
    let mut trace = Trace::start(site, &route, IPV4, "--protocol udp");
    let gateways = json!([{"namespace": manifest::NAMESPACE, "name": route.name}]);
    let spec = json!({"cidrs": [site.lab.v4(OUTSIDE)], "gateways": gateways});
    api.apply(&manifest::ban(&route.name, &spec));
    wait::until("a datagram is dropped", || {
        drop(route.probe(IPV4, route.port));
        trace.find(&json!({"action": "Dropped", "reason": "banned"}))
    });
    trace.stop();
}

fn handover(site: &Site) {
    let route = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    site.wait_for_members();
    route.serve(site);
    let mut trace = Trace::start(site, &route, IPV4, "");
    let mut connection = route.connect(IPV4);
    let client = connection.client;
    let routed = trace.event(client, json!({"action": "Routed"}));
    assert!(routed["message"].to_string().contains(TLS_NAME), "{routed}");
    trace.event(client, json!({"action": "HandedOver"}));
    connection.assert_echoes(77);
    let data = json!({"forwarding": "NAT", "route": routed["route"], "packet": {"from": "endpoint", "bytes": 77}});
    trace.event(client, data);
    trace.stop();
}

/// The flag for a user who may view one namespace.
fn viewer(site: &Site, namespace: &str) -> String {
    let create = format!("guideway token create viewer-of-{namespace} --role view -n {namespace} {CONFIG} 2>/dev/null");
    let token = site.lab.must(1, &create);
    // A linearizable read, so that the node has applied the token.
    site.lab.guideway(1, "get apitokens").expect("a list");
    let admin = std::fs::read_to_string(site.lab.kubeconfig(1)).expect("a kubeconfig");
    let lines = admin.lines().filter(|line| !line.contains("client-certificate-data:"));
    let lines = lines.map(|line| match line.split_once("client-key-data:") {
        Some((indent, _)) => format!("{indent}token: {}\n", token.trim()),
        None => format!("{line}\n"),
    });
    let path = site.lab.kubeconfig(1).with_file_name(namespace);
    std::fs::write(&path, lines.collect::<String>()).expect("a file");
    format!("--kubeconfig {}", path.display())
}

fn tenants(site: &Site) {
    site.lab.api(1).apply(&manifest::namespace("other"));
    let [owner, other] = [manifest::NAMESPACE, "other"].map(|namespace| viewer(site, namespace));
    for mode in [Mode::Proxy, Mode::Nat] {
        let route = Route::served(site, "TCP", mode);
        for flags in [other.clone(), format!("{other} -n {}", manifest::NAMESPACE)] {
            let mut denied = Trace::spawn(site, &route, IPV4, &flags);
            assert_eq!(denied.0.wait().code(), Some(6));
            denied.line("may not watch sessions");
        }
        let mut own = Trace::start(site, &route, IPV4, &format!("{owner} -n {}", manifest::NAMESPACE));
        let mut foreign = Trace::start(site, &route, IPV4, &format!("{other} -n other"));
        let connection = route.connect(IPV4);
        own.event(connection.client, json!({"action": "Established"}));
        own.stop();
        assert!(foreign.stop().contains(": 0 events, 0 lost"), "{}", foreign.0.tail());
        foreign.line("namespace other has no route on");
    }
}

pub(crate) fn a_trace_is_bounded_and_outlasts_changes_of_the_nodes(site: &mut Site) {
    let [proxied, forwarded] = [Mode::Proxy, Mode::Nat].map(|mode| Route::served(site, "TCP", mode));
    site.wait_for_members();
    site.gather_on(2);
    ends_by_itself(site, &forwarded);

    // A user has two traces at most, and a killed one lasts until its lease expires.
    let [mut trace, mut killed] = [(); 2].map(|()| Trace::start(site, &proxied, IPV4, ""));
    let mut third = Trace::spawn(site, &proxied, IPV4, "");
    assert_eq!(third.0.wait().code(), Some(6));
    third.line("already has 2 traces");
    killed.0.end(Signal::KILL);

    let mut connection = proxied.connect(IPV4);
    site.gather_on(3);
    wait::until("a second chance", || {
        connection.assert_echoes(SMALL.bytes);
        trace.find(&json!({"node": "box-3", "action": "SecondChance", "client": connection.client}))
    });
    wait::until_equal("the killed trace expires", &[1.0; 3], || {
        NODES.map(|node| site.sample(&[node], ACTIVE, &[]))
    });

    site.lab.upgrade(2);
    trace.line("box-2: the trace started anew");
    connection.assert_echoes(77);
    let data = json!({"node": "box-2", "action": "Forwarded", "packet": {"bytes": 77}});
    trace.event(connection.client, data);

    site.lab.cut_power(3);
    trace.line("box-3: not traced: it is down");
    site.wait_for_takeover(&[1, 2]);
    let client = wait::until("a new connection", || {
        proxied.try_connect(IPV4).map_err(|error| error.to_string())
    });
    trace.event(client.client, json!({"action": "Established"}));
    assert!(trace.stop().contains("box-2, box-3"), "{}", trace.0.tail());
    wait::until_equal("no trace is left", &0.0, || site.sample(&[1, 2], ACTIVE, &[]));
}

fn ends_by_itself(site: &Site, route: &Route) {
    let mut timed = Trace::spawn(site, route, IPV4, "--duration 1s");
    assert!(timed.0.wait().success(), "{}", timed.0.tail());
    timed.line("trace ended after 1s");

    let mut counted = Trace::spawn(site, route, IPV4, "--duration 10m --count 3 --skip-data");
    counted.line("tracing on box-1, box-2, box-3");
    wait::until("the trace has its events", || {
        route.connect(IPV4);
        counted.0.exited().ok_or_else(|| counted.0.tail())
    });
    counted.line("trace ended at the limit of --count: 3 events, 0 lost");
    assert_eq!(
        counted.0.output().iter().filter(|line| line.contains(" TCP ")).count(),
        3
    );

    let error = site.lab.guideway(1, "trace --client 192.0.2.1 --to 0.0.0.0:80");
    assert!(
        error.as_ref().is_err_and(|error| error.contains("spec.to")),
        "{error:?}"
    );
    wait::until_equal("both have ended on the nodes", &0.0, || {
        site.sample(&NODES, ACTIVE, &[])
    });
}
