"""A QUIC server and a scripted QUIC client, on aioquic.

    peer.py serve HOST CERTIFICATE KEY LABEL [retry] [resets] [server-id=HEX]
    peer.py client

The server prints its port, and answers every stream with its label. The client reads one command a line, which
is a method of `Client` with its arguments, and prints one line for each.
"""

import asyncio
import os
import select
import socket
import ssl
import sys
import time
import types

import aioquic.quic.connection
from aioquic.asyncio import QuicConnectionProtocol, serve
from aioquic.asyncio.server import QuicServer
from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.packet import QuicProtocolVersion

ALPN = "label"
IDLE_SECONDS = 600
DEADLINE_SECONDS = 45
# No other random value of aioquic has this length.
SERVER_CONNECTION_ID_BYTES = 13
# The client's library must not see its paths change.
PEER = ("server", 1)
# The token that all servers with the option `resets` have for every connection, as if they shared a reset key.
RESET_TOKEN = b"shared reset key"


def use_server_id(server_id: bytes) -> None:
    """Makes aioquic issue plaintext QUIC-LB connection IDs, for which it has no setting."""

    def urandom(count: int) -> bytes:
        if count != SERVER_CONNECTION_ID_BYTES:
            return os.urandom(count)
        return bytes([count - 1]) + server_id + os.urandom(count - 1 - len(server_id))

    aioquic.quic.connection.os = types.SimpleNamespace(urandom=urandom)


def send_stateless_resets(server: QuicServer) -> None:
    """Makes the server answer short headers with an unknown ID, which aioquic ignores."""
    receive = server.datagram_received

    def receive_or_reset(data: bytes, address: tuple[str, int]) -> None:
        if data[0] & 0x80 or data[1 : 1 + SERVER_CONNECTION_ID_BYTES] in server._protocols:
            receive(data, address)
        else:
            server._transport.sendto(b"\x40" + os.urandom(8) + RESET_TOKEN, address)

    server.datagram_received = receive_or_reset


async def run_server(host: str, certificate: str, key: str, label: str, *options: str) -> None:
    class Labelled(QuicConnectionProtocol):
        def quic_event_received(self, event: events.QuicEvent) -> None:
            if isinstance(event, events.StreamDataReceived) and event.end_stream:
                self._quic.send_stream_data(event.stream_id, label.encode(), end_stream=True)

    for option in options:
        if option.startswith("server-id="):
            use_server_id(bytes.fromhex(option.partition("=")[2]))
    configuration = QuicConfiguration(
        is_client=False,
        alpn_protocols=[ALPN],
        idle_timeout=IDLE_SECONDS,
        connection_id_length=SERVER_CONNECTION_ID_BYTES,
    )
    configuration.load_cert_chain(certificate, key)
    tickets = {}
    server = await serve(
        host,
        0,
        configuration=configuration,
        create_protocol=Labelled,
        retry="retry" in options,
        session_ticket_fetcher=tickets.get,
        session_ticket_handler=lambda ticket: tickets.update({ticket.ticket: ticket}),
    )
    if "resets" in options:
        send_stateless_resets(server)
    print(server._transport.get_extra_info("sockname")[1], flush=True)
    await asyncio.Future()


def new_connection(name: str, options: tuple[str, ...], tickets: dict) -> QuicConnection:
    configuration = QuicConfiguration(
        alpn_protocols=[ALPN],
        server_name=None if name == "-" else name,
        verify_mode=ssl.CERT_NONE,
        idle_timeout=IDLE_SECONDS,
    )
    if "v2" in options:
        configuration.supported_versions = [QuicProtocolVersion.VERSION_2]
    if "unknown-version" in options:
        configuration.supported_versions = [0x1A2A3A4A, QuicProtocolVersion.VERSION_1]
    if "large" in options:
        configuration.alpn_protocols += [f"{number:0200}" for number in range(12)]
    if "early" in options:
        configuration.session_ticket = tickets[name]
    connection = QuicConnection(
        configuration=configuration, session_ticket_handler=lambda ticket: tickets.update({name: ticket})
    )
    connection.connect(PEER, time.monotonic())
    return connection


class Client:
    def __init__(self) -> None:
        self.accepts_resets = True
        self.sockets: dict[str, socket.socket] = {}
        self.closed: list[socket.socket] = []
        self.targets: dict[str, tuple[str, int]] = {}
        self.connections: dict[str, tuple[QuicConnection, str]] = {}
        self.tickets: dict = {}
        self.early_data_accepted = False

    def bind(self, sock: str, source: str, target: str) -> str:
        """Creates a socket, or replaces it as a NAT would. The old one stays bound, so its port is not reused."""
        self.closed += [self.sockets[sock]] if sock in self.sockets else []
        self.sockets[sock] = socket.socket(socket.AF_INET6 if ":" in source else socket.AF_INET, socket.SOCK_DGRAM)
        self.sockets[sock].bind((source, 0))
        return self.via(sock, target)

    def via(self, sock: str, target: str) -> str:
        """Sends a socket's datagrams to another node."""
        host, _, port = target.rpartition(":")
        self.targets[sock] = (host.strip("[]"), int(port))
        return ("[{}]:{}" if ":" in host else "{}:{}").format(*self.sockets[sock].getsockname())

    def hello(self, key: str, sock: str, name: str, *options: str) -> str:
        """Sends a first flight, last datagram first. With `partial`, its first datagram is lost."""
        connection = new_connection(name, options, self.tickets)
        self.connections[key] = (connection, sock)
        flight = connection.datagrams_to_send(time.monotonic())
        for datagram, _ in reversed(flight[1:] if "partial" in options else flight):
            self.sockets[sock].sendto(datagram, self.targets[sock])
        return str(len(flight))

    def connect(self, key: str, sock: str, name: str, *options: str) -> str:
        """Connects and returns the server's label. With `early`, the request is sent as early data."""
        if "early" in options:
            self.connections[key] = (new_connection(name, options, self.tickets), sock)
            label = self.ask(key)
            return label if self.early_data_accepted else "early data was rejected"
        self.hello(key, sock, name, *options)
        self.run(key, lambda event: isinstance(event, events.HandshakeCompleted))
        # The second round trip brings the ticket and spare connection IDs.
        self.ask(key)
        return self.ask(key)

    def switch(self, key: str) -> str:
        """Takes a connection ID that has not been on the wire."""
        connection, _ = self.connections[key]
        before = connection._peer_cid.cid
        connection.change_connection_id()
        return "switched" if connection._peer_cid.cid != before else "no spare connection ID"

    def ignore_resets(self) -> str:
        """From now on the servers are taken to have a reset key each."""
        self.accepts_resets = False
        return "ignored"

    def ask(self, key: str) -> str:
        """Returns the server's label."""
        connection, _ = self.connections[key]
        stream = connection.get_next_available_stream_id()
        connection.send_stream_data(stream, b"?", end_stream=True)
        event = self.run(key, lambda event: isinstance(event, events.StreamDataReceived) and event.stream_id == stream)
        return event.data.decode()

    def tell(self, key: str) -> str:
        """Sends a request once, and waits for no answer."""
        connection, sock = self.connections[key]
        connection.send_stream_data(connection.get_next_available_stream_id(), b"?", end_stream=True)
        for datagram, _ in connection.datagrams_to_send(time.monotonic()):
            self.sockets[sock].sendto(datagram, self.targets[sock])
        return "sent"

    def run(self, key: str, is_awaited) -> events.QuicEvent:
        connection, sock = self.connections[key]
        deadline = time.monotonic() + DEADLINE_SECONDS
        while time.monotonic() < deadline:
            for datagram, _ in connection.datagrams_to_send(time.monotonic()):
                self.sockets[sock].sendto(datagram, self.targets[sock])
            while event := connection.next_event():
                if isinstance(event, events.HandshakeCompleted):
                    self.early_data_accepted = event.early_data_accepted
                if isinstance(event, events.ConnectionTerminated):
                    raise ConnectionError(event)
                if is_awaited(event):
                    return event
            if select.select([self.sockets[sock]], [], [], 0.05)[0]:
                datagram = self.sockets[sock].recv(65536)
                if self.accepts_resets and datagram.endswith(RESET_TOKEN):
                    raise ConnectionResetError(key)
                for other, _ in (pair for pair in self.connections.values() if pair[1] == sock):
                    other.receive_datagram(datagram, PEER, time.monotonic())
            elif connection.get_timer() <= time.monotonic():
                connection.handle_timer(time.monotonic())
        raise TimeoutError(f"connection {key} got no answer")


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        asyncio.run(run_server(*sys.argv[2:]))
    else:
        client = Client()
        for line in sys.stdin:
            command, *arguments = line.split()
            print(getattr(client, command)(*arguments), flush=True)
