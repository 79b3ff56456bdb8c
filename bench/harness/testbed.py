"""The network namespace, the backend and one running proxy."""

import ctypes
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.processes import LOAD, NOFILE, Json, Run, load, load_argv, wait_tcp
from harness.proxy import Proxy, Route, Spec

LISTEN = "127.0.0.1:8000"
ECHO, SOURCE, STATS = "127.0.1.1:9000", "127.0.1.1:9001", "127.0.1.1:9099"
# By server name: the byte that a TLS backend responds with, and its address.
SNI = {
    "a.gwb.test": ("A", "127.0.1.1:9011"),
    "b.gwb.test": ("B", "127.0.1.1:9012"),
    "c.gwb.test": ("C", "127.0.1.1:9013"),
}
SNI_BACKENDS = {name: [address] for name, (_, address) in SNI.items()}
NAMES = ",".join(f"{identity}@{name}" for name, (identity, _) in SNI.items())
# A single-process proxy needs two file descriptors per connection.
IDLE = min(10000, (NOFILE - 500) // 2)
CLONE_NEWNET = 0x40000000


@contextmanager
def isolated(congestion_control: str = "reno") -> Iterator[Path]:
    """Moves this process into a new network namespace, and yields a temporary directory with a TLS certificate."""
    if not LOAD.exists():
        sys.exit(f"{LOAD} is missing; start the benchmark with bench/run.sh, which builds it")
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        sys.exit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}; run as root")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for key, value in {
        "ipv4/ip_local_port_range": "20000 65535",
        "core/somaxconn": "16384",
        "ipv4/tcp_max_syn_backlog": "16384",
        "ipv4/tcp_congestion_control": congestion_control,
    }.items():
        try:
            Path("/proc/sys/net", key).write_text(value)
        except OSError as error:
            print(f"warning: cannot set net/{key} to {value}: {error.strerror}", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="gwb-") as name:
        request = "openssl req -x509 -nodes -subj /CN=gwb.test -newkey ec -pkeyopt ec_paramgen_curve:prime256v1"
        files = ["-keyout", "key.pem", "-out", "cert.pem"]
        subprocess.run([*request.split(), *files], cwd=name, check=True, capture_output=True)
        yield Path(name)


@contextmanager
def start_backend(directory: Path) -> Iterator[Run]:
    """One process with all backends: TCP echo, bulk source, UDP echo and TLS."""
    tls = ",".join("@".join(server) for server in SNI.values())
    cert, key = directory / "cert.pem", directory / "key.pem"
    argv = load_argv("backend", echo=ECHO, source=SOURCE, udp=ECHO, stats=STATS, cert=cert, key=key, tls=tls)
    with Run(argv, directory / "backend.log") as backend:
        wait_tcp(STATS)
        yield backend


@dataclass
class Testbed:
    """A backend and a freshly started proxy. `proxy` is None for the peer `direct`."""

    spec: Spec
    backend: Run
    proxy: Run | None

    def destination(self) -> dict[str, str]:
        """The load generator's options that say where to connect."""
        if self.proxy:
            return {"dst": LISTEN, "names": NAMES}
        if self.spec.mode == "sni":
            name, (identity, address) = next(iter(SNI.items()))
            return {"dst": address, "names": f"{identity}@{name}", "direct": "1"}
        return {"dst": self.spec.routes[0].backends[0]}

    def load(self, command: str, **options: object) -> Json:
        """Runs the load generator, which also measures the CPU time of proxy and backend."""
        proxy = ",".join(map(str, self.proxy.pids())) if self.proxy else ""
        return load(command, pid_proxy=proxy, pid_backend=self.backend.pid, **self.destination(), **options)

    def memory(self) -> tuple[int, int]:
        """RSS and PSS of the proxy."""
        return self.proxy.memory() if self.proxy else (0, 0)


@dataclass
class Trial:
    """One round of one peer."""

    peer: Proxy
    directory: Path
    # Length of the measured window; 0 means the figure's default.
    seconds: float

    @contextmanager
    def start(
        self,
        mode: str,
        backends: tuple[str, ...] = (ECHO,),
        health: dict[str, int] | None = None,
        redispatch: bool = True,
    ) -> Iterator[Testbed]:
        """Starts the backend and the proxy, and stops both afterwards."""
        with ExitStack() as stack:
            work = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.directory)))
            route = Route(LISTEN, list(backends), SNI_BACKENDS if mode == "sni" else None)
            spec = Spec(mode, [route], work, maxconn=IDLE + 50, health=health, redispatch=redispatch)
            backend, proxy = stack.enter_context(start_backend(self.directory)), None
            if not self.peer.direct:
                self.peer.write(spec)
                proxy = stack.enter_context(Run(self.peer.argv(spec), work / "log"))
                wait_ready(proxy, spec)
            yield Testbed(spec, backend, proxy)


def wait_ready(proxy: Run, spec: Spec) -> None:
    """Waits for a TCP listener; a UDP proxy gets a fixed 0.8 s."""
    try:
        if spec.mode != "udp":
            wait_tcp(LISTEN)
        time.sleep(0.8 if spec.mode == "udp" else 0.2)
        if proxy.process.poll() is not None:
            raise RuntimeError("the proxy exited")
    except RuntimeError as error:
        log = (spec.work / "log").read_text(errors="replace")[-300:]
        raise RuntimeError(f"{error}: {log}") from error
