"""The servers and clients of night.sh, in as many processes as the limit on file descriptors needs.

Each line of standard input is a step, `open` or `check`. The answer is one line, which begins with `ok:`
if no connection has failed.
"""

import asyncio
import multiprocessing
import resource
import signal
import sys
from multiprocessing.connection import Connection

PROCESSES = 12
LISTENER = ("192.0.2.100", 7)
CONCURRENCY = 20
# After so many failures a client gives up, because each may take the whole timeout.
MAX_FAILURES = 20
TIMEOUT_SECONDS = 60

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def serve(number: int) -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(100):
                writer.write(data)
        except OSError:
            pass
        writer.close()

    server = await asyncio.start_server(echo, "192.0.2.254", 7000 + number, backlog=4096)
    await server.serve_forever()


async def run_step(number: int, count: int, connections: dict[int, Streams]) -> tuple[int, list[str]]:
    """Opens the connections that are missing, and echoes a line on each. Returns the successes and the errors."""
    indexes = iter(range(count))
    echoed = 0
    errors: list[str] = []

    async def work() -> None:
        nonlocal echoed
        for index in indexes:
            try:
                if index not in connections:
                    own = (f"192.0.2.{201 + number}", 10000 + index)
                    opening = asyncio.open_connection(*LISTENER, local_addr=own)
                    connections[index] = await asyncio.wait_for(opening, TIMEOUT_SECONDS)
                reader, writer = connections[index]
                writer.write(b"hello\n")
                await asyncio.wait_for(reader.readexactly(6), TIMEOUT_SECONDS)
                echoed += 1
            except (OSError, EOFError) as error:
                errors.append(repr(error))
            if len(errors) >= MAX_FAILURES:
                return

    await asyncio.gather(*(work() for _ in range(CONCURRENCY)))
    return echoed, errors


def run_server(number: int) -> None:
    asyncio.run(serve(number))


def run_client(number: int, count: int, parent: Connection) -> None:
    loop = asyncio.new_event_loop()
    connections: dict[int, Streams] = {}
    while parent.recv():
        parent.send(loop.run_until_complete(run_step(number, count, connections)))


def main() -> None:
    count = int(sys.argv[1]) // PROCESSES
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    clients = []
    for number in range(PROCESSES):
        near, far = multiprocessing.Pipe()
        multiprocessing.Process(target=run_server, args=(number,), daemon=True).start()
        multiprocessing.Process(target=run_client, args=(number, count, far), daemon=True).start()
        clients.append(near)
    # An exit, unlike the signal's default action, also ends the child processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    for step in sys.stdin:
        echoed = 0
        errors = set()
        # One at a time, so that the load leaves the nodes some CPU.
        for client in clients:
            client.send(step)
            successes, failures = client.recv()
            echoed += successes
            errors.update(failures)
        verdict = "ok" if echoed == count * PROCESSES else f"FAILED with {sorted(errors)}"
        print(f"{verdict}: {echoed} connections echo", flush=True)


if __name__ == "__main__":
    main()
