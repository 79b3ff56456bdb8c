"""The endpoint and the client of `make demo-lab`: `serve ADDRESS PORT` or `watch ADDRESS PORT`.

PORT names the node that a connection came through, and the next port serves an endless download.
"""

import contextlib
import hashlib
import os
import socket
import sys
import threading
import time

BLOCK_BYTES = 65536
DIGEST_BYTES = hashlib.sha256().digest_size
# After the start and after each failover, the download reports once it has received this many more blocks.
REPORT_BLOCKS = 128


def say(line: str) -> None:
    """Prints a line with one write, so that the lines of two threads do not mix."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def send_blocks(connection: socket.socket) -> None:
    """Sends random blocks, each followed by the SHA-256 of all blocks so far."""
    checksum = hashlib.sha256()
    with connection, contextlib.suppress(OSError):
        while True:
            block = os.urandom(BLOCK_BYTES)
            checksum.update(block)
            connection.sendall(block + checksum.digest())
            time.sleep(0.01)


def serve_downloads(address: tuple[str, int]) -> None:
    """Serves each download on its own thread."""
    with socket.create_server(address) as server:
        while True:
            threading.Thread(target=send_blocks, args=(server.accept()[0],), daemon=True).start()


def serve(address: tuple[str, int]) -> None:
    """Tells each connection which node it came through: the last digit of the NAT source address."""
    threading.Thread(target=serve_downloads, args=((address[0], address[1] + 1),), daemon=True).start()
    with socket.create_server(address) as server:
        while True:
            connection, (source, _) = server.accept()
            with connection, contextlib.suppress(OSError):
                connection.sendall(f"box-{source[-1]}".encode())


def verify_blocks(connection: socket.socket, moved: threading.Event) -> str:
    """Receives blocks until the download fails, and returns why."""
    checksum, blocks, report_at = hashlib.sha256(), 0, REPORT_BLOCKS
    state, received_at, pause = "is running", time.monotonic(), 0.0
    with connection.makefile("rb") as stream:
        while len(data := stream.read(BLOCK_BYTES + DIGEST_BYTES)) == BLOCK_BYTES + DIGEST_BYTES:
            checksum.update(data[:BLOCK_BYTES])
            if checksum.digest() != data[BLOCK_BYTES:]:
                return f"wrong SHA-256 after {blocks * BLOCK_BYTES} bytes"
            now = time.monotonic()
            blocks, pause, received_at = blocks + 1, max(pause, now - received_at), now
            if moved.is_set():
                moved.clear()
                state, report_at = "continues on the same connection", blocks + REPORT_BLOCKS
            if blocks == report_at:
                mebibytes = blocks * BLOCK_BYTES >> 20
                say(f"the download {state}: {mebibytes} MiB, SHA-256 verified, longest pause {pause:.2f} s")
                pause = 0.0
    return "the connection was closed"


def download(address: tuple[str, int], moved: threading.Event) -> None:
    """Downloads over one connection, and never reconnects."""
    try:
        with socket.create_connection(address, timeout=60) as connection:
            failure = verify_blocks(connection, moved)
    except OSError as error:
        failure = str(error)
    say(f"the download failed: {failure}")


def watch(address: tuple[str, int]) -> None:
    """Starts the download once traffic flows, and prints a line whenever new connections go through another node."""
    node, answered, moved = "", time.monotonic(), threading.Event()
    while True:
        try:
            with socket.create_connection(address, timeout=0.05) as connection:
                found = connection.recv(16).decode()
        except OSError:
            found = ""
        if found:
            if not node:
                say(f"traffic flows through {found}")
                threading.Thread(target=download, args=((address[0], address[1] + 1), moved), daemon=True).start()
            elif found != node:
                say(f"traffic flows through {found}, {time.monotonic() - answered:.2f} s after the last answer")
                moved.set()
            node, answered = found, time.monotonic()
        time.sleep(0.05)


if __name__ == "__main__":
    {"serve": serve, "watch": watch}[sys.argv[1]]((sys.argv[2], int(sys.argv[3])))
