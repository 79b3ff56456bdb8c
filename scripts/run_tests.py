#!/usr/bin/env python3
"""Runs the workspace's Rust tests side by side, each in a process of its own.

`cargo test` runs one binary after another, and most of our tests wait for a cluster while the cores are idle. Here
tests that wait share the machine, and tests that only compute run at the lowest priority in the time that is left.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CORES = len(os.sched_getaffinity(0))

# Crates whose tests open no socket and have no deadline, so that a busy machine cannot fail them.
COMPUTE_CRATES = {"duties", "fuzz", "identity", "import", "maglev", "model", "simulation"}
COMPUTE_CRATES |= {"resources", "plan", "status", "compiler", "state"}  # The crates in model/.

LONG_TESTS = ROOT / "scripts" / "long-tests.txt"

# Far above every deadline inside a test; reached only by one that hangs.
TIMEOUT_SECONDS = 1200
# A test at the lowest priority gets a few percent of a core while the clusters run.
LOW_PRIORITY_TIMEOUT_SECONDS = 3600


@dataclass(frozen=True)
class Test:
    """One test function, or a whole binary that has no harness."""

    crate: Path
    target: str
    name: str
    executable: str
    source: Path

    def __str__(self) -> str:
        return f"{self.crate.name}/{self.target} {self.name}".rstrip()


@dataclass(frozen=True)
class Result:
    """A finished test. CPU time includes the processes that it waited for."""

    test: Test
    passed: bool
    seconds: float
    cpu_seconds: float
    output: str


def header(source: Path) -> str:
    """The first lines of a file's module comment, where a test states what it needs."""
    lines = source.read_text().splitlines()[:12]
    return " ".join(line.removeprefix("//!") for line in lines if line.startswith("//!"))


def needs_any(source: Path, missing: list[str]) -> bool:
    """Whether a test file says "Needs X" of something that is missing."""
    return any(re.search(rf"Needs [^.]*\b{need}\b", header(source)) for need in missing)


def source_of(root: Path, name: str) -> Path:
    """The file of the innermost module of a test that has one, among the integration tests."""
    found, directory = root, root.parent
    for module in name.split("::")[:-1]:
        directory /= module
        candidate = directory.with_suffix(".rs")
        if root.name == "main.rs" and candidate.exists() and (found == root or "Needs" in header(candidate)):
            found = candidate
    return found


def discover(artifacts: Path) -> Iterator[Test]:
    """Lists the tests in the binaries that `cargo build --message-format=json` reported."""
    for line in artifacts.read_text().splitlines():
        message = json.loads(line)
        if message["reason"] != "compiler-artifact" or not message["profile"]["test"]:
            continue
        manifest = Path(message["manifest_path"])
        target, executable = message["target"]["name"], message["executable"]
        root = Path(message["target"]["src_path"])
        declared = tomllib.loads(manifest.read_text()).get("test", [])
        if any(entry["name"] == target and not entry.get("harness", True) for entry in declared):
            yield Test(manifest.parent, target, "", executable, root)
            continue
        listing = subprocess.run([executable, "--list", "--format=terse"], check=True, capture_output=True, text=True)
        for entry in listing.stdout.splitlines():
            name = entry.removesuffix(": test")
            yield Test(manifest.parent, target, name, executable, source_of(root, name))


def long_tests(known: list[Test]) -> set[str]:
    """The names in long-tests.txt. Exits if it has one that does not exist, or relies on one that is long too."""
    names = {test.name for test in known}
    lines = LONG_TESTS.read_text().splitlines()
    listed = {line for line in lines if line and not line.startswith("#")}
    covering = {name for line in lines if line.startswith("#") for name in re.findall(r"\w+(?:::\w+)+", line)}
    if wrong := (listed | covering) - names | listed & covering:
        sys.exit(f"{LONG_TESTS}: these tests do not exist, or are both long and short: {', '.join(sorted(wrong))}")
    return listed


class Runner:
    """Runs tests from several threads, and ends their processes when it is interrupted."""

    def __init__(self, timeout: int) -> None:
        self.timeout = timeout
        self.lock = threading.Lock()
        self.running: set[int] = set()
        self.results: list[Result] = []
        self.stopped = False

    def run(self, test: Test, nice: int) -> None:
        """Runs one test and records its result."""
        timeout = max(LOW_PRIORITY_TIMEOUT_SECONDS, self.timeout) if nice else self.timeout
        command = ["nice", "-n", str(nice), "timeout", "--kill-after=20", str(timeout), test.executable]
        command += ["--exact", test.name] if test.name else []
        environment = os.environ | {"CARGO_MANIFEST_DIR": str(test.crate)}
        with tempfile.TemporaryFile() as log:
            start = time.monotonic()
            with self.lock:
                if self.stopped:
                    return
                process = subprocess.Popen(
                    command, cwd=test.crate, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )
                self.running.add(process.pid)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            log.seek(0)
            output = log.read().decode(errors="replace")
        # A filter that matches no test also exits with 0.
        passed = process.returncode == 0 and (not test.name or " 1 passed;" in output)
        result = Result(test, passed, time.monotonic() - start, usage.ru_utime + usage.ru_stime, output)
        with self.lock:
            self.running.discard(process.pid)
            self.results.append(result)
            if not passed:
                print(f"FAILED {test} (exit status {process.returncode})\n{output}", flush=True)
            elif result.seconds >= 10:
                verdicts = [f"\n    {line}" for line in output.splitlines() if line.startswith("case ok ")]
                print(f"ok {result.seconds:5.0f} s  {test}", *verdicts, sep="", flush=True)

    def stop(self, *_: object) -> None:
        """Starts no more tests, and terminates those that run."""
        self.stopped = True
        for pid in list(self.running):
            os.kill(pid, signal.SIGTERM)


def run_all(tests: list[Test], jobs: int, timeout: int) -> list[Result]:
    """Runs the tests that need an idle machine one by one, then the rest: scenarios and real clusters first."""
    runner = Runner(timeout)
    signal.signal(signal.SIGINT, runner.stop)
    signal.signal(signal.SIGTERM, runner.stop)
    with ThreadPoolExecutor(jobs) as waiting, ThreadPoolExecutor(CORES) as computing:
        futures = [computing.submit(runner.run, test, 19) for test in tests if test.crate.name in COMPUTE_CRATES]
        others = [test for test in tests if test.crate.name not in COMPUTE_CRATES]
        alone = [test for test in others if "Runs alone" in header(test.source)]
        for test in alone:
            runner.run(test, 0)
        others.sort(key=lambda test: (not test.name.startswith("scenarios::"), test.crate.name != "chaos-tests"))
        futures += [waiting.submit(runner.run, test, 0) for test in others if test not in alone]
    for future in futures:
        future.result()
    return runner.results


def panic_lines(output: str) -> list[str]:
    """The start of a test's first two panics, for logs of which only the end is kept."""
    lines = output.splitlines()
    starts = [number for number, line in enumerate(lines) if " panicked at " in line]
    return [line[:300] for start in starts[:2] for line in lines[start : start + 4]]


def main() -> int:
    """Runs the selected tests, prints a summary, and returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--artifacts", type=Path, help="output of cargo build --tests --message-format=json")
    parser.add_argument(
        "--without", nargs="*", default=[], metavar="NEED", help="leave out the tests that need one of these"
    )
    parser.add_argument(
        "--list", action="store_true", help="print the test files that --without leaves out, and run nothing"
    )
    parser.add_argument("--filter", default="", metavar="REGEX", help="only tests whose 'crate/target name' matches")
    parser.add_argument("--length", choices=["short", "long"], help="without, or only, the tests in long-tests.txt")
    # With more, the idle nodes of clusters that wait for a core take most of the CPU time.
    parser.add_argument("--jobs", type=int, default=2 * CORES, help="waiting tests at a time: 2 per core")
    parser.add_argument("--timeout", type=int, default=TIMEOUT_SECONDS, metavar="SECONDS", help="for each test")
    parser.add_argument("--times", type=Path, metavar="FILE", help="write the wall and CPU seconds of every test")
    arguments = parser.parse_args()
    if arguments.list:
        sources = sorted([*ROOT.glob("*/tests/**/*.rs"), *ROOT.glob("*/*/tests/**/*.rs")])
        print("not run:", *(source.relative_to(ROOT) for source in sources if needs_any(source, arguments.without)))
        return 0
    if arguments.artifacts is None:
        parser.error("--artifacts is required")

    known = list(discover(arguments.artifacts))
    matching = [test for test in known if re.search(arguments.filter, str(test))]
    tests = [test for test in matching if not needs_any(test.source, arguments.without)]
    if arguments.length:
        long = long_tests(known)
        tests = [test for test in tests if (test.name in long) == (arguments.length == "long")]
    results = run_all(tests, arguments.jobs, arguments.timeout)
    if arguments.times:
        slowest = sorted(results, key=lambda result: -result.seconds)
        arguments.times.write_text("".join(f"{r.seconds:.1f}\t{r.cpu_seconds:.1f}\t{r.test}\n" for r in slowest))
    failed = [result for result in results if not result.passed]
    for result in failed:
        print(f"failed: {result.test}", *panic_lines(result.output), sep="\n    ")
    passed = len(results) - len(failed)
    print(f"{passed} passed, {len(tests) - passed} failed, {len(matching) - len(tests)} skipped")
    return 0 if tests and passed == len(tests) else 1


if __name__ == "__main__":
    sys.exit(main())
