"""Sets up the balancers of the kernel forwarding benchmark. Each serves the endpoint's two ports on its own address."""

import json
import re
import ssl
import time
import urllib.error
import urllib.request

import kubeconfig

from harness.processes import Json
from harness.proxy import Route, Spec, find_peers
from harness.topology import ADDRESS, ECHO_PORT, NODES, SOURCE_PORT, Topology, command, wait

ENDPOINT = ADDRESS["endpoint"]
# By forwarding mode.
VIP = {"NAT": "198.18.0.100", "DirectReturn": "198.18.0.101"}
# Four for each node, so that a long window does not run out of ports.
SOURCES = "198.18.0.110-198.18.0.121"
# HAProxy and the NAT address route this name on this port to the echo server.
SNI_PORT, SERVER_NAME = 9443, "bench.test"
GUIDEWAY, GATEWAY = "guideway.dev/v1alpha1", "gateway.networking.k8s.io/v1"


def start_haproxy(topology: Topology) -> None:
    """The peer `haproxy` on the echo port, and `haproxy-splice` on the bulk port."""
    for peer, port in zip(find_peers(["haproxy", "haproxy-splice"]), (ECHO_PORT, SOURCE_PORT), strict=True):
        route = Route(f"{ADDRESS['haproxy']}:{port}", [f"{ENDPOINT}:{port}"])
        spec = Spec("tcp", [route], topology.directory / peer.name, maxconn=1000)
        spec.work.mkdir()
        peer.write(spec)
        topology.start("haproxy", peer.name, peer.argv(spec))


def start_haproxy_sni(topology: Topology) -> None:
    """The peer `haproxy` with one SNI rule."""
    (peer,) = find_peers(["haproxy"])
    route = Route(f"{ADDRESS['haproxy']}:{SNI_PORT}", [], {SERVER_NAME: [f"{ENDPOINT}:{ECHO_PORT}"]})
    spec = Spec("sni", [route], topology.directory / "haproxy-sni", maxconn=1000)
    spec.work.mkdir()
    peer.write(spec)
    topology.start("haproxy", "haproxy-sni", peer.argv(spec))


def start_nftables(topology: Topology) -> None:
    """DNAT and masquerading, which together do what Guideway's NAT does."""
    rules = f"""table ip bench {{
        chain prerouting {{
            type nat hook prerouting priority dstnat
            ip daddr {ADDRESS["nftables"]} tcp dport {{ {ECHO_PORT}, {SOURCE_PORT} }} dnat to {ENDPOINT}
            ip daddr {ADDRESS["nftables"]} udp dport {ECHO_PORT} dnat to {ENDPOINT}
        }}
        chain postrouting {{
            type nat hook postrouting priority srcnat
            ip daddr {ENDPOINT} masquerade
        }}
    }}
    """
    topology.run("nftables", "nft", "-f", "-", text=rules)
    settings = {f"ipv4/conf/{name}/send_redirects": "0" for name in ("all", "eth0")}
    # As long as Guideway keeps a closed NAT mapping; the default of 120 s would exhaust the ports.
    settings["netfilter/nf_conntrack_tcp_timeout_time_wait"] = "5"
    topology.sysctl("nftables", settings | {"ipv4/ip_forward": "1"})


def resource(version: str, kind: str, name: str, **spec: object) -> Json:
    """An API object."""
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def forwarded_routes(mode: str, address: str) -> list[Json]:
    """A Gateway on an address, with a route to each of the endpoint's ports."""
    gateway, objects, listeners = mode.lower(), [], []
    for protocol, port in (("TCP", ECHO_PORT), ("TCP", SOURCE_PORT), ("UDP", ECHO_PORT)):
        name, kind = f"{gateway}-{protocol.lower()}-{port}", f"{protocol}Route"
        parents = [{"name": gateway, "sectionName": name}]
        rules = [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": name}]}]
        targets = [{"group": "gateway.networking.k8s.io", "kind": kind, "name": name}]
        listeners.append({"name": name, "protocol": protocol, "port": port})
        objects += [
            resource(GUIDEWAY, "Backend", name, endpoints=[{"ip": ENDPOINT, "port": port}]),
            resource(GATEWAY, kind, name, parentRefs=parents, rules=rules),
            resource(GUIDEWAY, "BackendTrafficPolicy", name, targetRefs=targets, forwarding={"mode": mode}),
        ]
    spec = {"gatewayClassName": "guideway", "addresses": [{"value": address}], "listeners": listeners}
    return [*objects, resource(GATEWAY, "Gateway", gateway, **spec)]


def handover_route() -> list[Json]:
    """A TLS passthrough Gateway on the NAT address, with a route to the echo server."""
    name = "handover"
    listener = {"name": name, "protocol": "TLS", "port": SNI_PORT, "tls": {"mode": "Passthrough"}}
    addresses = [{"value": VIP["NAT"]}]
    rules = [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": name}]}]
    targets = [{"group": "gateway.networking.k8s.io", "kind": "TLSRoute", "name": name}]
    return [
        resource(GUIDEWAY, "Backend", name, endpoints=[{"ip": ENDPOINT, "port": ECHO_PORT}]),
        resource(GATEWAY, "TLSRoute", name, parentRefs=[{"name": name}], hostnames=[SERVER_NAME], rules=rules),
        resource(GUIDEWAY, "BackendTrafficPolicy", name, targetRefs=targets, forwarding={"mode": "NAT"}),
        resource(GATEWAY, "Gateway", name, gatewayClassName="guideway", addresses=addresses, listeners=[listener]),
    ]


class Cluster:
    """Three Guideway nodes. A subclass may configure them for something else than forwarding in both modes."""

    def __init__(self, topology: Topology, binary: str) -> None:
        self.topology, self.binary = topology, binary
        self.pids: list[int] = []
        for node in NODES:
            self.start(node)
        admin = topology.directory / NODES[0] / "admin.kubeconfig"
        self.tls: ssl.SSLContext = kubeconfig.context(admin)  # type: ignore[no-untyped-call]
        wait("the nodes", lambda: [self.request(node, "/readyz") for node in NODES])
        self.configure()

    def configure(self) -> None:
        """Creates the pools and routes, and waits until the kernel forwards them."""
        self.topology.shell("endpoint", command(self.binary, "endpoint-config", "--address", VIP["DirectReturn"]))
        for pool in (
            resource(GUIDEWAY, "IPAddressPool", "listeners", addresses=list(VIP.values())),
            resource(GUIDEWAY, "IPAddressPool", "sources", addresses=[SOURCES], purpose="Source"),
        ):
            self.request(NODES[0], f"/apis/{GUIDEWAY}/ipaddresspools", pool)
        objects = [one for mode, address in VIP.items() for one in forwarded_routes(mode, address)] + handover_route()
        change = resource(GUIDEWAY, "ChangeSet", "bench", objects=objects)
        self.request(NODES[0], f"/apis/{GUIDEWAY}/namespaces/default/changesets?fieldManager=bench", change)
        wait("kernel forwarding", self.check_ready)

    def argv(self, node: str, verb: str) -> list[str]:
        """A command line with the node's configuration."""
        return [self.binary, verb, "--config", f"{self.topology.directory / node}.toml"]

    def start(self, node: str) -> None:
        """Creates the cluster or joins it, and starts the node."""
        topology = self.topology
        (topology.directory / f"{node}.toml").write_text(
            f'name = "{node}"\ndata_dir = "{topology.directory / node}"\naccess_log.to = "off"\n'
            f'peer.listen = "{ADDRESS[node]}:7444"\napi.listen = "{ADDRESS[node]}:7443"\n'
        )
        if node == NODES[0]:
            topology.run(node, *self.argv(node, "init"))
        else:
            tokens: list[str] = []
            invite = self.argv(NODES[0], "invite")
            wait("a join token", lambda: tokens.extend(re.findall(r"gwj1_[^\s'\"]+", topology.run(NODES[0], *invite))))
            topology.run(node, *self.argv(node, "join"), "--token", tokens[-1])
        self.pids.append(topology.start(node, node, self.argv(node, "run")).pid)

    def cpu_seconds(self) -> list[float]:
        """The CPU time of each node's process, from its clock in clock_getcpuclockid(3)."""
        return [time.clock_gettime(~pid << 3 | 2) for pid in self.pids]

    def request(self, node: str, path: str, body: Json | None = None) -> str:
        """GET, or POST if there is a body."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{ADDRESS[node]}:7443{path}", data)
        request.add_header("content-type", "application/json")
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )
        try:
            with opener.open(request, timeout=15) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            raise RuntimeError(f"{node} {path}: {error.code} {error.read().decode()}") from error

    def metric(self, name: str, label: str = "") -> float:
        """The sum over all nodes of the samples that have the label."""
        lines = (line for node in NODES for line in self.request(node, "/metrics").splitlines())
        return sum(float(line.split()[-1]) for line in lines if re.match(name + "[ {]", line) and label in line)

    def replicas(self) -> float:
        """How many flows the nodes have received from each other's programs."""
        return self.metric("guideway_forwarding_records_total", 'result="accepted"')

    def handovers(self) -> float:
        """How many connections the proxies have handed over to the kernel."""
        return self.metric("guideway_dataplane_kernel_handovers_total")

    def check_ready(self) -> None:
        """Raises unless every address has an owner, source addresses are at home, and all nodes replicate."""
        for address in json.loads(self.request(NODES[0], f"/apis/{GUIDEWAY}/floatingaddresses"))["items"]:
            status = address.get("status", {})
            if not status.get("owner") or status.get("home") not in (None, status["owner"]):
                raise RuntimeError(f"address {address['metadata']['name']} is not in place: {status}")
        streams, wanted = self.metric("guideway_forwarding_peers_synchronized"), len(NODES) * (len(NODES) - 1)
        if streams != wanted:
            gateways = json.loads(self.request(NODES[0], f"/apis/{GATEWAY}/namespaces/default/gateways"))["items"]
            conditions = [gateway.get("status", {}).get("conditions") for gateway in gateways]
            raise RuntimeError(f"{streams:.0f} of {wanted} replication streams are synchronized: {conditions}")
