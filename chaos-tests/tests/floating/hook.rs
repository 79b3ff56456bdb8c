//! Promise: with `announce: Hook` and the manual's script, a provider routes an address to the one node that has it, although it is
//! slow, fails, hangs or answers late. Forwarded connections survive without a shared segment.
//!
//! Needs root, systemd and the tools: curl, ip, nft.

mod modes;
mod provider;
mod witness;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use guideway_chaos_tests::lab::service::{self, Servers};
use guideway_chaos_tests::lab::{Lab, Layout, NODES, OUTSIDE, Setup, name, others};
use guideway_chaos_tests::scenario::{Fixture, Scenario};
use guideway_chaos_tests::workload::clients::{self, Connection, Flow};
use guideway_chaos_tests::workload::servers::Server;
use guideway_chaos_tests::{manifest, page, samples, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

use self::provider::{Behaviour, Provider, TOKEN};

const ENDPOINT: u8 = 5;

struct Scene {
    provider: Provider,
    addresses: Vec<IpAddr>,
    lab: Lab,
}

impl Scene {
    /// Starts the nodes with the manual's script, and creates the pool `rented` with further flags.
    fn start(setup: &Setup, addresses: &[&str], flags: &str) -> Scene {
        let layout = Layout {
            boxes: ENDPOINT,
            ..Layout::default()
        };
        Scene::start_with(setup, layout, addresses, flags)
    }

    fn start_with(setup: &Setup, mut layout: Layout, addresses: &[&str], flags: &str) -> Scene {
        layout.settings.extend([
            ("failover.hooks", "{ provider = \"/etc/guideway/move-address\" }"),
            ("failover.hook_timeout", "\"5s\""),
            ("failover.hook_interval", "\"1s\""),
            // So that a loaded machine causes no failover.
            ("failover.heartbeat_interval", "\"300ms\""),
        ]);
        let lab = Lab::start_with(setup, &layout);
        let provider = Provider::start(&lab);
        let mut blocks = page::blocks(Path::new("docs/tasks/hooks.md")).into_iter();
        let script = blocks
            .find(|block| block.language == "shell")
            .expect("the example")
            .text;
        let settings = format!("url=http://{} token={TOKEN}; export no_proxy=*", provider.address);
        for node in NODES {
            lab.must(
                node,
                &format!("cd /etc/guideway; echo '{settings}' >provider; cat >move-address <<'END'\n{script}\nEND\nchmod 755 provider move-address"),
            );
        }
        let create = format!(
            "pool create rented {} --announce Hook --hook provider {flags}",
            addresses.join(",")
        );
        lab.guideway(1, &create).expect("a pool");
        Scene {
            provider,
            addresses: addresses.iter().map(|text| text.parse().expect("an address")).collect(),
            lab,
        }
    }

    /// Makes the outside box the router between all others.
    fn remove_shared_segments(&self) {
        let (lab, boxes) = (&self.lab, [1, 2, 3, ENDPOINT]);
        lab.must(
            OUTSIDE,
            "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding; \
             for file in ipv4/conf/*/send_redirects; do echo 0 >$file; done; \
             nft 'add table ip6 router; add chain ip6 router out { type filter hook output priority 0; }; \
             add rule ip6 router out icmpv6 type nd-redirect drop'",
        );
        let hosts = |number: u8| {
            [
                lab.v4(number),
                lab.v6(number.into()),
                lab.boxes().second_host(number).into(),
            ]
        };
        let routers = hosts(OUTSIDE);
        for number in boxes {
            let peers = boxes.into_iter().filter(|other| *other != number);
            let routes = peers.flat_map(|other| hosts(other).into_iter().zip(routers));
            let routes: String = routes
                .map(|(to, via)| format!("ip route add {to} via {via}; "))
                .collect();
            let [v4, v6, _] = routers;
            lab.must(
                number,
                &format!("{routes}ip route add default via {v4}; ip route add default via {v6}"),
            );
        }
        lab.boxes().on_switch("for port in port1 port2 port3 port5 second1 second2 second3 second5; do ip link set $port type bridge_slave isolated on; done");
    }

    /// The status of the first address, once it is as wanted on a node.
    fn wait_for(&self, node: u8, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let object = manifest::floating_address(self.addresses[0]);
        wait::until(what, || {
            let status = self.lab.api(node).read(&object)["status"].take();
            is_wanted(&status)
                .then(|| status.clone())
                .ok_or_else(|| format!("{status}\n{}", self.lab.output()))
        })
    }

    /// Waits until each address is on one of `among` and on no other, and routed there. Returns the first one's node.
    fn wait_until_routed(&self, among: &[u8]) -> u8 {
        let routed = |address: &IpAddr| self.provider.wait_until_routed(&self.lab, *address, among);
        self.addresses.iter().map(routed).collect::<Vec<u8>>()[0]
    }

    fn move_to(&self, node: u8) {
        let command = format!("address move {} --to {}", self.addresses[0], name(node));
        wait::until(&command, || self.lab.guideway(node, &command));
    }

    fn wait_for_late_request(&self) {
        wait::until("a late request", || {
            let state = self.provider.state();
            (!state.late.is_empty())
                .then_some(())
                .ok_or_else(|| format!("{state:?}"))
        });
    }

    fn wait_for_metric(&self, node: u8, metric: &str, labels: &[(&str, &str)]) {
        wait::until(&format!("{metric}{labels:?} is positive on box {node}"), || {
            let page = self
                .lab
                .api(node)
                .get("/metrics")
                .map_err(|error| error.to_string())?
                .text();
            (samples::sum(&page, metric, labels) > 0.0)
                .then_some(())
                .ok_or_else(String::new)
        });
    }
}

#[test]
fn hooks_that_fail_or_answer_late() {
    Scenario::on(Scene::start(
        &Setup::unit(),
        &["203.0.113.7"],
        "--forwarding Proxy --interface eth0",
    ))
    .run(failing_hook_is_reported_and_retried)
    .run(late_request_of_a_previous_owner_is_undone)
    .run(epoch_keeps_rising_when_the_address_is_used_again)
    .finish();
}

impl Fixture for Scene {
    type Snapshot = <Lab as Fixture>::Snapshot;

    fn snapshot(&self) -> Self::Snapshot {
        self.lab.snapshot()
    }

    fn restore(&mut self, snapshot: &Self::Snapshot) {
        self.provider.set(&NODES, Behaviour::Works);
        for node in NODES {
            self.lab.must(node, "chmod a+x /etc/guideway/move-address");
        }
        self.lab.restore(snapshot);
    }

    fn check(&self, since: std::time::SystemTime) {
        self.lab.check(since);
    }

    fn diagnostics(&self) -> String {
        self.lab.output()
    }
}

/// Serves the first address, and returns its owner too.
fn serve(scene: &Scene) -> (Servers, u8) {
    let servers = Servers::start(&scene.lab);
    let gateway = servers.expose(&scene.lab, "main", json!([{"value": scene.addresses[0]}]));
    scene.lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let owner = scene.wait_until_routed(&NODES);
    service::connect(&scene.lab, scene.addresses[0]);
    (servers, owner)
}

fn late_request_of_a_previous_owner_is_undone(scene: &mut Scene) {
    let (_servers, first) = serve(scene);
    let (lab, provider, address) = (&scene.lab, &scene.provider, scene.addresses[0]);
    // Its heartbeats use the same port and interface as the routed ones.
    let layer2 = IpAddr::from(lab.boxes().second_host(100));
    lab.api(1).apply(&manifest::address_pool(
        "api",
        &[layer2.to_string()],
        json!({"apiAddress": layer2}),
    ));
    lab.settled(layer2);
    lab.settled(address);

    let [second, third] = others(first)[..] else {
        panic!("three nodes")
    };
    provider.set(&[second], Behaviour::Late);
    scene.move_to(second);
    scene.wait_for_late_request();
    // The provider still sends the traffic to the first owner.
    service::connect(lab, address);
    scene.move_to(third);
    scene.wait_until_routed(&[third]);
    let late = provider.state().late[0].0;
    provider.release();
    scene.wait_until_routed(&[third]);
    service::connect(lab, address);
    assert!(provider.state().routes[&address].epoch > late.epoch, "{provider:?}");

    provider.set(&[second], Behaviour::Works);
    isolated_owner_makes_no_calls(scene, third);
    drain_waits_for_the_provider(scene);
}

fn epoch_keeps_rising_when_the_address_is_used_again(scene: &mut Scene) {
    let (servers, _) = serve(scene);
    let (lab, address) = (&scene.lab, scene.addresses[0]);
    let before = lab.settled(address).1["epoch"].as_u64().expect("an epoch");
    lab.api(1).delete(&manifest::gateway_with("main", json!([])));
    for node in NODES {
        wait::until("the address is released", || {
            let listed = lab.must(node, "ip address");
            (!listed.contains(&address.to_string())).then_some(()).ok_or(listed)
        });
    }
    servers.expose(lab, "main", json!([{"value": address}]));
    let (_, status) = lab.settled(address);
    assert!(status["epoch"].as_u64() > Some(before), "{before}, then {status}");
    assert_eq!(status["lastMove"]["reason"], "Assigned", "{status}");
}

/// The owner loses its peers, and can still reach the provider.
fn isolated_owner_makes_no_calls(scene: &Scene, owner: u8) {
    let (lab, majority) = (&scene.lab, others(owner));
    for direction in ["ingress", "egress"] {
        lab.drop_frames(&format!("second{owner}"), direction);
    }
    scene.wait_for(majority[0], "another owner's success", |status| {
        status["owner"] != name(owner) && status["hook"]["state"] == "Succeeded"
    });
    let requests = |nodes: &[u8]| -> usize {
        let state = scene.provider.state();
        nodes.iter().filter_map(|node| state.requests.get(node)).sum()
    };
    let after_more_calls = || {
        let goal = requests(&majority) + 3;
        wait::until("repeated calls", || {
            (requests(&majority) >= goal).then_some(()).ok_or_else(String::new)
        });
        requests(&[owner])
    };
    assert_eq!(after_more_calls(), after_more_calls(), "no calls without a majority");
    lab.pass_frames();
    scene.wait_until_routed(&majority);
    service::connect(lab, scene.addresses[0]);
}

fn drain_waits_for_the_provider(scene: &Scene) {
    let (lab, provider) = (&scene.lab, &scene.provider);
    let (owner, _) = lab.settled(scene.addresses[0]);
    let drain = manifest::node_drain(&name(owner));
    provider.set(&NODES, Behaviour::Late);
    lab.api(1).apply(&drain);
    scene.wait_for(1, "the new owner's call times out", |status| {
        status["hook"]["state"] == "Failed"
    });
    lab.api(1).wait_condition(&drain, "Drained", "False");
    service::connect(lab, scene.addresses[0]);
    provider.set(&NODES, Behaviour::Works);
    provider.release();
    lab.api(1).wait_condition(&drain, "Drained", "True");
    scene.wait_until_routed(&others(owner));
}

fn failing_hook_is_reported_and_retried(scene: &mut Scene) {
    let (_servers, lost) = serve(scene);
    let (address, survivors) = (scene.addresses[0], others(lost));
    let (node, has_error) = (survivors[0], |status: &Value, text: &str| {
        status["hook"]["lastError"]
            .as_str()
            .is_some_and(|error| error.contains(text))
    });
    scene.provider.set(&NODES, Behaviour::Fails);
    // Heartbeats use the other link, and go on.
    scene.lab.boxes().on_switch(&format!("ip link set port{lost} down"));
    let status = scene.wait_for(node, "the provider's error", |status| {
        status["hook"]["state"] == "Failed" && has_error(status, "503")
    });
    assert_eq!(status["conditions"][0]["reason"], "HookFailed", "{status}");
    scene.wait_for_metric(node, "guideway_cluster_address_hook_failures", &[("pool", "rented")]);
    wait::until("the error is listed", || {
        let list = scene.lab.guideway(node, "address list")?;
        list.contains("503").then_some(()).ok_or(list)
    });
    scene.provider.set(&NODES, Behaviour::Hangs);
    scene.wait_for(node, "a timeout", |status| has_error(status, "killed after 5s"));

    // The hook works only on the node that is not the owner.
    let status = scene.wait_for(node, "an owner", |status| status["owner"].is_string());
    let working = survivors[usize::from(status["owner"] == name(node))];
    scene.provider.set(&NODES, Behaviour::Fails);
    scene.provider.set(&[working], Behaviour::Works);
    scene.wait_until_routed(&[working]);
    service::connect(&scene.lab, address);
    scene.wait_for(node, "a success that keeps the last error", |status| {
        status["hook"]["state"] == "Succeeded" && has_error(status, "node")
    });
    scene.wait_for_metric(
        working,
        "guideway_node_address_hook_calls_total",
        &[("result", "succeeded")],
    );

    scene.lab.must(lost, "chmod a-x /etc/guideway/move-address");
    scene.lab.boxes().on_switch(&format!("ip link set port{lost} up"));
    scene.wait_for(node, "the standby's missing hook", |status| {
        let message = status["conditions"][1]["message"].as_str().unwrap_or_default();
        message.contains(&format!("node {:?}: cannot run hook", name(lost)))
    });
}

/// Serves box 5 on both addresses: TCP and UDP in the pool's mode at port 6000, and proxied TCP at port 6001.
fn expose_endpoint(scene: &Scene) -> [Server; 2] {
    let lab = &scene.lab;
    let hosts = [lab.v4(ENDPOINT), lab.v6(ENDPOINT.into())];
    let servers = lab.inside(ENDPOINT, || {
        [Server::tcp(ENDPOINT, 6000), Server::udp(ENDPOINT, 6000, &hosts)]
    });
    let listeners = [("tcp", "TCP", 6000), ("udp", "UDP", 6000), ("proxied", "TCP", 6001)];
    let specs = listeners.map(|(name, protocol, port)| json!({"name": name, "protocol": protocol, "port": port}));
    let mut gateway = manifest::gateway_with("main", json!(specs));
    gateway["spec"]["addresses"] = scene
        .addresses
        .iter()
        .map(|address| json!({"value": address}))
        .collect();
    let mut objects = vec![
        manifest::backend("main", &hosts.map(|host| SocketAddr::new(host, 6000))),
        gateway,
        manifest::backend_traffic_policy(
            "proxied",
            "TCPRoute",
            "proxied",
            json!({"forwarding": {"mode": "Proxy"}}),
        ),
    ];
    objects.extend(listeners.map(|(name, protocol, _)| {
        manifest::route_to_backend(&format!("{protocol}Route"), name, "main", name, "main")
    }));
    lab.api(1).apply_together(&objects);
    servers
}

/// Waits for a TCP connection and a UDP flow whose endpoint sees the listener's address, which means NAT.
fn open_forwarded(lab: &Lab, address: IpAddr) -> (Connection, Flow) {
    let (server, client) = (SocketAddr::new(address, 6000), service::client_address(lab, address));
    wait::until(&format!("NAT on {address}"), || {
        let connection = Connection::open(server, client).map_err(|error| error.to_string())?;
        let flow = Flow::open(server, client).map_err(|error| error.to_string())?;
        let peers = [connection.greeting.peer.ip(), flow.greeting.peer.ip()];
        (connection.stream.set_read_timeout(Some(wait::DEADLINE))).expect("it is not zero");
        (peers == [address; 2])
            .then_some((connection, flow))
            .ok_or_else(|| format!("{peers:?}"))
    })
}

#[test]
fn nat_survives_without_a_shared_segment() {
    let flags = "--preferred-nodes box-2 --failback-after 2s";
    let mut scene = Scene::start(&Setup::Plain, &["203.0.113.7", "2001:db8:ff::7"], flags);
    scene.remove_shared_segments();
    let _servers = expose_endpoint(&scene);
    scene.wait_until_routed(&[2]);
    let mut sessions: Vec<_> = scene
        .addresses
        .iter()
        .map(|address| open_forwarded(&scene.lab, *address))
        .collect();
    let mut assert_kept = || {
        for (connection, flow) in &mut sessions {
            connection.assert_echoes(4096);
            flow.assert_kept(64);
        }
    };
    let (_, before) = scene.lab.settled(scene.addresses[0]);
    scene.lab.upgrade(2);
    assert_kept();
    assert_eq!(scene.lab.settled(scene.addresses[0]).1["epoch"], before["epoch"]);

    scene.lab.cut_power(2);
    scene.wait_until_routed(&[1, 3]);
    assert_kept();
    let server = SocketAddr::new(scene.addresses[0], 6001);
    let mut proxied = Connection::open(server, scene.lab.v4(OUTSIDE)).expect("a proxied connection");
    scene.provider.set(&[2], Behaviour::Late);
    scene.lab.power_on(2);
    scene.wait_for_late_request();
    assert_kept();
    proxied.assert_echoes(64);
    scene.provider.set(&[2], Behaviour::Works);
    scene.provider.release();
    scene.wait_until_routed(&[2]);
    assert_kept();
    clients::echo(&mut proxied.stream, 1, 64).expect_err("a second chance needs a shared segment");

    // A node that shuts down serves until the provider has moved the addresses.
    scene.provider.set(&[1, 3], Behaviour::Late);
    scene.lab.signal(2, Signal::TERM);
    scene.wait_for(1, "the new owner's call times out", |status| {
        status["hook"]["state"] == "Failed"
    });
    assert_kept();
    scene.provider.set(&[1, 3], Behaviour::Works);
    scene.provider.release();
    scene.wait_until_routed(&[1, 3]);
    assert_kept();
}
