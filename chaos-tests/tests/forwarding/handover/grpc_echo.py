"""A gRPC stream over TLS.

`serve PORT CERTIFICATE KEY` echoes, and `call TARGET CERTIFICATE NAME` prints the number of each echo.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path

import grpc


def serve(port, certificate, key):
    echo = grpc.stream_stream_rpc_method_handler(lambda requests, _: iter(requests))
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("test.Echo", {"Stream": echo})])
    pair = (Path(key).read_bytes(), Path(certificate).read_bytes())
    server.add_secure_port(f"[::]:{port}", grpc.ssl_server_credentials([pair]))
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()


def message(number):
    return str(number).encode() * 500


def requests():
    for number in count():
        yield message(number)
        time.sleep(0.1)


def call(target, certificate, name):
    credentials = grpc.ssl_channel_credentials(Path(certificate).read_bytes())
    options = [("grpc.ssl_target_name_override", name), ("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)]
    stream = grpc.secure_channel(target, credentials, options).stream_stream("/test.Echo/Stream")
    for number, echo in enumerate(stream(requests())):
        assert echo == message(number)
        print(number, flush=True)


{"serve": serve, "call": call}[sys.argv[1]](*sys.argv[2:])
