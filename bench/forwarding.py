#!/usr/bin/env python3
"""Measures the CPU that kernel forwarding, HAProxy and nftables NAT add to a direct connection. Needs root.

Prints Markdown on stdout and progress on stderr. Exits with 1 if a correctness check or a measurement failed.
README.md has the method.
"""

import argparse
import json
import os
import resource
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from harness import balancers, report
from harness.balancers import SERVER_NAME, SNI_PORT, VIP, Cluster
from harness.processes import BUILD, LOAD, ROOT, Json, load, load_argv, wait_tcp
from harness.topology import ADDRESS, ECHO_PORT, SOURCE_PORT, Topology

# The address that the client connects to. Guideway's paths are named after their forwarding mode.
PATHS = {"direct": ADDRESS["endpoint"], "haproxy": ADDRESS["haproxy"], "nftables": ADDRESS["nftables"], **VIP}
# These route by SNI, so their connections begin with a ClientHello.
SNI_PATHS = {"haproxy-sni": ADDRESS["haproxy"], "handover": VIP["NAT"]}
PATHS |= SNI_PATHS
GUIDEWAY_PATHS = [*VIP, "handover"]
# How long new connections stay idle before an exchange is measured, so that they have been handed over.
SETTLE_S = 0.4
# Guideway deletes a NAT mapping, and closes a DirectReturn session, 5 s after its last packet. That work counts too.
GUIDEWAY_TEARDOWN_S = 6.5
TEARDOWN_S = 0.1
IDLE_NODE_S = 10


@dataclass(frozen=True)
class Figure:
    """A load, and the unit in which its cost is reported."""

    title: str
    command: str
    port: int
    options: dict[str, int]
    # The field of the load generator's result that counts the work.
    count: str
    # Turns seconds per count into the unit of the title.
    scale: float
    # The window without load. Its error is multiplied by the length of the figure's other windows.
    idle_s: float = 1
    # Multiplies the number of rounds, for a figure that is a small difference of noisy ones.
    repeats: int = 1
    # The paths that do not take part.
    without: tuple[str, ...] = ()
    # Whether the links carry frames of 1 500 bytes, instead of GSO packets.
    is_segmented: bool = False


BULK = Figure("s per GB", "bulk", SOURCE_PORT, {"conns": 4}, "bytes", 1e9, repeats=4, without=tuple(SNI_PATHS))
FIGURES = {
    "exchange": Figure("µs per 64-byte exchange", "rr", ECHO_PORT, {"conns": 32, "size": 64}, "n", 1e6),
    # The endpoint's wildcard socket would answer DirectReturn from the wrong address.
    "datagram": Figure(
        "µs per 64-byte datagram",
        "udp-rr",
        ECHO_PORT,
        {"flows": 32},
        "replies",
        1e6 / 2,
        without=("haproxy", "DirectReturn", *SNI_PATHS),
    ),
    "bulk": BULK,
    "frames": replace(BULK, title="s per GB, 1 500-byte frames", repeats=2, is_segmented=True),
    # Last, because the nodes still delete its flows a minute later.
    "connection": Figure("µs per connection", "crr", ECHO_PORT, {"conc": 32}, "ok", 1e6, idle_s=3),
}
# Title, figure, peer, and the highest ratio wanted for each mode.
GOALS = [
    ("per connection, against HAProxy", "connection", "haproxy", {"NAT": 0.35, "DirectReturn": 0.3}),
    ("per 64-byte exchange, against HAProxy", "exchange", "haproxy", {"NAT": 0.6, "DirectReturn": 0.3}),
    ("per GB, against HAProxy with splicing", "bulk", "haproxy", {"NAT": 0.6, "DirectReturn": 0.3}),
    ("the same with 1 500-byte frames", "frames", "haproxy", {"NAT": 0.8, "DirectReturn": 0.3}),
    ("per 64-byte exchange, against nftables NAT", "exchange", "nftables", {"NAT": 0.7, "DirectReturn": 0.7}),
    ("per 64-byte datagram, against nftables NAT", "datagram", "nftables", {"NAT": 0.67}),
    ("per connection, against HAProxy with SNI", "connection", "haproxy-sni", {"handover": 1.1}),
    ("per 64-byte exchange, against HAProxy with SNI", "exchange", "haproxy-sni", {"handover": 0.5}),
]


class ProcessClock:
    """The CPU time of the servers and of ended clients, which on veth includes the kernel's work on their packets."""

    def __init__(self, topology: Topology) -> None:
        self.pids = [pid for run in topology.runs for pid in run.pids()]
        self.began, self.used = time.monotonic(), self.read()

    def read(self) -> float:
        clients = resource.getrusage(resource.RUSAGE_CHILDREN)
        return clients.ru_utime + clients.ru_stime + sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def elapsed(self) -> tuple[float, float]:
        """Wall time and CPU time so far."""
        return time.monotonic() - self.began, self.read() - self.used


def pin(pid: int) -> None:
    """Client and endpoint share one core, since wake-ups across cores vary more than the balancers differ."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        os.sched_setaffinity(int(thread.name), {min(os.sched_getaffinity(0))})


def sample(figure: Figure, path: str, seconds: float, topology: Topology, cluster: Cluster | None) -> Json:
    """Loads one path, and waits until it has finished with the connections."""
    replicating = cluster if path in VIP and figure.command == "crr" else None
    replicas = replicating.replicas() if replicating else 0
    handing_over = cluster if path == "handover" and figure.command == "rr" else None
    handovers = handing_over.handovers() if handing_over else 0
    clock, processes = ProcessClock(topology), cluster.cpu_seconds() if cluster else []
    destination = f"{PATHS[path]}:{SNI_PORT if path in SNI_PATHS else figure.port}"
    by_name = {"sni": SERVER_NAME, "settle": SETTLE_S} if path in SNI_PATHS else {}
    result = load(figure.command, dst=destination, secs=seconds, warm=0, src_ips=0, **figure.options, **by_name)
    time.sleep(GUIDEWAY_TEARDOWN_S if replicating else TEARDOWN_S)
    wall, busy = clock.elapsed()
    processes = [now - before for now, before in zip(cluster.cpu_seconds(), processes, strict=True)] if cluster else []
    count = result[figure.count]
    if not count or any(result.get(key) for key in ("failed", "setup_failed", "broken", "lost", "wrong")):
        raise RuntimeError(f"{figure.command} through {path} failed: {result}")
    # Two records for each connection also prove that the proxy did not serve it.
    if replicating and (records := replicating.replicas() - replicas) < 0.99 * 2 * count:
        raise RuntimeError(f"{path}: {count} connections, but the other two nodes accepted {records:.0f} records")
    if handing_over and (done := handing_over.handovers() - handovers) != figure.options["conns"]:
        raise RuntimeError(f"{done:.0f} of {figure.options['conns']} connections were handed over")
    return {"count": count, "wall_s": wall, "busy_s": busy, "nodes_s": processes, "_raw": result}


def measure(name: str, options: argparse.Namespace, topology: Topology, cluster: Cluster | None) -> Json:
    """All rounds of a figure. Each starts with an idle window, and with another path than the round before."""
    figure = FIGURES[name]
    paths = [path for path in options.paths if path not in figure.without]
    topology.segment_frames(figure.is_segmented)
    runs: dict[str, list[Json]] = {path: [] for path in paths}
    idle = []
    for number in range(options.runs * figure.repeats):
        if name == "connection":
            topology.renumber(number + 1)
        clock = ProcessClock(topology)
        time.sleep(figure.idle_s)
        wall, busy = clock.elapsed()
        idle.append(busy / wall)
        first = number % len(paths)
        for path in paths[first:] + paths[:first]:
            run = sample(figure, path, options.secs, topology, cluster)
            runs[path].append(run)
            progress = f"count={run['count']} busy_s={run['busy_s']:.2f} wall_s={run['wall_s']:.2f}"
            print(f"forwarding {name} round {number + 1} {path}: {progress}", file=sys.stderr)
    idle_cores = statistics.median(idle)
    for run in (run for path in paths for run in runs[path]):
        run["cpu"] = (run["busy_s"] - idle_cores * run["wall_s"]) * figure.scale / run["count"]
    for path in paths:
        for run, direct in zip(runs[path], runs["direct"], strict=True):
            run["added"] = run["cpu"] - direct["cpu"]
    return {"idle_cores": idle_cores, "runs": runs}


def idle_node(cluster: Cluster) -> float:
    """The mean share of a core that a node's process takes without load."""
    began, before = time.monotonic(), sum(cluster.cpu_seconds())
    time.sleep(IDLE_NODE_S)
    return (sum(cluster.cpu_seconds()) - before) / len(cluster.pids) / (time.monotonic() - began)


def benchmark(options: argparse.Namespace, topology: Topology) -> Json:
    """Starts the servers, checks that every path relays data unchanged, and measures."""
    echo = f"0.0.0.0:{ECHO_PORT}"
    backend = load_argv("backend", echo=echo, udp=echo, source=f"0.0.0.0:{SOURCE_PORT}")
    endpoint = topology.start("endpoint", "endpoint", backend)
    wait_tcp(f"{PATHS['direct']}:{ECHO_PORT}")
    if "haproxy" in options.paths:
        balancers.start_haproxy(topology)
    if "nftables" in options.paths:
        balancers.start_nftables(topology)
    if "haproxy-sni" in options.paths:
        balancers.start_haproxy_sni(topology)
    cluster = Cluster(topology, options.binary) if set(GUIDEWAY_PATHS) & set(options.paths) else None
    for path in options.paths:
        if path in SNI_PATHS:
            wait_tcp(f"{PATHS[path]}:{SNI_PORT}")
            continue
        for port in (SOURCE_PORT, ECHO_PORT):
            wait_tcp(f"{PATHS[path]}:{port}")
        check = load("check-tcp", dst=f"{PATHS[path]}:{ECHO_PORT}")
        if not check["ok"]:
            raise RuntimeError(f"{path} failed its correctness check: {'; '.join(check['errors'])}")
    pin(endpoint.pid)
    pin(os.getpid())
    idle = idle_node(cluster) if cluster else None
    figures = {name: measure(name, options, topology, cluster) for name in options.figures}
    return {"environment": report.environment(), "figures": figures, "idle_node": idle}


def ratio(runs: dict[str, list[Json]], mode: str, peer: str, goal: float | None) -> str:
    """The median CPU that a mode adds, divided by the peer's."""
    if goal is None or mode not in runs or peer not in runs:
        return "-"
    own, other = (statistics.median(run["added"] for run in runs[path]) for path in (mode, peer))
    if other <= 0:
        return f"unresolved (goal {goal})"
    return f"{own / other:.2f} (goal {goal}{', missed' if own / other > goal else ''})"


def markdown(results: Json) -> Iterator[str]:
    """The added CPU of each path, and the ratios."""
    machine, figures = results["environment"], results["figures"]
    paths = [path for path in next(iter(figures.values()))["runs"] if path != "direct"]
    yield "## Kernel forwarding\n"
    yield f"{machine['time']}: {machine['cpu']}, {machine['cores']} cores, Linux {machine['kernel']}\n"
    yield f"| CPU, median (min..max) | {' | '.join(['direct', *(f'added by {path}' for path in paths)])} |"
    yield "|---|---|" + "---|" * len(paths)
    for name, figure in figures.items():
        cells = [report.cell(figure["runs"][path], "added") if path in figure["runs"] else "-" for path in paths]
        yield f"| {FIGURES[name].title} | {' | '.join([report.cell(figure['runs']['direct'], 'cpu'), *cells])} |"
    yield f"\n| added CPU | {' | '.join(GUIDEWAY_PATHS)} |"
    yield "|---|" + "---|" * len(GUIDEWAY_PATHS)
    for title, name, peer, goals in GOALS:
        if name in figures:
            ratios = [ratio(figures[name]["runs"], mode, peer, goals.get(mode)) for mode in GUIDEWAY_PATHS]
            yield f"| {title} | {' | '.join(ratios)} |"
    if runs := figures.get("connection", {}).get("runs", {}).get("NAT"):
        costs = ((max(run["nodes_s"]) - results["idle_node"] * run["wall_s"]) / run["count"] for run in runs)
        cost = statistics.median(costs)
        yield f"\nThe busiest node's process took {cost * 1e6:.1f} µs per NAT connection."
    if results["idle_node"] is not None:
        yield f"\nAn idle node took {results['idle_node'] * 100:.1f} % of a core (goal 1 %)."
    idle = max(figure["idle_cores"] for figure in figures.values())
    yield f"\nWithout load the processes took up to {idle:.2f} cores, which is subtracted."


def parse_arguments() -> argparse.Namespace:
    """The command line, with `paths` and `figures` as lists and `binary` from the environment."""
    parser = argparse.ArgumentParser(description=__doc__, epilog="GUIDEWAY_BIN names the binary to measure.")
    parser.add_argument("--figures", default=",".join(FIGURES), help="default: %(default)s")
    parser.add_argument("--paths", default=",".join(PATHS), help="default: %(default)s; direct always takes part")
    parser.add_argument("--runs", type=int, default=5, help="rounds; bulk and frames have more (default: 5)")
    parser.add_argument("--secs", type=float, default=1, help="load on each path in a round (default: 1)")
    parser.add_argument("--out", type=Path, default=BUILD / "forwarding.json", help="results file")
    options = parser.parse_args()
    for key, known in (("figures", FIGURES), ("paths", PATHS)):
        names = getattr(options, key).split(",")
        if unknown := [name for name in names if name not in known]:
            parser.error(f"--{key}: unknown name {unknown[0]!r}; choose from {', '.join(known)}")
        setattr(options, key, [name for name in known if name in names or name == "direct"])
    if not 1 <= options.runs <= 250 or not 0 < options.secs <= 60:
        parser.error("--runs must be from 1 to 250, and --secs above 0 and at most 60")
    options.binary = os.path.abspath(os.environ.get("GUIDEWAY_BIN") or BUILD.parent / "release/guideway")
    programs = {"direct": str(LOAD), "haproxy": "haproxy", "haproxy-sni": "haproxy", "nftables": "nft"}
    programs |= dict.fromkeys(GUIDEWAY_PATHS, options.binary)
    if missing := [programs[path] for path in options.paths if not shutil.which(programs[path])]:
        parser.error(f"{missing[0]} not found; run: {ROOT}/bench/run.sh forwarding")
    if os.geteuid() != 0:
        parser.error("the benchmark needs root, for its network namespaces")
    return options


def main() -> int:
    """Measures, saves and prints. Returns the exit code."""
    options = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="gwb-") as directory, ExitStack() as stack:
        topology = Topology(stack, Path(directory))
        try:
            results = benchmark(options, topology)
        except (OSError, RuntimeError) as error:
            print(f"{topology.logs()}\nforwarding FAILED: {error}", file=sys.stderr)
            return 1
    options.out.parent.mkdir(parents=True, exist_ok=True)
    options.out.write_text(json.dumps(results, indent=1))
    print(*markdown(results), sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
