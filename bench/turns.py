#!/usr/bin/env python3
"""Tells proxies apart that differ by a few percent, on a machine whose speed drifts by more than that within a second.

The benchmark of proxies starts each anew for every round. Here they run side by side, with its plug-ins, endpoint and clients, and are
loaded for many short turns in a random order. Prints a row for each: its median, and the median of its ratios to the first with the
range that holds the true one with 95 % confidence. Needs root, for a network namespace. Example:

  bench/turns.py /path/to/bench latency nginx haproxy guideway guideway-epoll --turns 200 --seconds 0.05

A peer NAME=BINARY runs that build of Guideway.
"""
import argparse
import importlib
import math
import os
import random
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from ratios import digits

DEFAULT_BINARY = os.environ.get("GUIDEWAY_BIN", str(Path(__file__).resolve().parents[1] / "target/release/guideway"))

SYSCTLS = ["net.ipv4.ip_local_port_range=20000 65535", "net.core.somaxconn=16384", "net.ipv4.tcp_congestion_control=reno"]

# The benchmark's client, its options, and what is made of its answer: µs of latency, s of CPU a GB, µs of CPU for each of the rest.
FIGURES = {
    "latency": ("rr", {"conns": 1}, lambda found: found["p50_us"]),
    "bulk": ("bulk", {"conns": 16}, lambda found: found["cpu_proxy_s"] * 1e9 / found["bytes"]),
    "connections": ("crr", {"conc": 64}, lambda found: found["cpu_proxy_s"] * 1e6 / found["ok"]),
    "messages": ("rr", {"conns": 100}, lambda found: found["cpu_proxy_s"] * 1e6 / found["n"]),
    "sni": ("sni", {"conc": 32}, lambda found: found["cpu_proxy_s"] * 1e6 / found["n"]),
}


def start_endpoint(bench):
    key, certificate = bench.WORK / "key.pem", bench.WORK / "cert.pem"
    request = "openssl req -x509 -nodes -subj /CN=bench -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
    subprocess.run([*request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    servers = ",".join("@".join(server) for server in bench.SNI.values())
    return bench.backend(echo=bench.ECHO, source=bench.SOURCE, cert=certificate, key=key, tls=servers)


def start_proxy(bench, figure, number, name):
    """Where it listens, and its processes."""
    # The plug-in reads it when it is imported.
    os.environ["GUIDEWAY_API_PORT"] = str(7400 + 10 * number)
    name, _, binary = name.partition("=")
    os.environ["GUIDEWAY_BIN"] = binary or DEFAULT_BINARY
    sys.modules.pop("guideway", None)
    [peer], listen = bench.peers(name), f"127.0.0.1:{8000 + number}"
    names = {host: [address] for host, (_, address) in bench.SNI.items()} if figure == "sni" else None
    route = bench.Route(listen, [bench.SOURCE if figure == "bulk" else bench.ECHO], names)
    work = Path(tempfile.mkdtemp(dir=bench.WORK))
    spec = bench.Spec(mode="sni" if names else "tcp", routes=[route], work=work, maxconn=bench.IDLE, env={"NOFILE": bench.NOFILE})
    for file, text in peer.files(spec).items():
        (work / file).write_text(text)
    return listen, bench.Run(peer.argv(spec), work / "log")


def measure(bench, o, stack):
    """The values of each proxy, turn by turn."""
    stack.callback(start_endpoint(bench).stop)
    proxies, values = {}, {name: [] for name in o.peers}
    for number, name in enumerate(o.peers):
        listen, run = proxies[name] = start_proxy(bench, o.figure, number, name)
        stack.callback(run.stop)
        bench.wait_tcp(listen, 30)
    client, options, value = FIGURES[o.figure]
    for _ in range(o.turns):
        for name in random.sample(o.peers, len(o.peers)):
            listen, run = proxies[name]
            pids = ",".join(map(str, run.pids()))
            values[name].append(value(bench.load(client, dst=listen, pid_proxy=pids, names=bench.NAMES, secs=o.seconds, warm=0.05, **options)))
    return values


def with_confidence(ratios):
    """The median, and the order statistics around it that the sign test gives."""
    ordered = sorted(ratios)
    outside = max(0, math.floor(len(ordered) / 2 - 0.98 * math.sqrt(len(ordered))) - 1)
    return f"{median(ordered):.2f} ({ordered[outside]:.2f}–{ordered[-1 - outside]:.2f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bench", help="the folder of bench.py")
    parser.add_argument("figure", choices=FIGURES)
    parser.add_argument("peers", nargs="+")
    parser.add_argument("--turns", type=int, default=100)
    parser.add_argument("--seconds", type=float, default=0.3, help="of a turn")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    o = parser.parse_args()
    if not o.inside:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--inside"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["sysctl", "-qw", *SYSCTLS], check=True)
    os.environ["BENCH_PLUGINS"] = str(Path(__file__).resolve().parent / "plugin")
    sys.path.insert(0, o.bench)
    bench = importlib.import_module("bench")
    with ExitStack() as stack:
        bench.WORK = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        values = measure(bench, o, stack)
    for name, found in values.items():
        ratios = [one / first for one, first in zip(found, values[o.peers[0]])]
        print(f"| {name} | {digits(median(found))} | {with_confidence(ratios)} |")


if __name__ == "__main__":
    main()
