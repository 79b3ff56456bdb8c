#!/usr/bin/env python3
"""Measures the CPU time that TCP health checks of many endpoints take, without traffic.

The peers take turns, each freshly started. On loopback the kernel charges most of the server's packets to the prober.
Needs root, for a network namespace. Example:

  bench/run.sh health_cost haproxy guideway
"""

# cluster.py has no annotations.
# mypy: allow-untyped-calls

import argparse
import tempfile
import time
from pathlib import Path

from cluster import cpu_seconds
from harness import report, testbed
from harness.processes import Json, Run, load_argv, wait_tcp
from harness.proxy import Proxy, Route, Spec, find_peers

ENDPOINTS_PER_ROUTE = 100
# Guideway's defaults.
CHECK = {"inter_ms": 500, "fall": 3, "rise": 2}
WARM_UP_SECONDS = 4


def connects() -> int:
    """The TCP connections that this network namespace has opened."""
    lines = Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Tcp:"))
    return int(values[names.index("ActiveOpens")])


def measure(peer: Proxy, directory: Path, endpoints: int, seconds: float) -> Json:
    routes = [
        Route(f"127.0.0.1:{8000 + number}", [f"127.1.{number}.{host + 1}:9000" for host in range(ENDPOINTS_PER_ROUTE)])
        for number in range(endpoints // ENDPOINTS_PER_ROUTE)
    ]
    spec = Spec("tcp", routes, Path(tempfile.mkdtemp(dir=directory)), maxconn=100, health=CHECK)
    peer.write(spec)
    with Run(peer.argv(spec), spec.work / "log") as proxy:
        wait_tcp(routes[-1].listen)
        time.sleep(WARM_UP_SECONDS)
        pids = proxy.pids()
        cpu, probes = sum(map(cpu_seconds, pids)), connects()
        time.sleep(seconds)
        cpu, probes = sum(map(cpu_seconds, pids)) - cpu, connects() - probes
    return {"% of a core": cpu / seconds * 100, "probes a second": probes / seconds, "µs per probe": cpu / probes * 1e6}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("peers", nargs="+")
    parser.add_argument("--endpoints", type=int, default=6000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4)
    arguments = parser.parse_args()
    peers = find_peers(arguments.peers)
    with testbed.isolated() as directory, Run(load_argv("backend", echo="0.0.0.0:9000"), directory / "backend.log"):
        rounds = [
            [measure(peer, directory, arguments.endpoints, arguments.seconds) for peer in peers]
            for _ in range(arguments.runs)
        ]
    print(f"| | {' | '.join(arguments.peers)} |")
    for metric in rounds[0][0]:
        print(f"| {metric} | {' | '.join(report.cell(list(runs), metric) for runs in zip(*rounds, strict=True))} |")


if __name__ == "__main__":
    main()
