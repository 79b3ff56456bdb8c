"""Guideway as a peer of the benchmark, configured through its REST API.

  guideway           one node
  guideway-epoll     one node with the epoll driver
  guideway-guarded   one node with an ACL of 100 000 CIDRs and per-client limits
  guideway-unlogged  one node without an access log; all others write one to a file
  guideway-3         three nodes on 127.0.0.1 to 127.0.0.3; a route is live when all three serve it
  guideway-3-node-limits, guideway-3-cluster-limits
                     the same with every connection and rate limit, none of which is reached, in the scope Node or Cluster

GUIDEWAY_BIN names the binary (default: target/release/guideway). The nodes use GUIDEWAY_API_PORT (7443) and the next two ports, in the
benchmark's network namespace.
"""
import functools
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve()
sys.path.insert(0, str(HERE.parents[1]))
import kubeconfig  # noqa: E402
from harness.proxy import Proxy  # noqa: E402

BINARY = Path(os.environ.get("GUIDEWAY_BIN", HERE.parents[2] / "target/release/guideway"))
API_PORT = int(os.environ.get("GUIDEWAY_API_PORT", "7443"))
CHANGE_SETS = "/apis/guideway.dev/v1alpha1/namespaces/default/changesets?fieldManager=bench"
OBJECTS_AT_ONCE = 500
PROTOCOLS = {"tcp": "TCP", "udp": "UDP", "sni": "TLS", "tls": "TLS"}


def split(address):
    host, port = address.rsplit(":", 1)
    return host, int(port)


def backend_and_route(name, mode, backends, gateway, hostname=None):
    """A Backend and the route that leads to it."""
    kind = f"{PROTOCOLS[mode]}Route"
    backend = {"apiVersion": "guideway.dev/v1alpha1", "kind": "Backend", "metadata": {"name": name},
               "spec": {"endpoints": [dict(zip(("ip", "port"), split(b))) for b in backends]}}
    route = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": name},
             "spec": {"parentRefs": [{"name": gateway}],
                      "rules": [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": name}]}]}}
    if hostname:
        route["spec"]["hostnames"] = [hostname]
    return [backend, route]


def guard(gateway, mode):
    """Policies for a Gateway: a list of 100 000 networks, none of a client here, and limits that no client here meets. With
    GUIDEWAY_PROXY_OUT its route begins each connection with a PROXY header too, which the endpoint has to take."""
    denied = [f"{10 + n // 65536}.{n // 256 % 256}.{n % 256}.0/24" for n in range(0, 200_000, 2)]
    spec = {"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": gateway}],
            "authorization": {"defaultAction": "Allow", "rules": [{"action": "Deny", "principal": {"clientCIDRs": denied}}]},
            "connection": {"connectionLimit": {"value": 1_000_000, "perClient": 1_000_000, "perRoute": 1_000_000},
                           "rateLimit": {"listener": {"connections": 1_000_000}, "client": {"connections": 1_000_000}}},
            "udp": {"rateLimit": {"packetsPerSecond": 100_000_000, "bytesPerSecond": 10_000_000_000}, "amplification": {"ratio": 1000}}}
    policies = [{"apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy", "metadata": {"name": gateway}, "spec": spec}]
    if os.environ.get("GUIDEWAY_PROXY_OUT"):
        spec = {"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": f"{PROTOCOLS[mode]}Route", "name": gateway}],
                "proxyProtocol": {"version": "V2"}}
        policies.append({"apiVersion": "guideway.dev/v1alpha1", "kind": "BackendTrafficPolicy", "metadata": {"name": gateway}, "spec": spec})
    return policies


def limits(gateway, mode, scope):
    """Policies with every limit that has a scope, each too high to be reached."""
    most = 1_000_000
    client = {"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": gateway}],
              "connection": {"connectionLimit": {"value": most, "perClient": most, "perRoute": most, "scope": scope},
                             "rateLimit": {"listener": {"connections": most}, "client": {"connections": most}, "scope": scope}}}
    backend = {"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": f"{PROTOCOLS[mode]}Route", "name": gateway}],
               "circuitBreaker": {"perEndpoint": {"maxConnections": most}, "scope": scope}}
    return [{"apiVersion": "guideway.dev/v1alpha1", "kind": kind, "metadata": {"name": gateway}, "spec": spec}
            for kind, spec in (("ClientTrafficPolicy", client), ("BackendTrafficPolicy", backend))]


def health_check(inter_ms, fall, rise):
    """Probes as the benchmark asks for them, and like nginx a node leaves out what has failed one session."""
    return {"active": {"type": "TCP", "interval": f"{inter_ms}ms", "unhealthyThreshold": fall, "healthyThreshold": rise},
            "passive": {"consecutiveLocalOriginFailures": 1}}


def manifests(number, mode, listen, backends, sni=None, everywhere=False, guarded=False, health=None, certificate=None, scope=None):
    """The objects of one listener. It listens `everywhere`: on each node's own address."""
    name = f"route-{number}"
    host, port = split(listen)
    if sni:
        objects = [o for place, (hostname, to) in enumerate(sni.items())
                   for o in backend_and_route(f"{name}-{place}", mode, to, name, hostname)]
    else:
        objects = backend_and_route(name, mode, backends, name, "gwb.test" if certificate else None)
        if health:
            objects[0]["spec"]["healthCheck"] = health_check(**health)
    listener = {"name": "main", "protocol": PROTOCOLS[mode], "port": port}
    if mode == "sni":
        listener["tls"] = {"mode": "Passthrough"}
    if certificate:
        listener["tls"] = {"mode": "Terminate", "certificateRefs": [{"name": name}]}
        chain, begin, key = certificate.partition("-----BEGIN PRIVATE KEY-----")
        objects.append({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": name},
                        "stringData": {"tls.crt": chain, "tls.key": begin + key}})
    gateway = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": name},
               "spec": {"gatewayClassName": "guideway", "listeners": [listener]}}
    if not everywhere:
        gateway["spec"]["addresses"] = [{"type": "IPAddress", "value": host}]
    if guarded:
        objects += guard(name, mode)
    if scope:
        objects += limits(name, mode, scope)
    return [*objects, gateway]


class Api:
    """A connection to the first node of a session, whose data is in the session's folder."""

    kept = {}

    def __init__(self, work):
        self.tls = kubeconfig.context(Path(work) / "data-1" / "admin.kubeconfig")
        self.link = None

    @classmethod
    def of(cls, work):
        """The one of the present session, which stays open."""
        if work not in cls.kept:
            cls.kept = {work: cls(work)}
        return cls.kept[work]

    def send(self, method, path, body=None):
        for last in (False, True):
            if self.link is None:
                self.link = http.client.HTTPSConnection("127.0.0.1", API_PORT, timeout=10, context=self.tls)
            try:
                self.link.request(method, path, None if body is None else json.dumps(body), {"content-type": "application/json"})
                answer = self.link.getresponse()
                return answer.status, json.loads(answer.read())
            except (http.client.HTTPException, OSError):
                self.link = None
                if last:
                    raise

    def apply(self, objects):
        """Creates or changes these objects at one moment."""
        body = {"apiVersion": "guideway.dev/v1alpha1", "kind": "ChangeSet", "metadata": {"name": "bench"}, "spec": {"objects": objects}}
        status, answer = self.send("POST", CHANGE_SETS, body)
        if status >= 300:
            raise RuntimeError(f"{status} {answer}")


def wait(what, test, seconds=60):
    deadline = time.monotonic() + seconds
    while not test():
        if time.monotonic() > deadline:
            raise RuntimeError(f"{what}: not within {seconds} s")
        time.sleep(0.002)


def is_ready(tls, address):
    try:
        urllib.request.urlopen(f"https://{address}:{API_PORT}/readyz", timeout=5, context=tls).close()
        return True
    except OSError:
        return False


def answers(address, port):
    """Whether a byte through the route comes back."""
    try:
        with socket.create_connection((address, port), timeout=1) as link:
            link.sendall(b"x")
            return link.recv(1) != b""
    except OSError:
        return False


def is_bound(address, listen):
    """Whether a UDP socket has this address, with the port of `listen`."""
    local = f"{int.from_bytes(socket.inet_aton(address), sys.byteorder):08X}:{split(listen)[1]:04X}"
    return any(line.split()[1] == local for line in Path("/proc/net/udp").read_text().splitlines())


def command(binary, s, verb, number):
    return f"'{binary}' {verb} --config '{s.work}/node-{number}.toml'"


def apply_file(path, nodes):
    """What the started session runs beside the nodes: waits for them, sends what the file holds, ends."""
    api = Api(Path(path).parent)
    for number in range(1, nodes + 1):
        wait(f"node {number} is ready", lambda number=number: is_ready(api.tls, f"127.0.0.{number}"))
    routes = enumerate(json.loads(Path(path).read_text()))
    objects = [one for number, route in routes for one in manifests(number, **route)]
    for start in range(0, len(objects), OBJECTS_AT_ONCE):
        api.apply(objects[start:start + OBJECTS_AT_ONCE])


class Guideway(Proxy):
    binary = str(BINARY)
    modes = ("tcp", "udp", "sni", "tls")
    can_reload = True
    can_failover = True

    def __init__(self, name, nodes=1, driver="auto", guarded=False, logged=True, scope=None):
        self.name, self.nodes, self.driver, self.guarded, self.logged = name, nodes, driver, guarded, logged
        self.scope = scope

    def config(self, s, number):
        address = f"127.0.0.{number}"
        log = f"{s.work}/access-{number}.log" if self.logged else "off"
        config = [
            f'name = "bench-{number}"',
            f'data_dir = "{s.work}/data-{number}"',
            "[peer]", f'listen = "{address}:{API_PORT + 1}"',
            "[api]", f'listen = "{address}:{API_PORT}"',
            "[metrics]", f'listen = "{address}:{API_PORT + 2}"',
            "[data]", f'address = "{address}"', f"threads = {s.threads}", f'driver = "{self.driver}"',
            'connect_timeout = "3s"', 'idle_timeout = "300s"', *([] if s.redispatch else ["max_tries = 1"]),
            "[access_log]", f'to = "{log}"',
            "[log]", 'level = "warn"',
        ]
        return "\n".join(config) + "\n"

    def files(self, s):
        routes = [{"mode": s.mode, "listen": r.listen, "backends": r.backends, "sni": r.sni, "everywhere": self.nodes > 1,
                   "guarded": self.guarded, "health": s.health, "certificate": s.certificate(), "scope": self.scope}
                  for r in s.routes]
        configs = {f"node-{number}.toml": self.config(s, number) for number in range(1, self.nodes + 1)}
        return {**configs, "routes.json": json.dumps(routes)}

    def argv(self, s):
        if s.mode != "udp":
            return self.founding(s)
        # A UDP peer is not waited for but given 0.8 s, in which a busy machine founds no cluster. So that is done before, and
        # what is started are nodes that have their routes.
        # io_uring closes the sockets of the previous peer some time after its process has ended.
        wait("the port is free", lambda: not any(is_bound(address, s.routes[-1].listen) for address in self.addresses()))
        founded = subprocess.Popen(self.founding(s), stdout=subprocess.DEVNULL, start_new_session=True)
        try:
            wait("the routes are served", lambda: all(is_bound(address, s.routes[-1].listen) for address in self.addresses()))
        finally:
            os.killpg(founded.pid, signal.SIGKILL)
            founded.wait()
        wait("the nodes have ended", lambda: not any(is_bound(address, s.routes[-1].listen) for address in self.addresses()))
        return ["sh", "-c", " & ".join([*(command(self.binary, s, "run", number) for number in range(1, self.nodes + 1)), "wait"])]

    def addresses(self):
        return [f"127.0.0.{number}" for number in range(1, self.nodes + 1)]

    def founding(self, s):
        """The command that makes a cluster, runs it and gives it the routes."""
        node = functools.partial(command, self.binary, s)
        steps = [f"set -e; {node('init', 1)}"]
        if self.nodes > 1:
            # Members join one after the other, each by a token of its own.
            steps.append(f"{node('run', 1)} & token() {{ until {node('invite', 1)} 2>/dev/null | grep -om1 'gwj1_[^ ]*'; do sleep 0.05; done; }}")
            for number in range(2, self.nodes + 1):
                joins = node(f'join --token "$(token)"', number)
                steps.append(f"{joins}; {node('run', number)} &")
        last = "wait" if self.nodes > 1 else f"exec {node('run', 1)}"
        steps.append(f"'{sys.executable}' '{HERE}' '{s.work}/routes.json' {self.nodes} & {last}")
        return ["sh", "-c", "\n".join(steps)]

    def reload(self, s, run):
        number, route = len(s.routes) - 1, s.routes[-1]
        Api.of(s.work).apply(manifests(number, s.mode, route.listen, route.backends, everywhere=self.nodes > 1, guarded=self.guarded,
                                       certificate=s.certificate()))
        port = split(route.listen)[1]
        for node in range(2, self.nodes + 1):
            wait(f"the route on node {node}", lambda node=node: answers(f"127.0.0.{node}", port))

    def add_backend(self, s, run, addr):
        Api.of(s.work).apply(manifests(0, s.mode, s.routes[0].listen, [*s.routes[0].backends, addr], health=s.health)[:1])


if __name__ == "__main__":
    apply_file(sys.argv[1], int(sys.argv[2]))
else:
    PEERS = [Guideway("guideway"), Guideway("guideway-epoll", driver="epoll"), Guideway("guideway-guarded", guarded=True),
             Guideway("guideway-unlogged", logged=False), Guideway("guideway-3", nodes=3),
             Guideway("guideway-3-node-limits", nodes=3, scope="Node"), Guideway("guideway-3-cluster-limits", nodes=3, scope="Cluster")]
