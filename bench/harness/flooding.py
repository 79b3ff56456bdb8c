"""The programs of the flood benchmark. Arguments: `serve`, or `send KIND TARGET PORT MAC SECONDS`."""

import asyncio
import ctypes
import ipaddress
import json
import socket
import struct
import sys
import time
from pathlib import Path

from harness.topology import ECHO_PORT, SOURCE_PORT, SUBNET

# The spoofed sources. Every host routes them to a sink.
SPOOFED = ipaddress.IPv4Network("198.19.0.0/16")
SYN, ACK = 2, 16
# The TCP flags of the packets that each source sends; 0 stands for a UDP datagram.
KINDS = {"SYN": [SYN], "SYN and ACK": [SYN, ACK], "ACK": [ACK], "UDP": [0]}
# The shortest Ethernet frame, in 16-bit words, and the places of the source port and the TCP window in it.
FRAME_WORDS, PORT_WORD, WINDOW_WORD = 30, 17, 24
BATCH, MAX_PACKETS, MAX_SECONDS = 1024, 100_000_000, 60
IOVEC, MESSAGE = struct.Struct("PN"), struct.Struct("PIPNPNi4xI4x")


def checksum(data: bytes) -> bytes:
    """The Internet checksum."""
    return (0xFFFF - int.from_bytes(data) % 0xFFFF).to_bytes(2)


def frame(link: bytes, addresses: bytes, port: int, flags: int) -> bytes:
    """A frame whose checksums hold as long as its source port and its window add up to 0xffff."""
    if flags:
        segment = struct.pack("!HHIIBBH", 0, port, 100 if flags == SYN else 101, 0x5EED, 0x50, flags, 0xFFFF)
        segment += checksum(addresses + struct.pack("!HH", 6, 20) + segment) + bytes(2)
    else:
        segment = struct.pack("!HHHH", 0, port, 20, 0) + bytes(12)
    header = struct.pack("!BBHHHBB", 0x45, 0, 40, 0, 0x4000, 64, 6 if flags else 17)
    return (link + header + checksum(header + addresses) + addresses + segment).ljust(2 * FRAME_WORDS, b"\0")


def send(kind: str, target: str, port: int, mac: str, seconds: float) -> None:
    """Floods from this thread, each time with a new tuple. Prints a line at the start, and the result at the end."""
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    has_default_route = any(route.split()[1] == "00000000" for route in routes)
    if has_default_route or ipaddress.IPv4Address(target) not in ipaddress.IPv4Network(SUBNET):
        raise SystemExit("a flood runs only inside the benchmark's network namespaces")
    sender = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    sender.bind(("eth0", 0))
    link = bytes.fromhex(mac.replace(":", "")) + sender.getsockname()[4] + b"\x08\x00"
    pairs = (source.packed + socket.inet_aton(target) for source in SPOOFED)
    frames = bytearray().join(frame(link, pair, port, flags) for pair in pairs for flags in KINDS[kind])
    size, words = 2 * FRAME_WORDS, memoryview(frames).cast("H")
    count, start = len(frames) // size, ctypes.addressof(ctypes.c_char.from_buffer(frames))
    vectors = ctypes.create_string_buffer(b"".join(IOVEC.pack(start + size * index, size) for index in range(count)))
    places = range(ctypes.addressof(vectors), ctypes.addressof(vectors) + IOVEC.size * count, IOVEC.size)
    messages = ctypes.create_string_buffer(b"".join(MESSAGE.pack(0, 0, place, 1, 0, 0, 0, 0) for place in places))
    sendmmsg = ctypes.CDLL(None).sendmmsg
    print(flush=True)
    sent, batches, began, cpu = 0, 0, time.monotonic(), time.process_time()
    while time.monotonic() < began + min(seconds, MAX_SECONDS) and sent < MAX_PACKETS:
        rounds, first = divmod(batches * BATCH, count)
        if not first:
            for word, value in ((PORT_WORD, 1024 + rounds), (WINDOW_WORD, 0xFFFF - 1024 - rounds)):
                words[word::FRAME_WORDS] = memoryview(value.to_bytes(2) * count).cast("H")
        sent += max(0, sendmmsg(sender.fileno(), ctypes.byref(messages, first * MESSAGE.size), BATCH, 0))
        batches += 1
    print(json.dumps({"packets": sent, "wall_s": time.monotonic() - began, "cpu_s": time.process_time() - cpu}))


class Echo(asyncio.Protocol):
    """Greets a TCP client with one byte, and then echoes."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Speaks first."""
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        transport.write(b"!")

    def data_received(self, data: bytes) -> None:
        """Echoes."""
        self.transport.write(data)


async def serve() -> None:
    """Serves TCP on both ports, and answers datagrams."""
    loop = asyncio.get_running_loop()
    for port in (ECHO_PORT, SOURCE_PORT):
        await loop.create_server(Echo, "0.0.0.0", port, backlog=4096)
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind(("0.0.0.0", ECHO_PORT))
    loop.add_reader(datagrams, lambda: datagrams.sendto(*datagrams.recvfrom(64)))
    await loop.create_future()


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        asyncio.run(serve())
    else:
        send(sys.argv[2], sys.argv[3], int(sys.argv[4]), sys.argv[5], float(sys.argv[6]))
