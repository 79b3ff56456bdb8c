#!/usr/bin/env python3
"""The CPU cost of QUIC routing and of replicating proxied UDP flows. Needs root, for a network namespace.

Two clusters of three nodes run at once: one of BINARY, and one of BASELINE, a build that does not replicate proxied
flows. They are loaded through their first node, in short turns in random order. CPU is that of all three nodes. Prints
each ratio with a 95 % confidence interval.
"""

import argparse
import json
import math
import random
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness import processes, testbed
from harness.processes import ROOT, Json

INITIAL = ROOT / "chaos-tests/fuzz/corpus/quic_initial/ngtcp2-v1"
SERVER_NAME = "localhost"
# By listener: port, protocol, and the `udp` settings of its route. Short timeouts keep flows from piling up.
LISTENERS: dict[str, tuple[int, str, Json]] = {
    "udp": (8001, "UDP", {"idleTimeout": "1s"}),
    "quic": (8002, "guideway.dev/QUIC", {"idleTimeout": "1s"}),
    "dns": (8003, "UDP", {"expectedReplies": 1}),
}
# The figure, its load, the (cluster, listener) that is measured, the one that it is compared with, and the goal.
COMPARISONS = [
    ("QUIC / UDP, per datagram", "udp-rr", ("new", "quic"), ("new", "udp"), 1.1),
    ("replicated / baseline, per datagram", "udp-rr", ("new", "udp"), ("old", "udp"), 1.05),
    ("replicated / baseline, per flow", "udp-crr", ("new", "udp"), ("old", "udp"), 1.15),
    ("the same with expectedReplies", "udp-crr", ("new", "dns"), ("old", "dns"), 1.15),
]


@dataclass
class Cluster:
    """The first node's address, and the processes of all nodes."""

    address: str
    pids: str


def objects(name: str) -> list[Json]:
    """A listener with a route to the echo backend."""
    port, protocol, udp = LISTENERS[name]
    host, _, echo_port = testbed.ECHO.partition(":")
    kind, group = "UDPRoute" if protocol == "UDP" else "TLSRoute", "gateway.networking.k8s.io"
    backend = {"group": "guideway.dev", "kind": "Backend", "name": name}
    route: Json = {"parentRefs": [{"name": name}], "rules": [{"backendRefs": [backend]}]}
    if kind == "TLSRoute":
        route["hostnames"] = [SERVER_NAME]
    listener = {"name": name, "protocol": protocol, "port": port}
    target = {"group": group, "name": name}
    limits = {"maxFlows": 1_000_000, "maxFlowsPerClient": 1_000_000}
    own = "guideway.dev/v1alpha1"
    specs: list[tuple[str, str, Json]] = [
        (f"{group}/v1", "Gateway", {"gatewayClassName": "guideway", "listeners": [listener]}),
        (own, "Backend", {"endpoints": [{"ip": host, "port": int(echo_port)}]}),
        (f"{group}/v1", kind, route),
        (own, "BackendTrafficPolicy", {"targetRefs": [{**target, "kind": kind}], "udp": udp}),
        (own, "ClientTrafficPolicy", {"targetRefs": [{**target, "kind": "Gateway"}], "udp": limits}),
    ]
    return [{"apiVersion": api, "kind": kind, "metadata": {"name": name}, "spec": spec} for api, kind, spec in specs]


@contextmanager
def start_cluster(directory: Path, binary: str, address: str, listeners: list[str]) -> Iterator[Cluster]:
    """Three nodes from `address` on, which serve these listeners."""
    ready, manifest = directory / f"{address}.ready", directory / f"{address}.yaml"
    argv = [binary, "demo", "--no-endpoints", "--base-address", address, "--ready-file", str(ready)]
    with processes.Run(argv, directory / f"{address}.log"):
        deadline = time.monotonic() + 60
        while not ready.exists():
            if time.monotonic() > deadline:
                sys.exit(f"{binary} demo did not start:\n{(directory / f'{address}.log').read_text()}")
            time.sleep(0.1)
        demo = json.loads(ready.read_text())
        manifest.write_text("\n---\n".join(json.dumps(one) for name in listeners for one in objects(name)))
        cli = [binary, "apply", "--kubeconfig", demo["kubeconfig"], "-f", str(manifest)]
        subprocess.run(cli, check=True, stdout=subprocess.DEVNULL)
        # The listeners bind, and replication starts.
        time.sleep(3)
        yield Cluster(demo["nodes"][0]["address"], ",".join(str(node["pid"]) for node in demo["nodes"]))


def cost_us(cluster: Cluster, listener: str, client: str, seconds: float) -> float:
    """CPU per datagram or per flow in one turn. Flows are measured once the turn's first ones time out."""
    options: Json = {"dst": f"{cluster.address}:{LISTENERS[listener][0]}", "pid_proxy": cluster.pids, "secs": seconds}
    if listener == "quic":
        options["initial"] = INITIAL
    result = processes.load(client, warm=1.2 if client == "udp-crr" else 0.1, **options)
    count = result["flows"] if client == "udp-crr" else 2 * result["replies"]
    return float(result["cpu_proxy_s"] * 1e6 / count)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("baseline")
    parser.add_argument("--turns", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=0.5, help="of a turn")
    options = parser.parse_args()
    with testbed.isolated() as directory, ExitStack() as stack:
        stack.enter_context(testbed.start_backend(directory))
        clusters = {
            "new": stack.enter_context(start_cluster(directory, options.binary, "127.0.10.1", list(LISTENERS))),
            "old": stack.enter_context(start_cluster(directory, options.baseline, "127.0.20.1", ["udp", "dns"])),
        }
        print("| figure | µs | compared with | ratio | goal |\n|---|---|---|---|---|")
        for figure, client, measured, base, goal in COMPARISONS:
            costs: dict[tuple[str, str], list[float]] = {measured: [], base: []}
            for _ in range(options.turns):
                for cluster, listener in random.sample([measured, base], 2):
                    costs[cluster, listener].append(cost_us(clusters[cluster], listener, client, options.seconds))
            ratios = sorted(one / other for one, other in zip(costs[measured], costs[base], strict=True))
            outside = max(0, math.floor(len(ratios) / 2 - 0.98 * math.sqrt(len(ratios))) - 1)
            ratio = f"{median(ratios):.2f} ({ratios[outside]:.2f} to {ratios[-1 - outside]:.2f})"
            cells = [figure, f"{median(costs[measured]):.2f}", f"{median(costs[base]):.2f}", ratio, str(goal)]
            print("|", " | ".join(cells), "|", flush=True)


if __name__ == "__main__":
    main()
