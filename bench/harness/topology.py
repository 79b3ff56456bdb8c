"""Network namespaces on one bridge, for the benchmark of kernel forwarding."""

import ctypes
import os
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness.processes import Run
from harness.testbed import CLONE_NEWNET

MANIFEST = Path(__file__).parents[2] / "chaos-tests/netns/Cargo.toml"
BUILDER = ("cargo", "run", "--locked", "--quiet", f"--manifest-path={MANIFEST}", "--bin=topology", "--")
SUBNET = "198.18.0.0/16"
NODES = ("node-1", "node-2", "node-3")
# HAProxy and nftables have hosts of their own, so that no path pays for another's tc filter or conntrack.
HOSTS = (*NODES, "client", "endpoint", "haproxy", "nftables")
ADDRESS = {host: f"198.18.0.{number}" for number, host in enumerate(HOSTS, 1)}
ECHO_PORT, SOURCE_PORT = 9000, 9001
SYSCTLS = {
    "ipv4/ip_local_port_range": "10000 65535",
    "ipv4/tcp_tw_reuse": "1",
    "ipv4/tcp_max_syn_backlog": "16384",
    "ipv4/tcp_congestion_control": "reno",
    "core/somaxconn": "16384",
}


def command(*argv: str, text: str = "") -> str:
    """Runs a program to its end with `text` as its input, and returns its output."""
    done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=90)
    if done.returncode:
        raise RuntimeError(f"{' '.join(argv)}: {done.stderr.strip()[-600:]}")
    return done.stdout


def wait(what: str, probe: Callable[[], object], timeout: float = 60) -> None:
    """Waits until the probe returns without an error."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            probe()
            return
        except (OSError, RuntimeError) as error:
            if time.monotonic() > deadline:
                raise RuntimeError(f"waited {timeout} s for {what}: {error}") from error
        time.sleep(0.2)


class Topology:
    """The hosts. This process moves into the client's; closing `stack` stops all programs and removes the hosts."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self.stack, self.directory = stack, directory
        self.runs: list[Run] = []
        builder = [*BUILDER, *(f"{host}={ADDRESS[host]}/16" for host in HOSTS)]
        # Its own session keeps a Ctrl-C from it. It removes the hosts when its input ends.
        process = stack.enter_context(
            subprocess.Popen(builder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True)
        )
        names = process.stdout.readline().split() if process.stdout else []
        self.namespaces = dict(zip(("switch", *HOSTS), names, strict=True))
        # With br_netfilter loaded, every frame would go through the packet filter.
        self.shell("switch", "f=/proc/sys/net/bridge/bridge-nf-call-iptables; [ ! -w $f ] || echo 0 >$f")
        for host in HOSTS:
            self.sysctl(host, SYSCTLS)
        with Path("/run/netns", self.namespace("client")).open() as client:
            if ctypes.CDLL(None, use_errno=True).setns(client.fileno(), CLONE_NEWNET) != 0:
                raise RuntimeError(f"cannot enter the client's namespace: {os.strerror(ctypes.get_errno())}")

    def namespace(self, host: str) -> str:
        """The name of a host's network namespace."""
        return self.namespaces[host]

    def run(self, host: str, *argv: str, text: str = "") -> str:
        """`command` on a host."""
        return command("ip", "netns", "exec", self.namespace(host), *argv, text=text)

    def shell(self, host: str, script: str) -> None:
        """Runs a shell script on a host."""
        self.run(host, "sh", "-ec", script)

    def sysctl(self, host: str, values: dict[str, str]) -> None:
        """Writes files below /proc/sys/net."""
        self.shell(host, "\n".join(f"echo '{value}' >/proc/sys/net/{key}" for key, value in values.items()))

    def start(self, host: str, name: str, argv: list[str]) -> Run:
        """Starts a server on a host, with its output in NAME.log."""
        inside = ["ip", "netns", "exec", self.namespace(host), *argv]
        run = self.stack.enter_context(Run(inside, self.directory / f"{name}.log"))
        self.runs.append(run)
        return run

    def segment_frames(self, enabled: bool) -> None:
        """Has the switch cut GSO packets into frames of 1 500 bytes, which the hosts join again by GRO."""
        offload, gro = ("off", "on") if enabled else ("on", "off")
        for host in HOSTS:
            self.run("switch", "ethtool", "-K", host, "tso", offload, "gso", offload)
            self.run(host, "ethtool", "-K", "eth0", "gro", gro)

    def renumber(self, number: int) -> None:
        """Gives the client and HAProxy new source addresses, none of whose ports is in TIME_WAIT."""
        for host, address in (("client", f"198.18.1.{number}"), ("haproxy", f"198.18.2.{number}")):
            self.shell(host, f"ip address add {address}/16 dev eth0; ip route replace {SUBNET} dev eth0 src {address}")

    def logs(self) -> str:
        """The last lines of every server's output."""
        files = sorted(self.directory.glob("*.log"))
        return "\n".join(f"== {file.stem}\n{file.read_text(errors='replace')[-1500:]}" for file in files)
