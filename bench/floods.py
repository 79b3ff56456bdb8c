#!/usr/bin/env python3
"""Floods one forwarded listener as fast as a core can, and measures what its clients and peers notice. Needs root.

Prints Markdown. README.md has the method.
"""

import argparse
import json
import os
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import report
from harness.balancers import ENDPOINT, GATEWAY, GUIDEWAY, VIP, Cluster, resource
from harness.flooding import KINDS, SPOOFED
from harness.processes import BUILD, Json, last_json, prepare_child, wait_tcp
from harness.topology import ADDRESS, ECHO_PORT, HOSTS, NODES, SOURCE_PORT, Topology, command, wait

# The host that gets the answers to spoofed sources, and drops them.
SINK = "haproxy"
HARNESS = ["env", f"PYTHONPATH={Path(__file__).resolve().parent}", sys.executable, "-m", "harness.flooding"]
# Traffic to peers counts from this time on, when the flows from before the pressure have expired.
ONSET_S = 5
CLIENT_INTERVAL_S, CLIENT_TIMEOUT_S, OPEN_CONNECTIONS = 0.005, 3, 50
TCPI_TOTAL_RETRANS = struct.Struct("100xI")
SYNPROXY = f"""table ip bench {{
    chain prerouting {{
        type filter hook prerouting priority raw
        tcp dport {ECHO_PORT} tcp flags syn notrack
    }}
    chain input {{
        type filter hook input priority filter
        tcp dport {ECHO_PORT} ct state invalid,untracked synproxy mss 1460 wscale 7 timestamp sack-perm
        ct state invalid drop
    }}
}}
"""


def add_udp_routes(cluster: Cluster) -> None:
    """A UDP listener on the echo port of each mode's address."""
    objects = []
    for mode, address in VIP.items():
        name = f"{mode.lower()}-udp"
        rules = [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": name}]}]
        targets = [{"group": "gateway.networking.k8s.io", "kind": "UDPRoute", "name": name}]
        spec = {"gatewayClassName": "guideway", "addresses": [{"value": address}]}
        listeners = [{"name": name, "protocol": "UDP", "port": ECHO_PORT}]
        objects += [
            resource(GUIDEWAY, "Backend", name, endpoints=[{"ip": ENDPOINT, "port": ECHO_PORT}]),
            resource(GATEWAY, "UDPRoute", name, parentRefs=[{"name": name}], rules=rules),
            resource(GUIDEWAY, "BackendTrafficPolicy", name, targetRefs=targets, forwarding={"mode": mode}),
            resource(GATEWAY, "Gateway", name, listeners=listeners, **spec),
        ]
    change = resource(GUIDEWAY, "ChangeSet", "udp", objects=objects)
    cluster.request(NODES[0], f"/apis/{GUIDEWAY}/namespaces/default/changesets?fieldManager=bench", change)


def link(topology: Topology, host: str) -> Json:
    """A host's interface, with its counters."""
    found: Json = json.loads(topology.run(host, "ip", "-json", "-statistics", "link", "show", "eth0"))[0]
    return found


def owner(topology: Topology, address: str) -> str:
    """The node that has a floating address."""
    return next(node for node in NODES if f" {address}/" in topology.run(node, "ip", "-oneline", "address"))


def node_cpu_s(topology: Topology) -> float:
    """The CPU time of the three node processes."""
    pids = (pid for node in NODES for pid in command("ip", "netns", "pids", topology.namespace(node)).split())
    stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


@contextmanager
def flood(topology: Topology, kind: str, address: str, host: str, seconds: float) -> Iterator[Json]:
    """Floods an address at a host. The result is filled in when the block ends, which waits for the flood."""
    argv = [*HARNESS, "send", kind, address, str(ECHO_PORT), link(topology, host)["address"], str(seconds)]
    result: Json = {}
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, preexec_fn=prepare_child) as sender:
        assert sender.stdout
        if not sender.stdout.readline():
            raise RuntimeError("the flood did not start")
        yield result
        result.update(last_json(sender.stdout.read()))


def connect(address: str, port: int) -> socket.socket:
    """A connection whose greeting has been read."""
    connection = socket.create_connection((address, port), CLIENT_TIMEOUT_S)
    if connection.recv(1) != b"!":
        raise ConnectionError("no greeting")
    return connection


def echoes(connection: socket.socket) -> bool:
    """Whether a connection still works."""
    try:
        connection.sendall(b"?")
        return connection.recv(1) == b"?"
    except OSError:
        return False


def visit(address: str, port: int) -> bool:
    """Whether a new client is served without any retransmission."""
    try:
        with connect(address, port) as connection:
            is_served = echoes(connection)
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCPI_TOTAL_RETRANS.size)
            return is_served and TCPI_TOTAL_RETRANS.unpack(info) == (0,)
    except OSError:
        return False


def wait_for_calm(cluster: Cluster) -> None:
    """Waits until the last flood's pressure has ended."""

    def check() -> None:
        if cluster.metric("guideway_forwarding_flooded_listeners"):
            raise RuntimeError("a listener is under pressure")

    wait("the end of the last flood", check)


def disturbances(cluster: Cluster) -> list[float]:
    """How often addresses have moved, and the sum of the nodes' Raft terms."""
    return [cluster.metric(name) for name in ("guideway_vip_moves_total", "guideway_consensus_term")]


def attack(topology: Topology, cluster: Cluster, mode: str, kind: str, seconds: float) -> str:
    """One flood with real clients beside it, as a table row."""
    wait_for_calm(cluster)
    address, node = VIP[mode], owner(topology, VIP[mode])
    held = [connect(address, ECHO_PORT) for _ in range(OPEN_CONNECTIONS)]
    before = disturbances(cluster)

    def counters() -> tuple[int, int]:
        peers = sum(link(topology, peer)["stats64"]["rx"]["bytes"] for peer in NODES if peer != node)
        return peers, link(topology, "client")["stats64"]["tx"]["packets"]

    def counters_after(delay: float) -> tuple[int, int]:
        time.sleep(delay)
        return counters()

    with ThreadPoolExecutor(256) as threads, flood(topology, kind, address, node, seconds) as result:
        end, visits, onset = time.monotonic() + seconds, [], threads.submit(counters_after, ONSET_S)
        while time.monotonic() < end:
            visits.append([threads.submit(visit, address, port) for port in (SOURCE_PORT, ECHO_PORT)])
            time.sleep(CLIENT_INTERVAL_S)
        peer_bytes, packets = (late - early for late, early in zip(counters(), onset.result(), strict=True))
    served = [f"{sum(one.result() for one in port)} of {len(port)}" for port in zip(*visits, strict=True)]
    lost = sum(not echoes(connection) for connection in held)
    for connection in held:
        connection.close()
    moves, terms = (late - early for late, early in zip(disturbances(cluster), before, strict=True))
    rate = result["packets"] / result["wall_s"]
    cells = [mode, kind, f"{rate:.0f}", *served, f"{lost}, {moves:.0f}, {terms / len(NODES):.0f}"]
    return f"| {' | '.join(cells)} | {peer_bytes / packets:.1f} |"


def cpu_per_syn(topology: Topology, rounds: int) -> Iterator[str]:
    """The CPU that answering a SYN adds to sending one that is dropped. On veth, the sender's core does all of it."""
    targets = {"dropped": (ADDRESS["nftables"], SINK), "synproxy": (ADDRESS["nftables"], "nftables")}
    targets["NAT"] = (VIP["NAT"], owner(topology, VIP["NAT"]))
    with flood(topology, "SYN", *targets["NAT"], ONSET_S):
        pass
    costs: dict[str, list[float]] = {path: [] for path in targets}
    for _ in range(rounds):
        for path, target in targets.items():
            answers = link(topology, SINK)["stats64"]["rx"]["packets"]
            with flood(topology, "SYN", *target, 1) as result:
                nodes = node_cpu_s(topology)
            cpu_s = result["cpu_s"] + node_cpu_s(topology) - nodes
            if link(topology, SINK)["stats64"]["rx"]["packets"] - answers < 0.99 * result["packets"]:
                raise RuntimeError(f"{path} has not answered every SYN")
            costs[path].append(cpu_s * 1e9 / result["packets"])
    yield "\n| path | CPU ns per SYN, median (min..max) |\n|---|---|"
    for path, runs in costs.items():
        yield f"| {path} | {statistics.median(runs):.0f} ({min(runs):.0f}..{max(runs):.0f}) |"
    dropped, synproxy, own = (statistics.median(runs) for runs in costs.values())
    yield f"\nNAT adds {(own - dropped) / (synproxy - dropped):.2f} of what synproxy adds (goal 0.5)."


def benchmark(options: argparse.Namespace, topology: Topology) -> Iterator[str]:
    """Starts the servers and measures."""
    for host in set(HOSTS) - {SINK, "client"}:
        topology.shell(host, f"ip route add {SPOOFED} via {ADDRESS[SINK]}")
    topology.start("endpoint", "endpoint", [*HARNESS, "serve"])
    topology.run("nftables", "nft", "-f", "-", text=SYNPROXY)
    cluster = Cluster(topology, options.binary)
    add_udp_routes(cluster)
    for address in VIP.values():
        wait_tcp(f"{address}:{ECHO_PORT}")
    machine = report.environment()
    yield f"## Floods\n\n{machine['time']}: {machine['cpu']}, {machine['cores']} cores, Linux {machine['kernel']}"
    if options.rounds:
        yield from cpu_per_syn(topology, options.rounds)
    yield (
        "\n| mode | flood | packets a second | other listener's clients served | flooded port's TCP clients served "
        "| connections lost, moves, elections | bytes to peers per packet |\n|---|---|---|---|---|---|---|"
    )
    for kind in options.floods:
        for mode in VIP:
            yield attack(topology, cluster, mode, kind, options.secs)


def main() -> int:
    """Measures and prints. Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, epilog="GUIDEWAY_BIN names the binary to measure.")
    parser.add_argument("--floods", nargs="*", choices=list(KINDS), default=list(KINDS), help="default: all")
    parser.add_argument("--secs", type=float, default=12, help="length of each flood (default: 12)")
    parser.add_argument("--rounds", type=int, default=7, help="rounds of the CPU comparison (default: 7)")
    options = parser.parse_args()
    options.binary = os.path.abspath(os.environ.get("GUIDEWAY_BIN") or BUILD.parent / "release/guideway")
    if not ONSET_S < options.secs <= 60:
        parser.error(f"--secs must be above {ONSET_S} and at most 60")
    if os.geteuid() != 0:
        parser.error("the benchmark needs root, for its network namespaces")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="gwb-") as directory, ExitStack() as stack:
        topology = Topology(stack, Path(directory))
        try:
            for line in benchmark(options, topology):
                print(line, flush=True)
        except (OSError, RuntimeError) as error:
            print(f"{topology.logs()}\nfloods FAILED: {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
