#!/usr/bin/env python3
"""Measures requests on kept-alive connections with TLS termination: their rate, and their latency during changes.

The peers take turns. The latency is measured while routes are added, at half the median rate of the first peer, so that
all carry the same load. Needs root, for a network namespace. Example:

  bench/run.sh tls_requests haproxy guideway
"""

import argparse
import time
from collections.abc import Callable
from statistics import median

from harness import report, testbed
from harness.processes import BackgroundLoad, last_json, wait_tcp
from harness.proxy import Route, find_peers
from harness.testbed import Trial

CHANGES_PER_SECOND = 4


def saturated(trial: Trial) -> float:
    """Requests a second."""
    with trial.start("tls") as bed:
        return float(bed.load("tls-rr", secs=trial.seconds)["per_s"])


def during_changes(trial: Trial, rate: float) -> float:
    """The 99th percentile of latency, in milliseconds."""
    with trial.start("tls") as bed, BackgroundLoad("tls-rr", dst=testbed.LISTEN, rate=rate, secs=trial.seconds) as load:
        assert bed.proxy
        start = time.monotonic()
        for number in range(int(trial.seconds * CHANGES_PER_SECOND)):
            time.sleep(max(0, start + number / CHANGES_PER_SECOND - time.monotonic()))
            route = Route(f"127.0.0.1:{8100 + number}", [testbed.ECHO])
            bed.spec.routes.append(route)
            trial.peer.write(bed.spec)
            trial.peer.reload(bed.spec, bed.proxy)
            wait_tcp(route.listen)
        return float(last_json(load.finish())["p99_us"]) / 1000


def row(name: str, trials: list[Trial], runs: int, measure: Callable[[Trial], float]) -> float:
    """Prints each peer's median and range, and returns the first peer's median."""
    rounds = [{trial.peer.name: measure(trial) for trial in trials} for _ in range(runs)]
    print(f"| {name} | {' | '.join(report.cell(rounds, trial.peer.name) for trial in trials)} |", flush=True)
    return median(values[trials[0].peer.name] for values in rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("peers", nargs="+")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2)
    arguments = parser.parse_args()
    with testbed.isolated() as directory:
        trials = [Trial(peer, directory, arguments.seconds) for peer in find_peers(arguments.peers)]
        print(f"| | {' | '.join(arguments.peers)} |")
        rate = row("requests a second", trials, arguments.runs, saturated) / 2
        row(f"p99 ms at {rate:.0f} a second", trials, arguments.runs, lambda trial: during_changes(trial, rate))


if __name__ == "__main__":
    main()
