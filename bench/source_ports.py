#!/usr/bin/env python3
"""Finds the rate of short NAT connections to one endpoint at which a source address runs out of ports. Needs root.

A whole address carries more than a small machine can offer. NAT uses the longest run of ports without a listener, so
listeners cut that to a thousand, and the result is given for each port.
"""

import argparse
import json
import os
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from harness.balancers import GUIDEWAY, resource
from harness.processes import BUILD, load, load_argv, wait_tcp
from harness.topology import ADDRESS, ECHO_PORT, Topology
from many_services import VIP, AutoCluster

EXHAUSTED = "guideway_forwarding_nat_ports_exhausted_total"
PORTS = 1000
RATES_PER_PORT = (0.1, 0.25, 0.5, 0.75, 1.0, 1.5)
# For the nodes to delete the flows of the previous rate.
PAUSE_SECONDS = 7


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=10, help="the load at each rate")
    seconds = parser.parse_args().seconds
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        topology = Topology(stack, Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gwb-"))))
        topology.start("endpoint", "endpoint", load_argv("backend", echo=f"0.0.0.0:{ECHO_PORT}"))
        cluster = AutoCluster(topology, os.environ.get("GUIDEWAY_BIN", str(BUILD.parent / "release/guideway")))
        fields = {"addresses": [VIP], "allow": ["any"], "forwarding": "NAT", "check": "none"}
        endpoints = [f"{ADDRESS['endpoint']}:{ECHO_PORT}"]
        services = (
            resource(GUIDEWAY, "ExposedService", f"s{port}", ports=[port], endpoints=endpoints, **fields)
            for port in (80, *range(1024, 65536, PORTS + 1))
        )
        cluster.cli("apply", "-f", "-", "--wait", text="\n---\n".join(map(json.dumps, services)))
        wait_tcp(f"{VIP}:80")
        print("| connections a second for each port | served | failed | SYNs without a port |\n|---|---|---|---|")
        for share in RATES_PER_PORT:
            dropped = cluster.metric(EXHAUSTED)
            result = load("crr", dst=f"{VIP}:80", secs=seconds, warm=0, src_ips=0, conc=256, rate=share * PORTS)
            time.sleep(PAUSE_SECONDS)
            dropped = cluster.metric(EXHAUSTED) - dropped
            print(f"| {share} | {result['ok']} | {result['failed']} | {dropped:.0f} |", flush=True)


if __name__ == "__main__":
    main()
