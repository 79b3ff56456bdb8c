"""An HTTP/3 server and client for one file, on aioquic.

http3.py serve HOST PORT CERTIFICATE KEY FILE
http3.py download HOST PORT FILE
"""

import asyncio
import ssl
import sys
from pathlib import Path

from aioquic.asyncio import QuicConnectionProtocol, connect, serve
from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import QuicEvent

IDLE_SECONDS = 300
REQUEST = [(b":method", b"GET"), (b":scheme", b"https"), (b":authority", b"localhost"), (b":path", b"/file")]


class Peer(QuicConnectionProtocol):
    """Answers each request with `content`, and collects the body of a response."""

    content = b""

    def __init__(self, *arguments, **options) -> None:
        super().__init__(*arguments, **options)
        self.http = H3Connection(self._quic)
        self.body = bytearray()
        self.complete = asyncio.Event()

    def quic_event_received(self, event: QuicEvent) -> None:
        for message in self.http.handle_event(event):
            if isinstance(message, HeadersReceived) and (b":method", b"GET") in message.headers:
                self.http.send_headers(message.stream_id, [(b":status", b"200")])
                self.http.send_data(message.stream_id, self.content, end_stream=True)
            elif isinstance(message, DataReceived):
                self.body += message.data
                if message.stream_ended:
                    self.complete.set()

    async def get(self) -> bytes:
        self.http.send_headers(self._quic.get_next_available_stream_id(), REQUEST, end_stream=True)
        self.transmit()
        await self.complete.wait()
        return bytes(self.body)


async def run_server(host: str, port: str, certificate: str, key: str) -> None:
    configuration = QuicConfiguration(is_client=False, alpn_protocols=H3_ALPN, idle_timeout=IDLE_SECONDS)
    configuration.load_cert_chain(certificate, key)
    await serve(host, int(port), configuration=configuration, create_protocol=Peer)
    await asyncio.Future()


async def download(host: str, port: str) -> bytes:
    configuration = QuicConfiguration(
        alpn_protocols=H3_ALPN, server_name="localhost", verify_mode=ssl.CERT_NONE, idle_timeout=IDLE_SECONDS
    )
    async with connect(host, int(port), configuration=configuration, create_protocol=Peer) as peer:
        return await peer.get()


if __name__ == "__main__":
    command, *parameters, file = sys.argv[1:]
    if command == "serve":
        Peer.content = Path(file).read_bytes()
        asyncio.run(run_server(*parameters))
    else:
        Path(file).write_bytes(asyncio.run(download(*parameters)))
