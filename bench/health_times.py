#!/usr/bin/env python3
"""How long new connections fail after one endpoint of several has: stopped (SIGTERM: it takes no more, answers whom it has taken,
and ends), killed (SIGKILL; both refuse from then on), frozen (SIGSTOP: the kernel accepts and nobody answers) or firewalled
(nftables drops what is sent to it).

Starts a real three-node cluster with `guideway demo` in a network namespace of its own, checks endpoints with the defaults, and
connects anew all the time through every node. Prints one JSON object: for each kind of failure the time from it to the beginning of
the last connection that failed, in ms (0 where none did), how many failed in each run, and how many of those had begun after the
endpoint's process was gone. A connection has failed that has no answer within --patience. Only the standard library, `unshare`, `ip`
and `nft`; each run has an endpoint of its own. Example:

  bench/health_times.py --binary target/release/guideway --runs 10
"""
import argparse
import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time

from cluster import BACKEND, GATEWAY, ROUTE, Api, Demo, backend, figures, gateway, route, wait

PORT = 20000
INTERVAL_MS, TIMEOUT_MS, FALL = 2000, 2000, 3
SILENT_MS = INTERVAL_MS + TIMEOUT_MS * FALL
GOALS_MS = {"stopped": 1000, "killed": 1000, "frozen": SILENT_MS, "firewalled": SILENT_MS}
CHECK = {"active": {"type": "TCP", "tcp": {"receive": {"type": "Text", "text": "e"}}}}
INSIDE = "GUIDEWAY_BENCH_NAMESPACE"

SIGNALS = {"stopped": signal.SIGTERM, "killed": signal.SIGKILL, "frozen": signal.SIGSTOP}

SERVER = """
import signal, socket, sys
listener = socket.create_server((sys.argv[1], int(sys.argv[2])), backlog=4096)
# Who has connected by then is answered; then there is nobody to wait for.
signal.signal(signal.SIGTERM, lambda *_: listener.setblocking(False))
while True:
    try:
        link, _ = listener.accept()
    except BlockingIOError:
        break
    try:
        link.sendall(b"e")
        link.close()
    except OSError:
        pass
"""


class Endpoint:
    """A server in a process of its own that answers every connection with one byte."""

    def __init__(self, number):
        self.place = (f"127.9.{number // 250}.{number % 250 + 1}", 9000)
        self.process = subprocess.Popen([sys.executable, "-c", SERVER, self.place[0], str(self.place[1])])
        wait(f"{self.place} answers", lambda: answers(self.place, ("127.0.0.1", 0), 1))

    def fail(self, kind):
        """Returns when it has."""
        if kind == "firewalled":
            nft(f"add rule ip bench out ip daddr {self.place[0]} drop")
            return
        self.process.send_signal(SIGNALS[kind])
        if kind != "frozen":
            self.process.wait()

    def end(self):
        self.process.kill()
        self.process.wait()


def nft(rules):
    subprocess.run(["nft", rules], check=True)


def answers(place, source, patience):
    """Whether a new connection gets a byte. Its port can be used again at once."""
    with socket.socket() as link:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        link.settimeout(patience)
        try:
            link.bind(source)
            link.connect(place)
            return link.recv(1) == b"e"
        except OSError:
            return False


class Load:
    """Clients that connect anew all the time, through every node in turn."""

    def __init__(self, nodes, clients, patience):
        self.nodes, self.patience, self.over = nodes, patience, False
        self.failed, self.made = [], 0
        self.threads = [threading.Thread(target=self.run, args=(number,)) for number in range(clients)]
        for thread in self.threads:
            thread.start()

    def run(self, number):
        count = number
        while not self.over:
            began = time.monotonic()
            if not answers((self.nodes[count % len(self.nodes)], PORT), ("127.0.5.1", 0), self.patience):
                self.failed.append(began)
            count += 1
            self.made += 1
            time.sleep(0.002)

    def end(self):
        self.over = True
        for thread in self.threads:
            thread.join()


def run(api, nodes, kind, endpoints, o):
    """One failure; the time to the last connection that failed, how many did, and how many of those began after it."""
    places = [endpoint.place for endpoint in endpoints]
    spec = backend(PORT, places)["spec"] | {"healthCheck": CHECK}
    api.call("PATCH", f"{BACKEND}/b{PORT}", {"spec": spec}, "application/merge-patch+json")
    for node in nodes:
        wait(f"{node} answers", lambda node=node: answers((node, PORT), ("127.0.5.1", 0), o.patience))
    # Until the tables with this endpoint are active, and every node has probed it.
    time.sleep(2)
    load = Load(nodes, o.clients, o.patience)
    time.sleep(1)
    before, failing = len(load.failed), time.monotonic()
    endpoints[-1].fail(kind)
    failed = time.monotonic()
    time.sleep(o.seconds)
    load.end()
    if before:
        print(f"{before} of {load.made} connections failed before the endpoint did", file=sys.stderr)
    after = load.failed[before:]
    last = max((began - failing for began in after), default=0.0)
    return max(0.0, last) * 1e3, len(after), sum(began > failed for began in after)


def measure(o):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    nft("add table ip bench; add chain ip bench out { type filter hook output priority 0; }")
    lasting = [Endpoint(number) for number in range(3)]
    out, number = {}, len(lasting)
    try:
        with Demo(o.binary, "127.0.0.1") as cluster:
            api, nodes = Api(cluster["nodes"][0]["api"]), [node["address"] for node in cluster["nodes"]]
            api.call("POST", GATEWAY, gateway(PORT, [PORT]))
            api.call("POST", BACKEND, backend(PORT, [endpoint.place for endpoint in lasting]))
            api.call("POST", ROUTE, route(PORT, PORT))
            for kind in o.kinds:
                times, counts, later = [], [], []
                for _ in range(o.runs):
                    victim = Endpoint(number)
                    number += 1
                    try:
                        last, count, begun_later = run(api, nodes, kind, [*lasting, victim], o)
                    finally:
                        victim.end()
                    times.append(last)
                    counts.append(count)
                    later.append(begun_later)
                out[kind] = {
                    "last_failed_ms": figures(times),
                    "goal_ms": GOALS_MS[kind],
                    "failed": counts,
                    "of_these_begun_after_it": later,
                }
    finally:
        for endpoint in lasting:
            endpoint.end()
    print(json.dumps(out, indent=1))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/guideway")
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--kinds", nargs="+", choices=list(GOALS_MS), default=list(GOALS_MS))
    parser.add_argument("--clients", type=int, default=24)
    parser.add_argument("--patience", type=float, default=1, help="seconds that a client waits for an answer")
    parser.add_argument("--seconds", type=float, default=10, help="how long clients go on after the failure")
    o = parser.parse_args()
    if INSIDE not in os.environ:
        # What is firewalled there is nobody else's.
        mapped = [] if os.geteuid() == 0 else ["--map-root-user"]
        os.environ[INSIDE] = "1"
        os.execv(shutil.which("unshare"), ["unshare", "--net", *mapped, sys.executable, *sys.argv])
    measure(o)


if __name__ == "__main__":
    sys.exit(main())
