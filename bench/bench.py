#!/usr/bin/env python3
"""Benchmarks layer-4 proxies side by side over loopback, in a network namespace. Needs root. See README.md.

Prints Markdown on stdout and progress on stderr. Exits with 1 if a correctness check or a measurement failed.
"""

import argparse
import json
import sys
from pathlib import Path

from harness import figures, report, testbed
from harness.figures import FIGURES
from harness.processes import BUILD, Json
from harness.proxy import find_peers
from harness.testbed import Trial

PEERS = "direct,haproxy,haproxy-splice,nginx,guideway,guideway-epoll"


def check(trial: Trial, mode: str) -> Json:
    """Runs one correctness check. A proxy that does not start fails it."""
    try:
        result = figures.check(trial, mode)
    except Exception as error:
        result = {"ok": False, "errors": [str(error)[-400:]], "notes": []}
    verdict = "ok" if result["ok"] else "FAILED"
    print(f"check {trial.peer.name} {mode}: {verdict}", *result["errors"], *result["notes"], file=sys.stderr)
    return result


def measure(figure: str, trials: list[Trial], rounds: int) -> Json:
    """Runs the peers in turn (A B C, A B C, ...). A peer is dropped after two errors."""
    results: Json = {trial.peer.name: {"runs": [], "errors": []} for trial in trials}
    for number in range(1, rounds + 1):
        for trial in trials:
            found = results[trial.peer.name]
            if len(found["errors"]) >= 2:
                continue
            try:
                run = FIGURES[figure][1](trial)
                found["runs"].append(run)
                progress = " ".join(f"{key}={report.number(value)}" for key, value in run.items() if key != "_raw")
            except Exception as error:
                found["errors"].append(str(error)[-400:])
                progress = f"FAILED: {error}"
            print(f"{figure} round {number} {trial.peer.name}: {progress}", file=sys.stderr)
    return results


def parse_arguments() -> argparse.Namespace:
    """The command line, with `names` set to the figures to measure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("figures", help=f"all, check, table, or a comma-separated list of: {' '.join(FIGURES)}")
    parser.add_argument("--peers", default=PEERS, help="comma-separated NAME or NAME=BINARY (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=3, help="rounds (default: 3)")
    parser.add_argument("--secs", type=float, default=0, help="measured window (default: 2 to 5, by figure)")
    parser.add_argument("--cc", default="reno", help="TCP congestion control in the namespace (default: reno)")
    parser.add_argument("--out", type=Path, default=BUILD / "results.json", help="results file; figures accumulate")
    parser.add_argument("--skip-check", action="store_true", help="skip the correctness checks")
    options = parser.parse_args()
    keywords: dict[str, list[str]] = {"all": list(FIGURES), "check": [], "table": []}
    options.names = keywords.get(options.figures, options.figures.split(","))
    if unknown := [name for name in options.names if name not in FIGURES]:
        parser.error(f"unknown figure {unknown[0]}; choose from {', '.join(FIGURES)}")
    if options.figures == "table" and not options.out.exists():
        parser.error(f"{options.out} does not exist; measure a figure first")
    return options


def main() -> int:
    """Checks, measures, saves and prints. Returns the exit code."""
    options = parse_arguments()
    saved: Json = json.loads(options.out.read_text()) if options.out.exists() else {"figures": {}, "checks": {}}
    if options.figures == "table":
        print(*report.markdown(saved), sep="\n")
        return 0
    peers = find_peers(options.peers.split(","))
    checks: Json = {}
    measured: Json = {}
    with testbed.isolated(options.cc) as directory:
        trials = [Trial(peer, directory, options.secs) for peer in peers]
        saved["environment"] = report.environment()
        modes = {FIGURES[name][0] for name in options.names} or {"tcp", "udp", "sni", "tls"}
        for trial in [] if options.skip_check else trials:
            for mode in sorted(modes & set(trial.peer.modes)):
                checks[f"{trial.peer.name}/{mode}"] = check(trial, mode)
        saved["checks"] |= checks
        failed = {name for name, result in checks.items() if not result["ok"]}
        for name in options.names:
            able = [trial for trial in trials if figures.takes_part(trial.peer, name)]
            if correct := [trial for trial in able if f"{trial.peer.name}/{FIGURES[name][0]}" not in failed]:
                saved["figures"][name] = measured[name] = measure(name, correct, options.runs)
            options.out.parent.mkdir(parents=True, exist_ok=True)
            options.out.write_text(json.dumps(saved, indent=1))
    print(*report.markdown(saved | {"figures": measured, "checks": checks}), sep="\n")
    return int(bool(failed) or any(peer["errors"] for figure in measured.values() for peer in figure.values()))


if __name__ == "__main__":
    sys.exit(main())
