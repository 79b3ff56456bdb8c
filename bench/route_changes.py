#!/usr/bin/env python3
"""Measures how the cost of a configuration change grows with the number of routes.

For each size it starts three nodes on loopback, loads the routes with `guideway apply`, and then adds and deletes one
more route. Prints one JSON object for each size: the seconds of the load, and the CPU time of all nodes for one change,
less what they use at rest.
"""

# cluster.py has no annotations.
# mypy: allow-untyped-calls

import argparse
import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from cluster import BACKEND, GATEWAY, LISTENERS_PER_GATEWAY, ROUTE, Api, Demo, backend, cpu_seconds, gateway, route

FIRST_PORT = 10_000
SPARE_PORT = FIRST_PORT - 1
# One change has at most 1 000 objects.
ROUTES_PER_FILE = 450
# The nodes have settled when they use no more than this share of a core.
QUIET = 0.25
WINDOW_SECONDS = 0.2


def manifests(ports: range) -> str:
    """Routes with ten endpoints each, as one YAML stream."""
    objects = []
    for first in ports[::LISTENERS_PER_GATEWAY]:
        listeners = range(first, min(first + LISTENERS_PER_GATEWAY, ports.stop))
        objects.append(gateway(first, listeners))
        for port in listeners:
            endpoints = [(f"127.9.{port % 250}.{number + 1}", 9000) for number in range(10)]
            objects += [backend(port, endpoints), route(port, first)]
    return "\n---\n".join(map(json.dumps, objects))


class Meter:
    """The CPU time of some processes."""

    def __init__(self, pids: list[int]) -> None:
        self.pids = pids

    def total(self) -> float:
        return float(sum(map(cpu_seconds, self.pids)))

    def rate(self, seconds: float) -> float:
        before = self.total()
        time.sleep(seconds)
        return (self.total() - before) / seconds

    def settle(self) -> None:
        while self.rate(WINDOW_SECONDS) > QUIET:
            pass

    def milliseconds(self, change: Callable[[], object], resting: float) -> float:
        before, start = self.total(), time.monotonic()
        change()
        self.settle()
        return (self.total() - before - resting * (time.monotonic() - start)) * 1000


def measure(binary: str, count: int, changes: int) -> dict[str, Any]:
    with Demo(binary, "127.0.78.1") as cluster:
        api, meter = Api(cluster["nodes"][0]["api"]), Meter([node["pid"] for node in cluster["nodes"]])
        command = [binary, "apply", "--kubeconfig", cluster["kubeconfig"], "-f", "-"]
        ports = range(FIRST_PORT, FIRST_PORT + count)
        files = [manifests(ports[first : first + ROUTES_PER_FILE]) for first in range(0, count, ROUTES_PER_FILE)]
        start = time.monotonic()
        for text in files:
            subprocess.run(command, input=text, text=True, check=True, stdout=subprocess.DEVNULL)
        applied = time.monotonic() - start
        meter.settle()
        settled = time.monotonic() - start - WINDOW_SECONDS
        api.call("POST", GATEWAY, gateway(SPARE_PORT, [SPARE_PORT]))
        api.call("POST", BACKEND, backend(SPARE_PORT, [("127.9.0.1", 9), ("127.9.0.2", 9)]))
        meter.settle()
        # A snapshot may fall into one of the windows.
        resting, added, deleted = min(meter.rate(1) for _ in range(6)), [], []
        for _ in range(changes):
            added.append(meter.milliseconds(partial(api.call, "POST", ROUTE, route(SPARE_PORT, SPARE_PORT)), resting))
            deleted.append(meter.milliseconds(partial(api.call, "DELETE", f"{ROUTE}/r{SPARE_PORT}"), resting))
    return {
        "routes": count,
        "applied_s": round(applied, 1),
        "settled_s": round(settled, 1),
        "add_cpu_ms": round(statistics.median(added), 1),
        "delete_cpu_ms": round(statistics.median(deleted), 1),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--routes", type=int, nargs="+", default=[200, 2000, 10_000])
    parser.add_argument("--changes", type=int, default=7)
    arguments = parser.parse_args()
    binary = os.environ.get("GUIDEWAY_BIN", "target/release/guideway")
    for count in arguments.routes:
        print(json.dumps(measure(binary, count, arguments.changes)), flush=True)


if __name__ == "__main__":
    main()
