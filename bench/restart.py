#!/usr/bin/env python3
"""How long a restarted node's listeners are away, and its memory, with many routes of ten endpoints each.

Prints one JSON line for each binary and size. Example:

  bench/restart.py target/release/guideway --routes 1000 10000
"""

import argparse
import json
import socket
import statistics
import subprocess
import time
from pathlib import Path

import cluster

ADDRESS = "127.0.77.1"
FIRST_PORT = 12000


def listens(port: int) -> bool:
    """Whether the port accepts connections. A reset after the handshake, for want of an endpoint, counts."""
    try:
        socket.create_connection((ADDRESS, port), timeout=10).close()
    except ConnectionRefusedError:
        return False
    except ConnectionResetError:
        pass
    return True


def peak_mib(pid: int) -> int:
    """The most resident memory that a process has had."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) // 1024


def measure(binary: str, routes: int, rounds: int) -> dict[str, float]:
    """Restarts one node; then connects once to every route, so that every table is in use."""
    ports = range(FIRST_PORT, FIRST_PORT + routes)
    node = cluster.Node(binary, ADDRESS, 1)  # type: ignore[no-untyped-call]
    with node as facts:
        cluster.add_routes(cluster.Api(facts["api"]), FIRST_PORT, routes)  # type: ignore[no-untyped-call]
        # A node takes a snapshot after a bulk load; a restart before that replays the log.
        time.sleep(5)
        seconds = []
        process = node.running
        if process is None:
            raise SystemExit("the node has not started")
        for _ in range(rounds):
            process.terminate()
            process.wait()
            began = time.monotonic()
            process = node.running = subprocess.Popen(process.args)
            while not (listens(ports[0]) and listens(ports[-1])):
                if process.poll() is not None:
                    raise SystemExit("the node has ended")
                time.sleep(0.005)
            seconds.append(time.monotonic() - began)
        idle = peak_mib(process.pid)
        if not all(listens(port) for port in ports):
            raise SystemExit("a listener is missing")
        # Accepted connections are still being served for as long as the node uses CPU.
        used = -1.0
        while (now := cluster.cpu_seconds(process.pid)) > used + 0.25:  # type: ignore[no-untyped-call]
            used = now
            time.sleep(1)
        return {
            "seconds": round(statistics.median(seconds), 2),
            "worst_seconds": round(max(seconds), 2),
            "peak_mib_at_start": idle,
            "peak_mib_all_used": peak_mib(process.pid),
        }


def main() -> None:
    """Measures each binary at each size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--routes", nargs="+", type=int, default=[1000, 10000])
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    for routes in options.routes:
        for binary in options.binaries:
            print(
                json.dumps({"binary": binary, "routes": routes, **measure(binary, routes, options.rounds)}), flush=True
            )


if __name__ == "__main__":
    main()
