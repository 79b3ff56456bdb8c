#!/usr/bin/env python3
"""Whether the control plane delays traffic: the latency of a 64-byte ping-pong through a node with many routes and sessions, at rest
and during each kind of work, in turns.

  changes    an endpoint of one route after the other is swapped, --changes-a-minute times
  snapshots  the node makes a snapshot every second; all but a fiftieth of what causes it is written between these seconds
  writes     so much is written that the node makes a snapshot about every second
  listings   a sorted page of all sessions is asked for, ten times a second
  scrapes    the metrics are read, ten times a second

Starts a single node on loopback (`guideway init`, `guideway run`) and prints one JSON object: for each kind the latencies in µs of
all rounds, how often the work was done, and how many snapshots were made meanwhile. Only the standard library. Example:

  bench/quiet.py --binary target/release/guideway --routes 1000 --changes-a-minute 1000
"""
import argparse
import gc
import json
import multiprocessing
import os
import socket
import sys
import time

from cluster import BACKEND, GATEWAY, ROUTE, Api, Node, add_routes, backend, counter, gateway, hold, most_descriptors, route, scrape, wait

HELD_PORT, ECHO_PORT, FIRST_PORT = 19998, 19999, 20000
CONFIG_MAP = "/api/v1/namespaces/default/configmaps"
SESSIONS = "/apis/guideway.dev/v1alpha1/sessions?sortBy=-bytes&limit=100"
MERGE = "application/merge-patch+json"
SNAPSHOT_LOG_MIB = 2
SNAPSHOTS = "guideway_consensus_snapshot_seconds_count"
KINDS = ["rest", "changes", "snapshots", "writes", "listings", "scrapes"]


def fillings(share):
    """Two patches, each of which is this share of the log between two snapshots."""
    return [json.dumps({"data": {"filling": letter * int((SNAPSHOT_LOG_MIB << 20) * share)}}).encode() for letter in "xy"]


TENTHS, NEARLY_TENTHS, FIFTIETHS = fillings(0.1), fillings(0.0985), fillings(0.02)


class Work:
    """What is done beside the ping-pong: a method for each kind, which is told how often it was called before.

    Nothing long is encoded or decoded meanwhile: that takes Python a core for more than the millisecond that is to be measured.
    """

    def __init__(self, node, routes):
        self.node, self.routes, self.api = node, routes, Api(node["api"])

    def rest(self, _):
        pass

    def changes(self, count):
        turn, number = divmod(count, self.routes)
        port = FIRST_PORT + number
        endpoints = [(f"127.9.0.{last}", 9000) for last in range(1, 10)] + [("127.9.0.10", 9001 + turn % 2)]
        self.api.call("PATCH", f"{BACKEND}/b{port}", {"spec": backend(port, endpoints)["spec"]}, MERGE)

    def snapshots(self, count):
        # Until the ping-pong has begun.
        time.sleep(0.1)
        self.writes(count, FIFTIETHS)

    def writes(self, count, patches=TENTHS):
        self.api.send("PATCH", f"{CONFIG_MAP}/filling", patches[count % 2], MERGE)

    def listings(self, _):
        self.api.send("GET", SESSIONS)

    def scrapes(self, _):
        scrape(self.node)


def repeat(work, a_minute, stop, done):
    """Works at an even pace until told to stop; `done` counts through all rounds."""
    # Whoever asks would have a machine of their own.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    due = time.monotonic()
    while not stop.wait(max(0.0, due - time.monotonic())):
        work(done.value)
        done.value += 1
        due += 60 / a_minute


def first():
    """Has this process, and none that it starts, run before all others: what it measures is then not its own wait for a processor."""
    os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(10))


def echo(listener, real_time):
    if real_time:
        first()
    while True:
        link, _ = listener.accept()
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            while message := link.recv(64):
                link.sendall(message)
        except OSError:
            pass


def keep(listener):
    """An endpoint that accepts and says nothing."""
    most_descriptors()
    links = []
    while True:
        links.append(listener.accept())


def ping(address, seconds, pause_s):
    """How long each message was under way, to and fro, in µs."""
    out, message = [], b"p" * 64
    with socket.create_connection(address) as link:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        end = time.monotonic() + seconds
        while (start := time.monotonic()) < end:
            link.sendall(message)
            assert link.recv(64) == message, "the endpoint echoes"
            out.append((time.monotonic() - start) * 1e6)
            if pause_s:
                time.sleep(pause_s)
    return out


def percentiles(values):
    ordered = sorted(values)
    at = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "max": 1}
    return {name: round(ordered[min(int(len(ordered) * part), len(ordered) - 1)]) for name, part in at.items()} | {"n": len(ordered)}


def start(target, *args):
    process = multiprocessing.Process(target=target, args=args, daemon=True)
    process.start()
    return process


def set_up(node, o):
    """Routes, their endpoints, and the sessions that are held until this process ends."""
    api = Api(node["api"])
    for port, serve in ((HELD_PORT, keep), (ECHO_PORT, lambda listener: echo(listener, o.real_time))):
        listener = socket.create_server(("127.0.0.1", 0), backlog=4096)
        start(serve, listener)
        api.call("POST", BACKEND, backend(port, [listener.getsockname()]))
        api.call("POST", ROUTE, route(port, port))
        api.call("POST", GATEWAY, gateway(port, [port]))
    api.call("POST", CONFIG_MAP, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "filling"}})
    add_routes(api, FIRST_PORT, o.routes)
    wait("the route answers", lambda: reaches((node["address"], ECHO_PORT)))
    held = multiprocessing.Event()
    start(hold, (node["address"], HELD_PORT), o.sessions, held)
    wait("the sessions are open", held.is_set)


def full_logs(node, count):
    """Yields so many times, each when a small write is all that the node lacks for a snapshot."""
    work, before = Work(node, 0), counter(node, SNAPSHOTS)
    # Where the log stands is known only right after a snapshot.
    for written in range(30):
        work.writes(written)
        time.sleep(0.5)
        if counter(node, SNAPSHOTS) > before:
            break
    else:
        raise RuntimeError(f"the node makes no snapshot, though three times {SNAPSHOT_LOG_MIB} MiB were written")
    for _ in range(count):
        for written in range(10):
            work.writes(written, NEARLY_TENTHS)
        yield


def turns(node, o):
    """Each kind in each round, with how long it is measured and how often a minute its work is done."""
    for kind in o.kinds * o.rounds:
        if kind == "snapshots":
            yield from ((kind, 1, 1) for _ in full_logs(node, round(o.seconds)))
        else:
            yield kind, o.seconds, o.changes_a_minute if kind == "changes" else 600


def measure(node, o):
    trips, snapshots = {kind: [] for kind in o.kinds}, dict.fromkeys(o.kinds, 0)
    done = {kind: multiprocessing.Value("q", 0) for kind in o.kinds}
    for kind, seconds, a_minute in turns(node, o):
        # Until what came before is over.
        time.sleep(1)
        before, stop = counter(node, SNAPSHOTS), multiprocessing.Event()
        worker = start(repeat, getattr(Work(node, o.routes), kind), a_minute, stop, done[kind])
        trips[kind] += ping((node["address"], ECHO_PORT), seconds, o.pause_us / 1e6)
        stop.set()
        worker.join()
        assert worker.exitcode == 0, f"{kind}: the work has failed"
        snapshots[kind] += round(counter(node, SNAPSHOTS) - before)
    return {kind: percentiles(trips[kind]) | {"done": done[kind].value, "snapshots": snapshots[kind]} for kind in o.kinds}


def reaches(address):
    try:
        with socket.create_connection(address, timeout=2) as link:
            link.sendall(b"p")
            return link.recv(1) == b"p"
    except OSError:
        return False


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/guideway")
    parser.add_argument("--address", default="127.0.79.1")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--routes", type=int, default=1000)
    parser.add_argument("--sessions", type=int, default=8000, help="that are held beside")
    parser.add_argument("--changes-a-minute", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pause-us", type=int, default=0, help="after each answer: a delay then counts among fewer messages")
    parser.add_argument("--real-time", action="store_true", help="client and endpoint run before all others (needs CAP_SYS_NICE)")
    o = parser.parse_args()
    multiprocessing.set_start_method("fork")
    gc.disable()
    with Node(o.binary, o.address, 2, ["[store]", f'snapshot_log_bytes = "{SNAPSHOT_LOG_MIB}MiB"', "[shutdown]", 'deadline = "0s"']) as node:
        set_up(node, o)
        if o.real_time:
            first()
        print(json.dumps(measure(node, o), indent=1))


if __name__ == "__main__":
    sys.exit(main())
