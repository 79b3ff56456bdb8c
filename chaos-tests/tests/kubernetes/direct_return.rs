//! With real kube-proxies, pods see their clients, and their connections survive the power cut of a Guideway node.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::kubernetes::{self, Kubernetes, service, words};
use guideway_chaos_tests::lab::{Lab, Layout, NODES, OUTSIDE, Setup, others};
use guideway_chaos_tests::manifest::NAMESPACE;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::clients::{Connection, Flow};
use guideway_chaos_tests::workload::servers::Server;
use serde_json::{Value, json};

use super::wait_reason;

/// The box of each Kubernetes node, the mode of its kube-proxy, and the box of its pod.
const WORKERS: [(u8, &str, u8); 2] = [(5, "iptables", 7), (6, "nftables", 8)];
const PRESERVED: &str = "guideway.dev/ClientAddressPreserved";

struct Site {
    _proxies: Vec<Process>,
    _servers: Vec<Server>,
    kubernetes: Kubernetes,
    lab: Lab,
}

/// An address in the pod network of a node, in both families.
fn in_pod_network(node: u8, last: u8) -> [IpAddr; 2] {
    [format!("10.244.{node}.{last}"), format!("fd00:244:{node}::{last}")].map(|text| text.parse().expect("an address"))
}

/// Leaves the pod's box only a link to its node, which routes.
fn connect_pod(lab: &Lab, node: u8, pod: u8) {
    let bridge = format!("pods{node}");
    lab.boxes().on_switch(&format!("ip link add {bridge} up type bridge"));
    for (number, last) in [(node, 1), (pod, 2)] {
        let [v4, v6] = in_pod_network(node, last);
        lab.boxes().connect(number, "pods", (&bridge, &format!("pod{number}")));
        lab.must(
            number,
            &format!("ip address add {v4}/24 dev pods; ip address add {v6}/64 dev pods nodad"),
        );
    }
    let [v4, v6] = in_pod_network(node, 1);
    lab.must(
        pod,
        &format!("ip link del eth0; ip link del eth1; ip route add default via {v4}; ip route add default via {v6}"),
    );
    lab.must(
        node,
        "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding",
    );
    for (other, ..) in WORKERS.into_iter().filter(|(other, ..)| *other != node) {
        lab.must(node, &format!("ip route add 10.244.{other}.0/24 via {}", lab.v4(other)));
    }
}

impl Site {
    fn start() -> Site {
        let lab = Lab::start_with(
            &Setup::Plain,
            &Layout {
                boxes: 8,
                ..Layout::default()
            }
            .keeping_flows()
            .patient(),
        );
        lab.add_pool();
        let kubernetes = Kubernetes::start_on(lab.boxes().second_host(OUTSIDE));
        let kubeconfig = kubernetes.kubeconfig("kube-proxy", None, "admin");
        let (mut proxies, mut servers) = (Vec::new(), Vec::new());
        for (node, mode, pod) in WORKERS {
            connect_pod(&lab, node, pod);
            let addresses = [lab.v4(node), lab.v6(node.into())].map(|ip| json!({"type": "InternalIP", "address": ip}));
            let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": mode}});
            kubernetes.api.apply(&object);
            kubernetes.patch_status(&object, &json!({"addresses": addresses}));
            let flags = format!(
                "--kubeconfig={} --hostname-override={mode} --proxy-mode={mode} --cluster-cidr=10.244.0.0/16,fd00:244::/32 \
                 --conntrack-max-per-core=0 --oom-score-adj=0",
                kubeconfig.display()
            );
            proxies.push(lab.inside(node, || kubernetes::start("kube-proxy", &words(&flags))));
            servers.extend(lab.inside(pod, || {
                [Server::tcp(pod, 8080), Server::udp(pod, 8080, &in_pod_network(node, 2))]
            }));
        }
        Site {
            _proxies: proxies,
            _servers: servers,
            kubernetes,
            lab,
        }
    }

    fn connect(&self, endpoints: &str) {
        (self
            .kubernetes
            .apply_manifest(&["--no-gateway-api", "--endpoints", endpoints]))
        .expect("a valid manifest");
        let flags = format!(
            "--kubeconfig {} --endpoints {endpoints}",
            self.kubernetes.service_account().display()
        );
        self.lab.must(
            1,
            &format!("guideway kubernetes connect --config /etc/guideway/guideway.toml {flags}"),
        );
    }

    fn add_pod(&self, (node, mode, _): (u8, &str, u8)) -> Value {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": mode, "namespace": NAMESPACE, "labels": {"app": "app"}},
            "spec": {"nodeName": mode, "terminationGracePeriodSeconds": 3600, "containers": [{"name": "main", "image": "none"}]},
        });
        self.kubernetes.api.apply(&pod);
        let addresses = in_pod_network(node, 2);
        let ready = [json!({"type": "Ready", "status": "True"})];
        let status = json!({"phase": "Running", "podIP": addresses[0], "podIPs": addresses.map(|ip| json!({"ip": ip})), "conditions": ready});
        self.kubernetes.patch_status(&pod, &status);
        pod
    }

    /// The Service's sockets in both families, once Kubernetes has them with this `ipMode`.
    fn sockets(&self, service: &Value, mode: &str) -> [SocketAddr; 2] {
        wait::until(&format!("two addresses with ipMode {mode}"), || {
            let status = self.kubernetes.api.read(service)["status"].take();
            let socket = |index: usize| {
                let ingress =
                    Some(&status["loadBalancer"]["ingress"][index]).filter(|ingress| ingress["ipMode"] == mode)?;
                Some(SocketAddr::new(ingress["ip"].as_str()?.parse().ok()?, 80))
            };
            socket(0)
                .zip(socket(1))
                .map(<[SocketAddr; 2]>::from)
                .ok_or_else(|| status.to_string())
        })
    }

    fn client(&self, server: SocketAddr) -> IpAddr {
        if server.is_ipv4() {
            self.lab.v4(OUTSIDE)
        } else {
            self.lab.v6(OUTSIDE.into())
        }
    }

    fn open(&self, server: SocketAddr) -> Result<Connection, String> {
        Connection::open_within(server, self.client(server), Duration::from_secs(3))
            .map_err(|error| format!("{server}: {error}"))
    }

    /// Waits until 20 connections and flows in a row reach one pod, which sees their clients.
    fn wait_only(&self, sockets: [SocketAddr; 2], pod: u8) {
        wait::until(&format!("only the pod in box {pod} gets sessions"), || {
            sockets.into_iter().cycle().take(40).try_for_each(|server| {
                let connection = self.open(server)?;
                let flow =
                    Flow::open(server, self.client(server)).map_err(|error| format!("UDP to {server}: {error}"))?;
                let seen = [connection.greeting, flow.greeting]
                    .map(|greeting| (greeting.endpoint, greeting.peer.ip().to_canonical()));
                (seen == [(pod, self.client(server)); 2])
                    .then_some(())
                    .ok_or_else(|| format!("{server}: {seen:?}"))
            })
        });
    }

    /// The pods that 30 connections reach.
    fn reached(&self, server: SocketAddr) -> Result<Vec<u8>, String> {
        let mut pods = (0..30)
            .map(|_| Ok(self.open(server)?.greeting.endpoint))
            .collect::<Result<Vec<u8>, String>>()?;
        pods.sort_unstable();
        pods.dedup();
        Ok(pods)
    }
}

fn balancer(name: &str, policy: &str) -> Value {
    let mut service = service(name, "TCP");
    let ports = ["TCP", "UDP"]
        .map(|protocol| json!({"name": protocol.to_lowercase(), "port": 80, "targetPort": 8080, "protocol": protocol}));
    service["spec"] = json!({
        "type": "LoadBalancer", "loadBalancerClass": "guideway.dev/load-balancer", "externalTrafficPolicy": policy,
        "ipFamilyPolicy": "RequireDualStack", "selector": {"app": "app"}, "ports": ports,
    });
    service
}

/// The watches' connections fall silent, as when the API server's address fails over, and new ones work.
fn assert_watches_notice_a_lost_server(site: &Site) {
    let leader = site.lab.leader();
    let list =
        "ss -Htno state established '( ( dport < :7443 or dport > :7446 ) and ( sport < :7443 or sport > :7446 ) )'";
    let sockets = site.lab.must(leader, list);
    assert!(sockets.contains("keepalive"), "{sockets}");
    let own_ports = |sockets: &str| {
        let ends = sockets
            .lines()
            .filter(|line| line.contains("keepalive"))
            .filter_map(|line| line.split_whitespace().nth(2)?.rsplit(':').next());
        Vec::from_iter(ends.map(str::to_owned))
    };
    let silenced = own_ports(&sockets);
    site.lab.must(
        leader,
        &format!(
            "nft 'add table inet silent; add chain inet silent input {{ type filter hook input priority 0; }}; \
             add rule inet silent input tcp dport {{ {} }} drop'",
            silenced.join(", ")
        ),
    );
    let began = std::time::Instant::now();
    wait::until("the mirror has given those connections up", || {
        let open = own_ports(&site.lab.must(leader, list));
        (!open.iter().any(|own| silenced.contains(own)))
            .then_some(())
            .ok_or(format!("{open:?}"))
    });
    writeln!(std::io::stderr(), "the mirror noticed after {:.1?}", began.elapsed()).ok();
    site.lab.must(leader, "nft delete table inet silent");
}

#[test]
fn pods_see_their_clients_through_a_rollout_and_a_power_cut() {
    let mut site = Site::start();
    let (app, first) = (balancer("app", "Local"), site.add_pod(WORKERS[0]));
    site.kubernetes.api.apply(&app);
    site.connect("node-port");
    site.sockets(&app, "Proxy");
    let message = wait_reason(&site.kubernetes.api, &app, PRESERVED, "SourceTranslated");
    assert!(message.contains("--endpoints direct-return"), "{message}");
    wait::until("an Event", || {
        let described = site
            .kubernetes
            .kubectl
            .run(&["describe", "service", "app", "-n", NAMESPACE])?;
        described.contains("ClientAddressLost").then_some(()).ok_or(described)
    });

    let mut sticky = balancer("sticky", "Cluster");
    sticky["spec"]["sessionAffinity"] = json!("ClientIP");
    site.kubernetes.api.apply(&sticky);
    let message = wait_reason(&site.kubernetes.api, &sticky, PRESERVED, "SourceTranslated");
    assert!(message.contains("sends all clients to one pod"), "{message}");
    site.kubernetes.api.delete(&sticky);
    assert_watches_notice_a_lost_server(&site);

    site.connect("direct-return");
    let sockets = site.sockets(&app, "VIP");
    site.kubernetes.api.wait_condition(&app, PRESERVED, "True");
    site.wait_only(sockets, WORKERS[0].2);
    let mut connections = Vec::from(sockets.map(|server| site.open(server).expect("a connection")));
    site.add_pod(WORKERS[1]);
    affinity_and_drains_apply(&site, &app, sockets[0]);
    roll_out(&site, sockets, &first);

    let [own, _] = in_pod_network(WORKERS[0].0, 2);
    // Until kube-proxy has removed the terminating pod, it may connect that pod to itself, and it masquerades such a connection.
    let inner = wait::until("a pod reaches the other pod", || {
        let connection = site.lab.inside(WORKERS[0].2, || Connection::open(sockets[0], own));
        let greeting = connection.expect("a pod reaches the Service").greeting;
        (greeting.endpoint == WORKERS[1].2)
            .then_some(greeting)
            .ok_or_else(|| format!("{greeting:?}"))
    });
    assert_eq!(inner.peer.ip().to_canonical(), own);

    connections.extend(sockets.map(|server| site.open(server).expect("a connection")));
    let mut flows = sockets.map(|server| Flow::open(server, site.client(server)).expect("a flow"));
    for server in sockets {
        let owner = site.lab.settled(server.ip()).0;
        site.lab.cut_power_unchecked(owner);
        site.lab.sole_owner(server.ip(), &others(owner));
        for connection in &mut connections {
            connection
                .stream
                .set_read_timeout(Some(wait::DEADLINE))
                .expect("a timeout");
            connection.assert_echoes(10_000);
        }
        flows.iter_mut().for_each(|flow| flow.assert_kept(100));
        site.lab.power_on(owner);
        site.lab.wait_for_voters();
    }
    strict_arp_is_advised_and_helps(&mut site, &app, sockets);
    source_ranges_apply(&site, &app, sockets[0]);
    unreachable_nodes_are_named(&site);
}

fn affinity_and_drains_apply(site: &Site, app: &Value, server: SocketAddr) {
    let both = Ok(WORKERS.map(|(.., pod)| pod).to_vec());
    wait::until_equal("both pods", &both, || site.reached(server));
    let mut sticky = app.clone();
    sticky["spec"]["sessionAffinity"] = json!("ClientIP");
    site.kubernetes.api.apply(&sticky);
    wait::until_equal("the pods of one client", &Ok(1), || {
        site.reached(server).map(|pods| pods.len())
    });
    site.kubernetes.api.apply(app);
    wait::until_equal("both pods", &both, || site.reached(server));
    let node = site.lab.v4(WORKERS[1].0);
    site.lab
        .guideway(1, &format!("drain {node} --no-wait"))
        .expect("a drain");
    wait::until_equal("the other pod", &Ok(vec![WORKERS[0].2]), || site.reached(server));
    site.lab.guideway(1, &format!("undrain {node}")).expect("its end");
    wait::until_equal("both pods", &both, || site.reached(server));
}

/// No request fails while the first pod terminates.
fn roll_out(site: &Site, sockets: [SocketAddr; 2], first: &Value) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for server in sockets {
            let (stop, client) = (&stop, site.client(server));
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    Connection::open(server, client)
                        .expect("a connection")
                        .assert_echoes(100);
                    wait::pause();
                }
            });
        }
        site.kubernetes.api.delete(first);
        site.wait_only(sockets, WORKERS[1].2);
    });
}

/// In mode IPVS, kube-proxy puts the Service's address on an interface of its node, and `strictARP` sets two sysctls. The lab's kernel
/// may lack IPVS, so the test does both.
fn strict_arp_is_advised_and_helps(site: &mut Site, app: &Value, sockets: [SocketAddr; 2]) {
    let (node, address) = (WORKERS[0].0, sockets[0].ip());
    let owner = site.lab.settled(address).0;
    let add = format!("ip link add kube-ipvs0 type bridge; ip address add {address}/32 dev kube-ipvs0");
    site.lab.must(node, &add);
    site.lab.cut_power_unchecked(owner);
    let is_advised = |site: &Site| {
        site.kubernetes.api.read(app)["status"]
            .to_string()
            .contains("strictARP")
    };
    wait::until_equal("the Service names the setting", &true, || is_advised(site));
    site.lab.must(
        node,
        "echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce",
    );
    wait::until_equal("the Service names the setting", &false, || is_advised(site));
    site.wait_only(sockets, WORKERS[1].2);
    site.lab.must(node, "ip link del kube-ipvs0");
    site.lab.power_on(owner);
    site.lab.wait_for_voters();
}

fn source_ranges_apply(site: &Site, app: &Value, server: SocketAddr) {
    let (mut restricted, allowed) = (app.clone(), site.lab.v4(50));
    site.lab.must(OUTSIDE, &format!("ip address add {allowed}/32 dev eth0"));
    restricted["spec"]["loadBalancerSourceRanges"] = json!([format!("{allowed}/32")]);
    site.kubernetes.api.apply(&restricted);
    wait::until_equal("another client is admitted", &false, || site.open(server).is_ok());
    assert_eq!(
        Connection::open(server, allowed)
            .expect("a connection")
            .greeting
            .endpoint,
        WORKERS[1].2
    );
    let routes = site
        .lab
        .guideway(1, "get tcproutes,udproutes -A -o yaml")
        .expect("the routes");
    assert!(!routes.contains("DirectReturnNotConfigured"), "{routes}");
}

fn unreachable_nodes_are_named(site: &Site) {
    let (spread, kubernetes) = (balancer("spread", "Cluster"), &site.kubernetes);
    kubernetes.api.apply(&spread);
    let [server, _] = site.sockets(&spread, "VIP");
    for node in NODES {
        site.lab.must(
            node,
            &format!("ip route replace 203.0.113.0/24 via {}", site.lab.v4(OUTSIDE)),
        );
    }
    for (address, cause) in [
        ("203.0.113.9".to_owned(), "behind a router"),
        (site.lab.v4(2).to_string(), "on a node itself"),
    ] {
        kubernetes.node("odd", &address);
        wait::until(cause, || {
            let message = wait_reason(
                &kubernetes.api,
                &spread,
                "guideway.dev/Healthy",
                "EndpointNotForwardable",
            );
            (message.contains(cause) && message.contains(&address))
                .then_some(())
                .ok_or(message)
        });
        wait::until_equal("the other nodes serve", &Ok(vec![WORKERS[1].2]), || {
            site.reached(server)
        });
        kubernetes.kubectl.must(&["delete", "node", "odd"]);
    }
}
