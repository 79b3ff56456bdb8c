#!/usr/bin/env python3
"""Measures what `scope: Cluster` adds to the CPU of a NAT connection, against the same limits per node. Needs root.

One cluster is loaded in many short turns, in random order, and its policy changes between them. A turn's cost is the
whole machine's CPU per connection, less that of a direct connection in the same round.
"""

import argparse
import os
import random
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from forwarding import ProcessClock
from harness.balancers import GUIDEWAY, VIP, Cluster, resource
from harness.processes import BUILD, load, load_argv, wait_tcp
from harness.topology import ADDRESS, ECHO_PORT, NODES, Topology
from turns import with_confidence

SCOPES = ("Node", "Cluster")
# Never reached, so that every connection is counted and admitted.
LIMIT = 1_000_000
# For a new plan to reach every node, and for the peers to learn of a close. The deletion of a flow, 5 s later, falls
# into turns of either scope.
SETTLE_S = 0.6


def set_scope(cluster: Cluster, scope: str) -> None:
    """Limits the connections and the rate of the NAT listeners, in total and per client."""
    rate = {"connections": LIMIT}
    connection = {
        "connectionLimit": {"value": LIMIT, "perClient": LIMIT, "scope": scope},
        "rateLimit": {"listener": rate, "client": rate, "scope": scope},
    }
    targets = [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "nat"}]
    policy = resource(GUIDEWAY, "ClientTrafficPolicy", "limits", targetRefs=targets, connection=connection)
    change = resource(GUIDEWAY, "ChangeSet", "limits", objects=[policy])
    cluster.request(NODES[0], f"/apis/{GUIDEWAY}/namespaces/default/changesets?fieldManager=bench", change)
    time.sleep(SETTLE_S / 2)


def turn(topology: Topology, address: str, seconds: float) -> tuple[float, int]:
    """The µs of CPU per connection, and the number of connections."""
    clock = ProcessClock(topology)
    result = load("crr", dst=f"{address}:{ECHO_PORT}", secs=seconds, warm=0, src_ips=0, conc=32)
    if result.get("failed") or not result["ok"]:
        raise RuntimeError(f"connections to {address} failed: {result}")
    time.sleep(SETTLE_S)
    return clock.elapsed()[1] * 1e6 / result["ok"], result["ok"]


def measure(topology: Topology, binary: str, rounds: int, seconds: float) -> dict[str, list[float]]:
    """The µs that NAT adds to a connection with each scope, round by round."""
    topology.start("endpoint", "endpoint", load_argv("backend", echo=f"0.0.0.0:{ECHO_PORT}"))
    cluster = Cluster(topology, binary)
    wait_tcp(f"{VIP['NAT']}:{ECHO_PORT}")
    added: dict[str, list[float]] = {scope: [] for scope in SCOPES}
    connections = 0
    for number in range(rounds):
        topology.renumber(number + 1)
        direct, _ = turn(topology, ADDRESS["endpoint"], seconds)
        for scope in random.sample(SCOPES, len(SCOPES)):
            set_scope(cluster, scope)
            cost, count = turn(topology, VIP["NAT"], seconds)
            added[scope].append(cost - direct)
            connections += count
    if (records := cluster.replicas()) < 0.99 * 2 * connections:
        raise RuntimeError(f"{connections} connections, but the other two nodes accepted {records:.0f} records")
    return added


def main() -> int:
    """Prints a row for each scope: the median, and its ratio to scope Node with a 95 % confidence interval."""
    parser = argparse.ArgumentParser(description=__doc__, epilog="GUIDEWAY_BIN names the binary to measure.")
    parser.add_argument("--rounds", type=int, default=60, help="from 1 to 250 (default: 60)")
    parser.add_argument("--seconds", type=float, default=0.5, help="of load in a turn (default: 0.5)")
    options = parser.parse_args()
    if not 1 <= options.rounds <= 250 or not 0 < options.seconds <= 60:
        parser.error("--rounds must be from 1 to 250, and --seconds above 0 and at most 60")
    binary = os.path.abspath(os.environ.get("GUIDEWAY_BIN") or BUILD.parent / "release/guideway")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="gwb-") as directory, ExitStack() as stack:
        topology = Topology(stack, Path(directory))
        try:
            added = measure(topology, binary, options.rounds, options.seconds)
        except (OSError, RuntimeError) as error:
            print(f"{topology.logs()}\nFAILED: {error}", file=sys.stderr)
            return 1
    for scope, costs in added.items():
        ratios = [cost / base for cost, base in zip(costs, added["Node"], strict=True)]
        print(f"| {scope} | {median(costs):.1f} µs | {with_confidence(ratios)} |")  # type: ignore[no-untyped-call]
    return 0


if __name__ == "__main__":
    sys.exit(main())
