#!/usr/bin/env python3
"""Lints the Python, shell, TypeScript and Go files that scripts/lint-exempt.txt does not list.

Exits with 1 if a linter finds something, and with 3 if all that ran passed but one is not installed.
"""

import argparse
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
NODE_TOOLS = ROOT / "web-ui/node_modules/.bin"
PRETTIER = (NODE_TOOLS / "prettier", "--log-level=warn", "--config=web-ui/.prettierrc.json")
TYPESCRIPT_SUFFIXES = {".ts", ".tsx", ".js", ".mjs"}


class MissingLinter(Exception):
    """A linter is not installed and cannot be installed without root."""


def new_files() -> list[Path]:
    """Files that git tracks or would add, without the exempt ones, relative to the root."""
    command = ["git", "-c", "safe.directory=*", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout.split("\0")
    exempt = set((ROOT / "scripts/lint-exempt.txt").read_text().splitlines())
    return [Path(name) for name in listed if name not in exempt and (ROOT / name).is_file()]


def passes(*command: str | Path, directory: Path = ROOT) -> bool:
    """Runs a linter, which prints its own findings."""
    return subprocess.run(command, cwd=directory, check=False).returncode == 0


def python_tools() -> Path:
    """The bin directory of a virtual environment with the pinned ruff and mypy; created on first use."""
    venv, requirements = TARGET / "tools/linters", ROOT / "scripts/lint-requirements.txt"
    installed = venv / requirements.name
    if not installed.exists() or installed.read_text() != requirements.read_text():
        if not passes(sys.executable, "-m", "venv", "--clear", venv):
            raise MissingLinter("ruff and mypy need: apt-get install -y python3-venv")
        subprocess.run([venv / "bin/pip", "install", "--quiet", "--requirement", requirements], check=True)
        shutil.copyfile(requirements, installed)
    return venv / "bin"


def is_test(path: Path) -> bool:
    """Tests are linted, but need no type annotations."""
    return "tests" in path.parts or path.name.startswith("test_") or path.stem.endswith("_test")


def lint_python(files: list[Path]) -> bool:
    """ruff on every file, and mypy on those that are not tests."""
    tools = python_tools()
    results = [
        passes(tools / "ruff", "check", "--quiet", "--no-cache", *files),
        passes(tools / "ruff", "format", "--check", "--quiet", "--no-cache", *files),
    ]
    if sources := [path for path in files if not is_test(path)]:
        # Exempt files that a new one imports give their types and are not checked.
        options = ["--strict", "--follow-imports=silent", f"--cache-dir={TARGET / 'mypy'}"]
        results.append(passes(tools / "mypy", *options, *sources))
    return all(results)


def lint_shell(files: list[Path]) -> bool:
    """shellcheck."""
    if shutil.which("shellcheck") is None:
        raise MissingLinter("shell scripts need: apt-get install -y shellcheck")
    return passes("shellcheck", "--external-sources", *files)


def lint_typescript(files: list[Path]) -> bool:
    """ESLint and Prettier, with the dashboard's configuration."""
    if not passes(ROOT / "scripts/ui.sh", "--install"):
        return False
    results = [
        passes(NODE_TOOLS / "eslint", "--max-warnings=0", "--config", ROOT / "web-ui/eslint.config.js", *files),
        passes(*PRETTIER, "--check", *files),
    ]
    if not results[-1]:
        print("To format these files, run: scripts/lint.py --format", flush=True)
    return all(results)


def format_typescript() -> bool:
    """Rewrites the files that `lint_typescript` checks. Prettier alone does not know which files are exempt."""
    files = [path for path in new_files() if path.suffix in TYPESCRIPT_SUFFIXES]
    return passes(ROOT / "scripts/ui.sh", "--install") and passes(*PRETTIER, "--write", *files)


def lint_go(files: list[Path]) -> bool:
    """go vet. It takes whole packages, so findings in their exempt files are dropped."""
    found = subprocess.run([ROOT / "scripts/go.sh"], check=False, stdout=subprocess.PIPE, text=True)
    if found.returncode != 0:
        raise MissingLinter("Go files need Go")
    is_clean = True
    for package in sorted({path.parent for path in files}):
        vet = subprocess.run([found.stdout.strip(), "vet", "."], cwd=ROOT / package, capture_output=True, text=True)
        exempt = {path.name for path in (ROOT / package).glob("*.go")} - {p.name for p in files if p.parent == package}
        lines = [line for line in vet.stderr.splitlines() if not line.startswith(("#", "go: downloading"))]
        findings = [line for line in lines if Path(line.split(":")[0]).name not in exempt]
        if vet.returncode != 0 and findings:
            print(*(f"{package}: {finding}" for finding in findings), sep="\n")
            is_clean = False
    return is_clean


LINTERS: dict[str, tuple[set[str], Callable[[list[Path]], bool]]] = {
    "Python": ({".py"}, lint_python),
    "shell": ({".sh"}, lint_shell),
    "TypeScript": (TYPESCRIPT_SUFFIXES, lint_typescript),
    "Go": ({".go"}, lint_go),
}


def main() -> int:
    """Runs every linter that has files, and returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--format", action="store_true", help="only rewrite the TypeScript files with Prettier")
    if parser.parse_args().format:
        return 0 if format_typescript() else 1
    files = new_files()
    failed = missing = False
    for language, (suffixes, lint) in LINTERS.items():
        selected = [path for path in files if path.suffix in suffixes]
        try:
            is_clean = not selected or lint(selected)
        except MissingLinter as error:
            print(f"{language}: not checked; {error}", flush=True)
            missing = True
            continue
        print(f"{language}: {len(selected)} files {'passed' if is_clean else 'FAILED'}", flush=True)
        failed |= not is_clean
    return 1 if failed else 3 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
