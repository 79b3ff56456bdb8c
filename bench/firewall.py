#!/usr/bin/env python3
"""Measures the CPU that a short connection pays for passing the node's firewall in mode Auto. Needs root.

Short turns alternate between a route in mode NAT, which bypasses the firewall, and one in mode Auto. Only the CPU time
of the client and the endpoint counts, which on veth includes the kernel's work on their packets in the nodes.
Prints Markdown on stdout and progress on stderr.
"""

import argparse
import json
import os
import resource
import signal
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from forwarding import pin
from harness.balancers import GATEWAY, GUIDEWAY, SOURCES, Cluster, forwarded_routes
from harness.balancers import resource as api_object
from harness.processes import BUILD, load, load_argv, wait_tcp
from harness.topology import ECHO_PORT, NODES, SOURCE_PORT, Topology, wait

ADDRESSES = {"NAT": "198.18.0.100", "Auto": "198.18.0.102"}
# A usual stateful firewall, with a set of blocked clients as fail2ban keeps it.
RULES = f"""table inet filter {{
    set blocked {{ type ipv4_addr; elements = {{ {", ".join(f"192.0.2.{host}" for host in range(1, 201))} }} }}
    chain input {{
        type filter hook input priority 0; policy drop
        ct state established,related accept
        ct state invalid drop
        iif lo accept
        meta l4proto {{ icmp, icmpv6 }} accept
        ip saddr @blocked drop
        udp dport 7446 accept
        tcp dport {{ 22, 7443, 7444, {ECHO_PORT} }} accept
    }}
}}
"""


class TwoModes(Cluster):
    """The same routes in mode NAT and in mode Auto."""

    def configure(self) -> None:
        for pool in (
            api_object(GUIDEWAY, "IPAddressPool", "listeners", addresses=list(ADDRESSES.values())),
            api_object(GUIDEWAY, "IPAddressPool", "sources", addresses=[SOURCES], purpose="Source"),
        ):
            self.request(NODES[0], f"/apis/{GUIDEWAY}/ipaddresspools", pool)
        objects = [one for mode, address in ADDRESSES.items() for one in forwarded_routes(mode, address)]
        change = api_object(GUIDEWAY, "ChangeSet", "bench", objects=objects)
        self.request(NODES[0], f"/apis/{GUIDEWAY}/namespaces/default/changesets?fieldManager=bench", change)
        wait("kernel forwarding", self.check_ready)
        wait("NAT in mode Auto", self.check_auto)

    def check_auto(self) -> None:
        """Raises unless the route in mode Auto is forwarded."""
        path = f"/apis/{GATEWAY}/namespaces/default/tcproutes/auto-tcp-{ECHO_PORT}"
        conditions = json.loads(self.request(NODES[0], path))["status"]["parents"][0]["conditions"]
        if not any(condition["reason"] == "NAT" for condition in conditions):
            raise RuntimeError(str(conditions))


def cpu_seconds(endpoint: int) -> float:
    """The CPU time of the endpoint and of the clients that have ended."""
    clients = resource.getrusage(resource.RUSAGE_CHILDREN)
    return clients.ru_utime + clients.ru_stime + time.clock_gettime(~endpoint << 3 | 2)


def microseconds(mode: str, endpoint: int, seconds: float) -> float:
    """The CPU time of a connection in one turn."""
    before = cpu_seconds(endpoint)
    result = load("crr", dst=f"{ADDRESSES[mode]}:{ECHO_PORT}", secs=seconds, warm=0, src_ips=0, conc=32)
    if result.get("failed") or not result["ok"]:
        raise RuntimeError(f"connections in mode {mode} failed: {result}")
    return float((cpu_seconds(endpoint) - before) * 1e6 / result["ok"])


def row(title: str, topology: Topology, endpoint: int, options: argparse.Namespace, first_round: int) -> str:
    """The median of each mode, and the quartiles of the differences between neighbouring turns."""
    costs: dict[str, list[float]] = {mode: [] for mode in ADDRESSES}
    for number in range(options.runs):
        topology.renumber(first_round + number)
        for mode in sorted(ADDRESSES, reverse=number % 2 == 1):
            costs[mode].append(microseconds(mode, endpoint, options.secs))
        print(f"{title}, round {number + 1}: {costs['NAT'][-1]:.1f} and {costs['Auto'][-1]:.1f}", file=sys.stderr)
    low, middle, high = statistics.quantiles(auto - nat for nat, auto in zip(costs["NAT"], costs["Auto"], strict=True))
    medians = " | ".join(f"{statistics.median(values):.1f}" for values in costs.values())
    return f"| {title} | {medians} | {middle:.1f} ({low:.1f} to {high:.1f}) |"


def main() -> None:
    """Measures without a firewall, and then with one."""
    parser = argparse.ArgumentParser(description=__doc__, epilog="GUIDEWAY_BIN names the binary to measure.")
    parser.add_argument("--runs", type=int, default=60, help="turns of each mode, from 2 to 120 (default: 60)")
    parser.add_argument("--secs", type=float, default=0.2, help="length of a turn (default: 0.2)")
    options = parser.parse_args()
    if not 2 <= options.runs <= 120 or not 0 < options.secs <= 10:
        parser.error("--runs must be from 2 to 120, and --secs above 0 and at most 10")
    binary = os.path.abspath(os.environ.get("GUIDEWAY_BIN") or BUILD.parent / "release/guideway")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="gwb-") as directory, ExitStack() as stack:
        topology = Topology(stack, Path(directory))
        echo = f"0.0.0.0:{ECHO_PORT}"
        backend = load_argv("backend", echo=echo, udp=echo, source=f"0.0.0.0:{SOURCE_PORT}")
        endpoint = topology.start("endpoint", "endpoint", backend).pid
        TwoModes(topology, binary)
        for address in ADDRESSES.values():
            wait_tcp(f"{address}:{ECHO_PORT}")
        pin(endpoint)
        pin(os.getpid())
        rows = [row("no firewall", topology, endpoint, options, 1)]
        for node in NODES:
            topology.run(node, "nft", "-f", "-", text=RULES)
        rows.append(row("a stateful firewall", topology, endpoint, options, 1 + options.runs))
    print("| µs per connection | NAT | Auto | difference, with quartiles |", "|---|---|---|---|", *rows, sep="\n")


if __name__ == "__main__":
    main()
