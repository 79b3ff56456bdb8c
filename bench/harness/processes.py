"""Starts, measures and stops proxies and the load generator."""

import contextlib
import ctypes
import json
import os
import resource
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

ROOT = Path(__file__).resolve().parents[2]
# Where bench/run.sh builds the load generator and sozu.
BUILD = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "bench"
LOAD = BUILD / "release/gwb-load"
NOFILE = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
PR_SET_PDEATHSIG = 1

Json = dict[str, Any]


def prepare_child() -> None:
    """Gives a child its own session and all file descriptors, and has the kernel kill it when this process dies."""
    os.setsid()
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    resource.setrlimit(resource.RLIMIT_NOFILE, (NOFILE, NOFILE))


class Run:
    """A started program and every process of its session."""

    def __init__(self, argv: Sequence[str], log: Path) -> None:
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                argv, stdout=output, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, preexec_fn=prepare_child
            )
        self.pid = self.process.pid

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def pids(self) -> list[int]:
        """The live processes of the session."""
        found = []
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError, ValueError):
                state, _, _, session = Path(f"/proc/{name}/stat").read_text().rpartition(")")[2].split()[:4]
                if int(session) == self.pid and state != "Z":
                    found.append(int(name))
        return sorted(found)

    def memory(self) -> tuple[int, int]:
        """RSS and PSS in bytes, summed over the session."""
        sums = {"Rss:": 0, "Pss:": 0}
        for pid in self.pids():
            with contextlib.suppress(OSError):
                for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
                    key, value = line.split()[:2]
                    if key in sums:
                        sums[key] += int(value) * 1024
        return sums["Rss:"], sums["Pss:"]

    def stop(self) -> None:
        """Terminates the session, and kills what is left after 0.3 s."""
        for number, timeout in ((signal.SIGTERM, 0.3), (signal.SIGKILL, 3)):
            for pid in self.pids():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
            deadline = time.monotonic() + timeout
            while self.pids() and time.monotonic() < deadline:
                time.sleep(0.01)
        self.process.wait()


def load_argv(command: str, **options: object) -> list[str]:
    """The load generator's command line; `pid_proxy=1` becomes `--pid-proxy 1`."""
    argv = [str(LOAD), command]
    for key, value in options.items():
        argv += ["--" + key.replace("_", "-"), str(value)]
    return argv


def last_json(output: str) -> Json:
    """The result that the load generator prints as its last line."""
    result: Json = json.loads(output.strip().rpartition("\n")[2])
    return result


def load(command: str, **options: object) -> Json:
    """Runs the load generator to its end."""
    argv = load_argv(command, **options)
    done = subprocess.run(argv, capture_output=True, text=True, timeout=90, preexec_fn=prepare_child)
    if done.returncode:
        raise RuntimeError(f"{' '.join(argv)}: {done.stderr.strip()[-300:]}")
    return last_json(done.stdout)


class BackgroundLoad:
    """The load generator in the background, once it has printed its first line."""

    def __init__(self, command: str, **options: object) -> None:
        argv, pipe = load_argv(command, **options), subprocess.PIPE
        self.process = subprocess.Popen(argv, stdin=pipe, stdout=pipe, text=True, preexec_fn=prepare_child)
        assert self.process.stdout
        self.output = self.process.stdout
        self.first_line = self.output.readline()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def finish(self) -> str:
        """Sends a line, which ends the commands that wait for one, and returns the remaining output."""
        assert self.process.stdin
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), b"\n")
        return self.output.read()


def connect(address: str) -> socket.socket:
    """A TCP connection to HOST:PORT with a timeout of one second."""
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), 1)


def wait_tcp(address: str, timeout: float = 30) -> None:
    """Waits until the address accepts connections."""
    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError), connect(address):
            return
        time.sleep(0.005)
    raise RuntimeError(f"nothing listens on {address} after {timeout} s")
