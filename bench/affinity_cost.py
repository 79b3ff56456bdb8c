#!/usr/bin/env python3
"""The Raft log and the memory that clients with ClientIP affinity cost, for each replication mode.

Each run starts three nodes with `guideway demo` on loopback. Every client connects once, from an address of its own,
through one of the nodes. Prints one JSON object for each run, with the growth on the first node.
"""

import argparse
import ipaddress
import json
import os
import socket
import struct
import threading
from typing import Any

from cluster import BACKEND, GATEWAY, ROUTE, Api, Demo, backend, counter, gateway, resident_mib, route, wait

PORT = 20000
POLICY = "/apis/guideway.dev/v1alpha1/namespaces/default/backendtrafficpolicies"
FIRST_CLIENT = ipaddress.IPv4Address("127.32.0.1")


def serve(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as connection:
            connection.sendall(b"e")


def visit(node: dict[str, Any], client: str) -> bool:
    try:
        with socket.create_connection((node["address"], PORT), 10, (client, 0)) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            return connection.recv(1) == b"e"
    except OSError:
        return False


def expose(node: dict[str, Any], endpoints: list[tuple[str, int]], replication: str) -> None:
    api = Api(node["api"])  # type: ignore[no-untyped-call]
    target = {"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": f"r{PORT}"}
    affinity = {"type": "ClientIP", "replication": replication}
    policy = {"metadata": {"name": "sticky"}, "spec": {"targetRefs": [target], "affinity": affinity}}
    api.call("POST", POLICY, {"apiVersion": "guideway.dev/v1alpha1", "kind": "BackendTrafficPolicy", **policy})  # type: ignore[no-untyped-call]
    api.call("POST", BACKEND, backend(PORT, endpoints))  # type: ignore[no-untyped-call]
    api.call("POST", ROUTE, route(PORT, 0))  # type: ignore[no-untyped-call]
    api.call("POST", GATEWAY, gateway(0, [PORT]))  # type: ignore[no-untyped-call]


def usage(node: dict[str, Any]) -> dict[str, float]:
    return {
        "pins": counter(node, "guideway_node_pins"),  # type: ignore[no-untyped-call]
        "log_bytes": counter(node, "guideway_consensus_log_bytes"),  # type: ignore[no-untyped-call]
        "resident_mib": resident_mib(node["pid"]),  # type: ignore[no-untyped-call]
    }


def measure(binary: str, replication: str, clients: int, endpoints: list[tuple[str, int]]) -> dict[str, float]:
    with Demo(binary, "127.31.0.1") as cluster:  # type: ignore[no-untyped-call]
        nodes = cluster["nodes"]
        expose(nodes[0], endpoints, replication)
        wait("every node serves", lambda: all(visit(node, "127.0.0.1") for node in nodes))  # type: ignore[no-untyped-call]
        before = usage(nodes[0])
        for number in range(clients):
            if not visit(nodes[number % len(nodes)], str(FIRST_CLIENT + number)):
                raise RuntimeError(f"client {number} got no response")
        if replication == "Always":
            wait("every client has a pin", lambda: counter(nodes[0], "guideway_node_pins") >= clients)  # type: ignore[no-untyped-call]
        return {name: round(value - before[name], 1) for name, value in usage(nodes[0]).items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=100_000)
    arguments = parser.parse_args()
    binary = os.environ.get("GUIDEWAY_BIN", "target/release/guideway")
    listeners = [socket.create_server((f"127.31.1.{last}", 0)) for last in (1, 2, 3)]
    for listener in listeners:
        threading.Thread(target=serve, args=(listener,), daemon=True).start()
    endpoints = [listener.getsockname() for listener in listeners]
    for replication in ("OnChange", "Always"):
        growth = measure(binary, replication, arguments.clients, endpoints)
        print(json.dumps({"replication": replication, **growth}), flush=True)


if __name__ == "__main__":
    main()
