"""A gRPC server, and the gRPC and libpq clients of the ALPN test."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import psycopg


def serve(plain, secure, certificate, key):
    method = grpc.unary_unary_rpc_method_handler(lambda request, _: request[::-1])
    handler = grpc.method_handlers_generic_handler("test.Text", {"Reverse": method})
    server = grpc.server(ThreadPoolExecutor(2), handlers=[handler])
    server.add_insecure_port(plain)
    pair = (Path(key).read_bytes(), Path(certificate).read_bytes())
    server.add_secure_port(secure, grpc.ssl_server_credentials([pair]))
    server.start()
    server.wait_for_termination()


def call(address, name, ca):
    credentials = grpc.ssl_channel_credentials(Path(ca).read_bytes())
    with grpc.secure_channel(address, credentials, [("grpc.ssl_target_name_override", name)]) as channel:
        print(channel.unary_unary("/test.Text/Reverse")(b"PING").decode())


def query(address, name, ca):
    host, port = address.split(":")
    tls = {"sslmode": "verify-full", "sslrootcert": ca, "sslnegotiation": "direct", "gssencmode": "disable"}
    with psycopg.connect(
        host=name, hostaddr=host, port=port, user="postgres", password="guideway", **tls
    ) as connection:
        print(connection.execute("SELECT 6 * 7").fetchone()[0])


if __name__ == "__main__":
    {"serve": serve, "grpc": call, "postgres": query}[sys.argv[1]](*sys.argv[2:])
