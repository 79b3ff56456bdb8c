"""The endpoint and the client of `make demo-lab`: `serve ADDRESS PORT` or `watch ADDRESS PORT`."""

import contextlib
import socket
import sys
import time


def serve(address: tuple[str, int]) -> None:
    """Tells each connection which node it came through."""
    with socket.create_server(address) as server:
        while True:
            connection, (node, _) = server.accept()
            with connection, contextlib.suppress(OSError):
                connection.sendall(f"box-{node.rsplit('.', 1)[1]}".encode())


def watch(address: tuple[str, int]) -> None:
    """Prints a line whenever connections go through another node."""
    node, answered = "", time.monotonic()
    while True:
        try:
            with socket.create_connection(address, timeout=0.05) as connection:
                found = connection.recv(16).decode()
        except OSError:
            found = ""
        if found:
            if found != node:
                gap = f", {time.monotonic() - answered:.2f} s after the last answer" if node else ""
                print(f"traffic flows through {found}{gap}", flush=True)
            node, answered = found, time.monotonic()
        time.sleep(0.05)


if __name__ == "__main__":
    {"serve": serve, "watch": watch}[sys.argv[1]]((sys.argv[2], int(sys.argv[3])))
