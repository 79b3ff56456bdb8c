"""The measurements. Each returns its metrics by name, and the load generator's results under `_raw`."""

import contextlib
import os
import random
import signal
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from harness.processes import NOFILE, BackgroundLoad, Json, Run, connect, last_json, load_argv, wait_tcp
from harness.proxy import Proxy, Route
from harness.testbed import ECHO, IDLE, LISTEN, SOURCE, STATS, Testbed, Trial


def cpu(result: Json, unit: str, count: int, scale: float = 1e6) -> Json:
    """CPU time per unit of work, of the proxy and of the whole machine; None if nothing got through."""
    return {
        f"cpu_{unit}": result["cpu_proxy_s"] * scale / count if count else None,
        f"cpu_machine_{unit}": result["cpu_machine_s"] * scale / count if count else None,
    }


def utilization(result: Json) -> Json:
    """How busy the client's core and the machine were."""
    return {
        "client_busy": result["cpu_client_s"] / result["wall_s"],
        "machine_busy": result["cpu_machine_s"] / result["wall_s"] / (os.cpu_count() or 1),
    }


def pick(result: Json, *keys: str) -> Json:
    """The named entries."""
    return {key: result[key] for key in keys}


def merge(variants: dict[str, Json]) -> Json:
    """The metrics of several variants of one figure, each with its variant as a suffix."""
    metrics = {f"{k}_{name}": v for name, found in variants.items() for k, v in found.items() if k != "_raw"}
    return metrics | {"_raw": {name: found["_raw"] for name, found in variants.items()}}


def check(trial: Trial, mode: str) -> Json:
    """Whether the peer relays data unchanged and to the right backend."""
    with trial.start(mode) as bed:
        return bed.load(f"check-{mode}")


def bulk(trial: Trial, mode: str, command: str) -> Json:
    """Download throughput."""
    variants = {}
    for connections in (1, 16):
        with trial.start(mode, (SOURCE,)) as bed:
            result = bed.load(command, conns=connections, secs=trial.seconds or 3)
        if result["broken"]:
            raise RuntimeError(f"{result['broken']} of {connections} downloads ended early")
        variants[str(connections)] = {
            "GBps": result["bytes_per_s"] / 1e9,
            **cpu(result, "s_per_GB", result["bytes"], 1e9),
            **pick(utilization(result), "machine_busy"),
            "fairness": result["conn_min_bytes"] / max(1, result["conn_max_bytes"]),
            "_raw": result,
        }
    return merge(variants)


def tcp_bulk(trial: Trial) -> Json:
    """Plain downloads."""
    return bulk(trial, "tcp", "bulk")


def tls_bulk(trial: Trial) -> Json:
    """Downloads that the proxy encrypts."""
    return bulk(trial, "tls", "tls-bulk")


def tls_handshakes(trial: Trial, resume: bool) -> Json:
    """TLS 1.3 handshakes that the proxy terminates, each followed by one byte each way."""
    with trial.start("tls") as bed:
        result = bed.load("tls", conc=32, resume=int(resume), secs=trial.seconds or 2.5)
    if resume and result["resumed"] < 0.99 * result["n"]:
        raise RuntimeError(f"only {result['resumed']} of {result['n']} handshakes were resumed")
    return {
        "handshakes_per_s": result["per_s"],
        **cpu(result, "us_per_conn", result["n"]),
        **pick(result, "p50_us", "p99_us", "failed"),
        **utilization(result),
        "_raw": result,
    }


def tcp_crr(trial: Trial) -> Json:
    """Connect, one byte each way, close."""
    with trial.start("tcp") as bed:
        result = bed.load("crr", conc=64, secs=trial.seconds or 2.5)
    return {
        "conn_per_s": result["per_s"],
        **cpu(result, "us_per_conn", result["ok"]),
        **pick(result, "p50_us", "p99_us", "failed"),
        **utilization(result),
        "_raw": result,
    }


def tcp_rr(trial: Trial) -> Json:
    """Requests and responses of 64 bytes on open connections."""
    variants = {}
    for connections in (1, 100, 1000):
        with trial.start("tcp") as bed:
            result = bed.load("rr", conns=connections, secs=trial.seconds or 2)
        variants[str(connections)] = {
            **cpu(result, "us", result["n"]),
            **pick(result, "per_s", "p50_us", "p99_us", "p999_us"),
            "failed": result["setup_failed"] + result["broken"],
            "_raw": result,
        }
    return merge(variants)


def memory(bed: Testbed) -> dict[str, int]:
    """Memory of the proxy and of the kernel. Every value grows with use."""
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines())
    machine = {words[0]: int(words[1]) * 1024 for words in lines}
    tcp = next(line for line in Path("/proc/net/sockstat").read_text().splitlines() if line.startswith("TCP:")).split()
    rss, pss = bed.memory()
    return {
        "rss_B": rss,
        "pss_B": pss,
        "slab_B": machine["Slab:"],
        "sockets": int(tcp[tcp.index("alloc") + 1]),
        "sockmem_B": int(tcp[tcp.index("mem") + 1]) * os.sysconf("SC_PAGE_SIZE"),
        "memavailable_B": -machine["MemAvailable:"],
    }


def idle_memory(trial: Trial) -> Json:
    """Memory per established idle connection."""
    with trial.start("tcp") as bed:
        time.sleep(0.3)
        before = memory(bed)
        with BackgroundLoad("idle", conns=IDLE, **bed.destination()) as clients:
            result = last_json(clients.first_line)
            time.sleep(1)
            after = memory(bed)
    return {
        "connections": result["established"],
        "not_established": result["failed"],
        "base_rss_MiB": before["rss_B"] / 2**20,
        **{f"{key}_per_conn": (after[key] - before[key]) / max(1, result["established"]) for key in before},
        "setup_s": result["setup_s"],
        "_raw": result,
    }


def udp_rr(trial: Trial) -> Json:
    """UDP echo. A reply counts as two datagrams through the proxy."""
    variants = {}
    for flows in (100, 10000):
        with trial.start("udp") as bed:
            result = bed.load("udp-rr", flows=min(flows, NOFILE - 500), secs=trial.seconds or 2)
        variants[str(flows)] = {
            **cpu(result, "us_per_dgram", result["replies"] * 2),
            **pick(result, "per_s", "loss", "p50_us", "p99_us", "setup_s", "setup_lost", "wrong"),
            "_raw": result,
        }
    return merge(variants)


def udp_flood(trial: Trial) -> Json:
    """One-way UDP at a fixed offered rate."""
    variants = {}
    for rate in (50_000, 200_000):
        with trial.start("udp") as bed:
            result = bed.load("udp-flood", rate=rate, flows=16, secs=trial.seconds or 2, stats=STATS)
        variants[f"{rate // 1000}k"] = {
            "delivered_per_s": result["per_s"],
            **pick(result, "sent_per_s", "loss"),
            **cpu(result, "us_per_dgram", result["delivered"]),
            **pick(utilization(result), "machine_busy"),
            "_raw": result,
        }
    return merge(variants)


def sni(trial: Trial) -> Json:
    """Full TLS 1.3 handshakes through SNI passthrough."""
    with trial.start("sni") as bed:
        result = bed.load("sni", conc=32, secs=trial.seconds or 2.5)
    return {
        "handshakes_per_s": result["per_s"],
        **cpu(result, "us_per_conn", result["n"]),
        **pick(result, "p50_us", "p99_us", "failed", "wrong_route"),
        **pick(utilization(result), "client_busy"),
        "_raw": result,
    }


def wait_echo(address: str, deadline: float) -> None:
    """Polls every 2 ms until a byte comes back."""
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError), connect(address) as connection:
            connection.sendall(b"r")
            if connection.recv(1) == b"r":
                return
        time.sleep(0.002)
    raise RuntimeError(f"timed out waiting for route {address}")


def add_routes(peer: Proxy, bed: Testbed, count: int, pause: float) -> list[float]:
    """Adds routes one by one, and returns the milliseconds until each was live."""
    assert bed.proxy
    times = []
    for number in range(count):
        address = f"127.0.0.1:{8100 + number}"
        bed.spec.routes.append(Route(address, [ECHO]))
        peer.write(bed.spec)
        start = time.monotonic()
        peer.reload(bed.spec, bed.proxy)
        wait_echo(address, start + 10)
        times.append((time.monotonic() - start) * 1e3)
        time.sleep(pause)
    return times


def reload(trial: Trial) -> Json:
    """Time until a new route is live, idle and under load, and the connections that this drops."""
    metrics: Json = {}
    with trial.start("tcp") as bed:
        assert bed.proxy
        quiet = add_routes(trial.peer, bed, 5, 0.2)
        with contextlib.suppress(NotImplementedError):
            start = time.monotonic()
            trial.peer.add_backend(bed.spec, bed.proxy, "127.0.1.9:9000")
            metrics["api_add_backend_ms"] = (time.monotonic() - start) * 1e3
    with (
        trial.start("tcp") as bed,
        BackgroundLoad("crr", dst=LISTEN, conc=64, secs=100, keep=50, until_stdin=1) as clients,
    ):
        assert bed.proxy
        time.sleep(0.3)
        loaded = add_routes(trial.peer, bed, 20, 0.1)
        time.sleep(0.3)
        result = last_json(clients.finish())
        return metrics | {
            "quiet_ms": statistics.median(quiet),
            "loaded_ms": statistics.median(loaded),
            "loaded_max_ms": max(loaded),
            "conns": result["ok"] + result["failed"],
            "dropped": result["failed"],
            "long_lived_kept_of_50": result["keep_after"],
            "processes_after": len(bed.proxy.pids()),
            "rss_after_MiB": bed.memory()[0] / 2**20,
            "_raw": {"quiet": quiet, "loaded": loaded, "crr": result},
        }


def kill_backend(trial: Trial, redispatch: bool) -> Json:
    """Kills one of three backends under 500 new connections per second."""
    addresses = tuple(f"127.0.1.{host}:9000" for host in (11, 12, 13))
    with contextlib.ExitStack() as stack:
        log = trial.directory / "failover.log"
        backends = [stack.enter_context(Run(load_argv("backend", echo=address), log)) for address in addresses]
        for address in addresses:
            wait_tcp(address)
        stack.enter_context(trial.start("tcp", addresses, {"inter_ms": 1000, "fall": 2, "rise": 2}, redispatch))
        time.sleep(1.5)
        # The kill must fall within the window, however short a window was asked for.
        seconds = max(3, trial.seconds or 5)
        clients = stack.enter_context(BackgroundLoad("crr", dst=LISTEN, rate=500, secs=seconds, warm=0.2, timeout=5))
        # Out of step with the health checks.
        time.sleep(0.5 + random.random())
        killed = time.monotonic_ns()
        os.kill(backends[1].pid, signal.SIGKILL)
        result = last_json(clients.finish())
    return {
        **pick(result, "failed", "slow_100ms", "p99_us"),
        "ms_to_zero_failures": max(0, result["last_fail_start_ns"] - killed) / 1e6,
        "max_ok_ms": result["max_ok_us"] / 1e3,
        "_raw": result,
    }


def failover(trial: Trial) -> Json:
    """Connections that fail when a backend dies, with and without redispatch."""
    variants = {"redispatch": kill_backend(trial, True)}
    if trial.peer.can_disable_redispatch:
        variants["no_redispatch"] = kill_backend(trial, False)
    return merge(variants)


# By name: the mode that a peer needs, and the measurement.
FIGURES: dict[str, tuple[str, Callable[[Trial], Json]]] = {
    "tcp_crr": ("tcp", tcp_crr),
    "tcp_rr": ("tcp", tcp_rr),
    "tcp_bulk": ("tcp", tcp_bulk),
    "udp_rr": ("udp", udp_rr),
    "udp_flood": ("udp", udp_flood),
    "sni": ("sni", sni),
    "tls_full": ("tls", lambda trial: tls_handshakes(trial, resume=False)),
    "tls_resumed": ("tls", lambda trial: tls_handshakes(trial, resume=True)),
    "tls_bulk": ("tls", tls_bulk),
    "idle_memory": ("tcp", idle_memory),
    "reload": ("tcp", reload),
    "failover": ("tcp", failover),
}


def takes_part(peer: Proxy, figure: str) -> bool:
    """Whether the peer supports what the figure measures."""
    supported = {"reload": peer.can_reload, "failover": peer.can_failover}.get(figure, True)
    return supported and FIGURES[figure][0] in peer.modes
