"""The interface of a proxy plug-in. A file in bench/plugin/ defines `PEERS`, a list of `Proxy` objects."""

import copy
import importlib.util
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from harness.processes import ROOT, Run


@dataclass
class Route:
    """One listener and its backends, all as HOST:PORT."""

    listen: str
    backends: list[str]
    # In mode "sni": the backends of each server name, in place of `backends`.
    sni: dict[str, list[str]] | None = None


@dataclass
class Spec:
    """What a proxy must be configured to do."""

    # "tcp", "udp", "sni" (TLS passthrough) or "tls" (TLS termination).
    mode: str
    routes: list[Route]
    # An empty directory for this start.
    work: Path
    maxconn: int
    threads: int = 2
    # Active health checks, such as {"inter_ms": 1000, "fall": 2, "rise": 2}.
    health: dict[str, int] | None = None
    # Whether a refused connection is retried on another backend.
    redispatch: bool = True

    def certificate(self) -> str:
        """The PEM of the certificate and its key, the same for every peer; empty unless the mode is "tls"."""
        names = ("cert.pem", "key.pem") if self.mode == "tls" else ()
        return "".join((self.work.parent / name).read_text() for name in names)


class Proxy:
    """A peer of the benchmark."""

    name: str
    # A path, or a name in PATH. The peer NAME=BINARY replaces it.
    binary: str
    modes: tuple[str, ...] = ("tcp", "udp", "sni")
    # Whether clients connect straight to the backend.
    direct = False
    can_reload = False
    can_failover = False
    can_disable_redispatch = True

    def unavailable(self) -> str | None:
        """Why this peer cannot run here, if it cannot."""
        return None if self.direct or shutil.which(self.binary) else f"{self.binary} not found; see bench/README.md"

    def files(self, spec: Spec) -> dict[str, str]:
        """Configuration files by name."""
        return {}

    def write(self, spec: Spec) -> None:
        """Writes the files into `spec.work`; called before a start and before each reload."""
        for name, text in self.files(spec).items():
            (spec.work / name).write_text(text)

    def argv(self, spec: Spec) -> list[str]:
        """The command that runs in the foreground. Every process of its session counts as the proxy."""
        raise NotImplementedError

    def reload(self, spec: Spec, run: Run) -> None:
        """Activates the last route of `spec`. Required with `can_reload`."""
        raise NotImplementedError

    def add_backend(self, spec: Spec, run: Run, address: str) -> None:
        """Adds a backend to the first route through a runtime API. Optional."""
        raise NotImplementedError


def load_plugins() -> dict[str, Proxy]:
    """The peers of bench/plugin/ and of the directory that BENCH_PLUGINS names."""
    directories = [ROOT / "bench/plugin"]
    if extra := os.environ.get("BENCH_PLUGINS"):
        directories.append(Path(extra))
    peers: dict[str, Proxy] = {}
    for path in (path for directory in directories for path in sorted(directory.glob("*.py"))):
        source = importlib.util.spec_from_file_location(path.stem, path)
        assert source and source.loader
        module = importlib.util.module_from_spec(source)
        source.loader.exec_module(module)
        peers |= {peer.name: peer for peer in getattr(module, "PEERS", [])}
    return peers


def find_peers(names: list[str]) -> list[Proxy]:
    """The peers given as NAME or NAME=BINARY. Exits if one cannot run."""
    known = load_plugins()
    peers = []
    for label in dict.fromkeys(names):
        name, _, binary = label.partition("=")
        if name not in known:
            raise SystemExit(f"unknown peer {name}; choose from {', '.join(known)}")
        peer = copy.copy(known[name])
        if binary:
            peer.name, peer.binary = label, os.path.abspath(binary)
        if reason := peer.unavailable():
            raise SystemExit(f"peer {label}: {reason}")
        peers.append(peer)
    return peers
