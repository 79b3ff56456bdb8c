#!/usr/bin/env python3
"""Measures three nodes with many services in mode Auto on one floating address, beside HAProxy. Needs root.

Each service has ten servers with a TCP check. The figures are CPU time and memory for each node: the largest of the
three. What a node uses while idle is subtracted from the time of a command.
"""

import argparse
import json
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from harness.balancers import GUIDEWAY, Cluster, resource
from harness.processes import BUILD, Json, wait_tcp
from harness.topology import ADDRESS, NODES, Topology, command

VIP = "198.18.0.100"
FIRST_PORT, FIRST_SERVER_PORT = 1024, 9000
HOSTS, SERVERS = 100, 10
CHECK_INTERVAL = "10s"
# For a change to reach every node, and for its tables to become active.
SETTLE_SECONDS = 2
# For the first probes and the snapshot to end, and for the nodes to return free memory.
QUIET_SECONDS = 35
REPEATS = 5


def servers(service: int) -> list[str]:
    """No two services have the same address and port."""
    first = service * SERVERS
    return [f"198.18.3.{n % HOSTS + 1}:{FIRST_SERVER_PORT + n // HOSTS}" for n in range(first, first + SERVERS)]


def exposed(service: int) -> Json:
    fields = {"ports": [FIRST_PORT + service], "endpoints": servers(service), "checkInterval": CHECK_INTERVAL}
    return resource(GUIDEWAY, "ExposedService", f"s{service}", addresses=[VIP], allow=["any"], **fields)


def start_servers(topology: Topology, services: int) -> None:
    """One process accepts the connections of all servers."""
    topology.shell("endpoint", "\n".join(f"ip address add 198.18.3.{n + 1}/16 dev eth0" for n in range(HOSTS)))
    last = FIRST_SERVER_PORT + (services + REPEATS) * SERVERS // HOSTS
    config = topology.directory / "servers.cfg"
    config.write_text(f"frontend all\n mode http\n timeout client 5s\n bind :{FIRST_SERVER_PORT}-{last}\n")
    topology.start("endpoint", "servers", ["haproxy", "-db", "-n", "2000", "-f", str(config)])
    wait_tcp(servers(0)[0])


def cpu_seconds(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)


def memory_mib(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS:")) / 1024


def idle_shares(pids: list[int], seconds: float) -> list[float]:
    """The share of a core that each process uses."""
    before = [cpu_seconds(pid) for pid in pids]
    time.sleep(seconds)
    return [(cpu_seconds(pid) - start) / seconds for pid, start in zip(pids, before, strict=True)]


def haproxy(topology: Topology, services: int, seconds: float) -> Json:
    lines = ["defaults", "mode tcp", *(f"timeout {side} 5s" for side in ("connect", "client", "server"))]
    for service in range(services):
        lines += [f"listen s{service}", f"bind {ADDRESS['haproxy']}:{FIRST_PORT + service}"]
        lines += [f"server s{n} {at} check inter {CHECK_INTERVAL}" for n, at in enumerate(servers(service))]
    config = topology.directory / "haproxy.cfg"
    config.write_text("\n".join(lines) + "\n")
    with topology.start("haproxy", "haproxy", ["haproxy", "-db", "-n", "100", "-f", str(config)]) as process:
        wait_tcp(f"{ADDRESS['haproxy']}:{FIRST_PORT + services - 1}")
        load = cpu_seconds(process.pid)
        (idle,) = idle_shares([process.pid], seconds)
        # Every change is a reload.
        changes = dict.fromkeys(("expose", "drain", "delete", "POST"), load)
        return {"load": load, **changes, "idle, % of a core": idle * 100, "memory, MiB": memory_mib(process.pid)}


class AutoCluster(Cluster):
    def configure(self) -> None:
        self.cli("pool", "create", "public", VIP)

    def cli(self, *arguments: str, text: str = "") -> None:
        command(
            self.binary, *arguments, f"--kubeconfig={self.topology.directory / NODES[0]}/admin.kubeconfig", text=text
        )

    def cost(self, action: Callable[[], object], idle: list[float]) -> float:
        """The CPU seconds that an action adds on the busiest node."""
        start, before = time.monotonic(), self.cpu_seconds()
        action()
        time.sleep(SETTLE_SECONDS)
        used = zip(self.cpu_seconds(), before, idle, strict=True)
        return max(after - first - share * (time.monotonic() - start) for after, first, share in used)

    def changes(self, service: int, idle: list[float]) -> Json:
        """Adds a service in both ways, drains one of its servers, and deletes it."""
        name, endpoints = f"s{service}", servers(service)
        flags = [
            f"--port={FIRST_PORT + service}",
            f"--address={VIP}",
            "--allow=any",
            *(f"--to={to}" for to in endpoints),
        ]
        path = f"/apis/{GUIDEWAY}/namespaces/default/exposedservices"
        found = {"expose": self.cost(lambda: self.cli("expose", name, *flags), idle)}
        found["drain"] = self.cost(lambda: self.cli("drain", endpoints[0]), idle)
        self.cli("undrain", endpoints[0])
        found["delete"] = self.cost(lambda: self.cli("delete", "exposedservice", name), idle)
        found["POST"] = self.cost(lambda: self.request(NODES[0], path, exposed(service)), idle)
        return found


def guideway(topology: Topology, binary: str, services: int, seconds: float) -> Json:
    cluster = AutoCluster(topology, binary)
    # The first forwarded route loads the BPF program, which costs the same with any number.
    cluster.cli("apply", "-f", "-", text=json.dumps(exposed(0)))
    wait_tcp(f"{VIP}:{FIRST_PORT}")
    file = "\n---\n".join(json.dumps(exposed(service)) for service in range(services))
    load = cluster.cost(lambda: cluster.cli("apply", "-f", "-", text=file), [0.0] * len(NODES))
    wait_tcp(f"{VIP}:{FIRST_PORT + services - 1}")
    time.sleep(QUIET_SECONDS)
    idle = idle_shares(cluster.pids, seconds)
    memory = max(map(memory_mib, cluster.pids))
    rounds = [cluster.changes(services + repeat, idle) for repeat in range(REPEATS)]
    changes = {name: median(one[name] for one in rounds) for name in rounds[0]}
    return {"load": load, **changes, "idle, % of a core": max(idle) * 100, "memory, MiB": memory}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--services", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--seconds", type=float, default=10, help="the window in which idle CPU is measured")
    arguments = parser.parse_args()
    binary = os.environ.get("GUIDEWAY_BIN", str(BUILD.parent / "release/guideway"))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    for services in arguments.services:
        with ExitStack() as stack:
            topology = Topology(stack, Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gwb-"))))
            start_servers(topology, services)
            peer = haproxy(topology, services, arguments.seconds)
            try:
                own = guideway(topology, binary, services, arguments.seconds)
            except RuntimeError as error:
                sys.exit(f"{error}\n{topology.logs()}")
        print(f"| {services} services, CPU seconds | HAProxy | Guideway |\n|---|---|---|")
        for name, figure in own.items():
            print(f"| {name} | {peer[name]:.3g} | {figure:.3g} |", flush=True)


if __name__ == "__main__":
    main()
