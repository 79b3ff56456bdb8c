#!/usr/bin/env python3
"""Compares proxies that differ by a few percent, on a machine whose speed drifts by more than that within a second.

bench.py restarts each proxy for every round. Here all run at once, and are loaded in many short turns in random order. Prints a row for
each: its median, and the median of its ratios to the first with a 95 % confidence interval. Needs root, for a network namespace. Example:

  bench/turns.py latency nginx haproxy guideway guideway-epoll --turns 200 --seconds 0.05

A peer NAME=BINARY runs that binary.
"""
import argparse
import math
import os
import random
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from harness import processes, testbed
from harness.proxy import Route, Spec, find_peers
from ratios import digits

# The benchmark's client, its options, and what is made of its answer: µs of latency, s of CPU a GB, µs of CPU for each of the rest.
FIGURES = {
    "latency": ("rr", {"conns": 1}, lambda found: found["p50_us"]),
    "bulk": ("bulk", {"conns": 16}, lambda found: found["cpu_proxy_s"] * 1e9 / found["bytes"]),
    "connections": ("crr", {"conc": 64}, lambda found: found["cpu_proxy_s"] * 1e6 / found["ok"]),
    "messages": ("rr", {"conns": 100}, lambda found: found["cpu_proxy_s"] * 1e6 / found["n"]),
    "sni": ("sni", {"conc": 32}, lambda found: found["cpu_proxy_s"] * 1e6 / found["n"]),
}


def start_proxy(directory, figure, number, name):
    """Where it listens, and its processes."""
    # The plug-in reads it when it is loaded.
    os.environ["GUIDEWAY_API_PORT"] = str(7400 + 10 * number)
    [peer], listen = find_peers([name]), f"127.0.0.1:{8000 + number}"
    names = testbed.SNI_BACKENDS if figure == "sni" else None
    route = Route(listen, [testbed.SOURCE if figure == "bulk" else testbed.ECHO], names)
    work = Path(tempfile.mkdtemp(dir=directory))
    spec = Spec(mode="sni" if names else "tcp", routes=[route], work=work, maxconn=testbed.IDLE)
    peer.write(spec)
    return listen, processes.Run(peer.argv(spec), work / "log")


def measure(directory, o, stack):
    """The values of each proxy, turn by turn."""
    stack.enter_context(testbed.start_backend(directory))
    proxies, values = {}, {name: [] for name in o.peers}
    for number, name in enumerate(o.peers):
        listen, run = proxies[name] = start_proxy(directory, o.figure, number, name)
        stack.callback(run.stop)
        processes.wait_tcp(listen)
    client, options, value = FIGURES[o.figure]
    for _ in range(o.turns):
        for name in random.sample(o.peers, len(o.peers)):
            listen, run = proxies[name]
            pids = ",".join(map(str, run.pids()))
            values[name].append(value(processes.load(client, dst=listen, pid_proxy=pids, names=testbed.NAMES, secs=o.seconds, warm=0.05, **options)))
    return values


def with_confidence(ratios):
    """The median, and the order statistics around it that the sign test gives."""
    ordered = sorted(ratios)
    outside = max(0, math.floor(len(ordered) / 2 - 0.98 * math.sqrt(len(ordered))) - 1)
    return f"{median(ordered):.2f} ({ordered[outside]:.2f}–{ordered[-1 - outside]:.2f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figure", choices=FIGURES)
    parser.add_argument("peers", nargs="+")
    parser.add_argument("--turns", type=int, default=100)
    parser.add_argument("--seconds", type=float, default=0.3, help="of a turn")
    o = parser.parse_args()
    with testbed.isolated() as directory, ExitStack() as stack:
        values = measure(directory, o, stack)
    for name, found in values.items():
        ratios = [one / first for one, first in zip(found, values[o.peers[0]])]
        print(f"| {name} | {digits(median(found))} | {with_confidence(ratios)} |")


if __name__ == "__main__":
    main()
