"""Describes the machine, and renders results as Markdown."""

import os
import platform
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from harness.processes import NOFILE, Json

SYSCTLS = [
    "net.ipv4.tcp_congestion_control",
    "net.ipv4.ip_local_port_range",
    "net.core.somaxconn",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
    "net.core.rmem_default",
]


def environment() -> Json:
    """Hardware, kernel, sysctls and versions."""
    versions = {}
    for program, flag in {"haproxy": "-v", "nginx": "-v", "rustc": "--version"}.items():
        if shutil.which(program):
            done = subprocess.run([program, flag], capture_output=True, text=True)
            versions[program] = (done.stdout + done.stderr).partition("\n")[0]
    models = [line for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    sysctls = {key: Path("/proc/sys", *key.split(".")) for key in SYSCTLS}
    return {
        "time": time.strftime("%FT%TZ", time.gmtime()),
        "kernel": platform.release(),
        "cpu": models[0].partition(":")[2].strip() if models else platform.machine(),
        "cores": os.cpu_count(),
        "nofile": NOFILE,
        "versions": versions,
        "sysctl": {key: " ".join(path.read_text().split()) for key, path in sysctls.items() if path.exists()},
    }


def number(value: float | None) -> str:
    """About three significant digits."""
    if value is None:
        return "-"
    size = abs(value)
    decimals = 0 if size >= 100 or size == 0 else 1 if size >= 10 else 2 if size >= 0.1 else 4
    return f"{value:.{decimals}f}"


def cell(runs: list[Json], metric: str) -> str:
    """Median, minimum and maximum over the rounds."""
    values = [run[metric] for run in runs if run.get(metric) is not None]
    if not values:
        return "-"
    return f"{number(statistics.median(values))} ({number(min(values))}..{number(max(values))})"


def markdown(results: Json) -> Iterator[str]:
    """One table for each figure, with a column for each peer."""
    machine = results["environment"]
    yield f"{machine['time']}: {machine['cpu']}, {machine['cores']} cores, Linux {machine['kernel']}\n"
    yield from (f"- {version}" for version in machine["versions"].values())
    for name, check in results["checks"].items():
        if not check["ok"]:
            yield f"- {name} failed its correctness check and was not measured: {'; '.join(check['errors'])}"
    for figure, peers in results["figures"].items():
        yield f"\n## {figure}\n"
        yield f"| median (min..max) | {' | '.join(peers)} |"
        yield "|---|" + "---|" * len(peers)
        metrics = dict.fromkeys(key for peer in peers.values() for run in peer["runs"] for key in run if key != "_raw")
        for metric in metrics:
            yield f"| {metric} | {' | '.join(cell(peer['runs'], metric) for peer in peers.values())} |"
        yield from (f"\n- {name}: {error}" for name, peer in peers.items() for error in peer["errors"])
