#!/usr/bin/env python3
"""Checks the links, anchors and configuration keys in Markdown, and builds the manual in target/manual with mdBook.

The site has the repository's layout, so the same relative links work there and on a Git host. Its table of contents
comes from the table in docs/README.md and those of the parts. Links to other sites are not checked.
"""

import argparse
import html
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
SITE = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "manual"
README = Path("README.md")
INDEX = Path("docs/README.md")
CONTRIBUTOR_INDEXES = (Path("docs/development/README.md"), Path("docs/development/adr/README.md"))
CONFIG = Path("docs/reference/config.md")
FIELDS = Path("docs/reference/fields.md")

LINK = re.compile(r'\]\(([^)\s]+)(?: "[^"]*")?\)')
INDEX_ROW = re.compile(r"^\| \[([^]]+)\]\(([^)]+)\)", re.MULTILINE)


@dataclass(frozen=True)
class Page:
    """The anchors that a Markdown or HTML file defines, and the URLs of its links and images."""

    anchors: set[str]
    links: list[str]


def read(path: Path) -> str:
    """The text of a file; a relative path starts at the repository's root."""
    return (ROOT / path).read_text(encoding="utf-8")


def markdown_files() -> list[Path]:
    """Markdown files that git tracks or would add."""
    command = ["git", "-c", "safe.directory=*", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.md"]
    listed = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.split("\0")
    return [Path(name) for name in listed if (ROOT / name).is_file()]


def parse_markdown(text: str) -> Page:
    """Finds inline links outside code, and derives anchors from headings as GitHub does."""
    text = re.sub(r"^ *```.*?^ *```", "", text, flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ +(.*\S)", LINK.sub("]", text), flags=re.MULTILINE)
    slugs = Counter(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)
    repeats = {f"{slug}-{number}" for slug, count in slugs.items() for number in range(1, count)}
    return Page(set(slugs) | repeats, LINK.findall(re.sub(r"`(?:[^`\n]|\n(?!\n))*`", "", text)))


def parse_html(text: str) -> Page:
    """Reads a page that mdBook wrote."""
    links = re.findall(r'<(?:a|img)\b[^>]* (?:href|src)="([^"]*)"', text)
    return Page(set(re.findall(r' id="([^"]*)"', text)), [html.unescape(link) for link in links])


def resolve(source: Path, link: str) -> Path:
    """The file that a relative link in `source` points to."""
    path = unquote(urlsplit(link).path)
    return Path(os.path.normpath(source.parent / path)) if path else source


def local_links(page: Page) -> list[str]:
    """The links that do not lead to another site."""
    return [link for link in page.links if not urlsplit(link).scheme]


def broken_links(root: Path, pages: dict[Path, Page]) -> Iterator[str]:
    """An error for each link to a missing file or anchor. The paths of `pages` are relative to `root`."""
    for path, page in pages.items():
        for link in local_links(page):
            target, anchor = resolve(path, link), unquote(urlsplit(link).fragment)
            if not (root / target).is_file():
                yield f"{path}: broken link {link}: {target} is not a file"
            elif anchor and target in pages and anchor not in pages[target].anchors:
                yield f"{path}: broken link {link}: {target} has no such heading"


def rows(index: Path) -> list[tuple[str, Path]]:
    """The title and page of each row of an index's table."""
    return [(title, resolve(index, link)) for title, link in INDEX_ROW.findall(read(index))]


def summary() -> str:
    """mdBook's SUMMARY.md: the parts of the index, each with its pages."""
    lines = ["# Summary", "", f"[Overview]({README})", f"[Contents]({INDEX})", ""]
    for part, index in rows(INDEX):
        lines.append(f"- [{part}]({index})")
        lines += [f"  - [{title}]({path})" for title, path in rows(index)]
    return "\n".join(lines) + "\n"


def chapters() -> set[Path]:
    """The Markdown files that the site includes."""
    return {Path(link) for link in LINK.findall(summary())}


def unlisted_pages(pages: dict[Path, Page]) -> Iterator[str]:
    """An error for each page of docs/ that no index lists."""
    listed = chapters() | {path for index in CONTRIBUTOR_INDEXES for _, path in rows(index)} | {*CONTRIBUTOR_INDEXES}
    for path in pages:
        if path not in listed and path.is_relative_to(INDEX.parent):
            yield f"{path}: not in the table of contents; add a row to the README of its directory"


def unknown_keys() -> Iterator[str]:
    """An error for each `table.key` in the manual that is neither a configuration key nor part of a field's path."""
    tables = re.findall(r"^\[(\w+)\]\n(.*?)(?=^\[|\Z)", read(CONFIG), flags=re.MULTILINE | re.DOTALL)
    keys = {table: set(re.findall(r"^(\w+) = ", text, flags=re.MULTILINE)) for table, text in tables}
    fields = read(FIELDS)
    for path in sorted(chapters()):
        for table, key in re.findall(r"`(\w+)\.(\w+)(?: = [^`]*)?`", read(path)):
            is_file = key in ("log", "crt", "key", "conf")
            if table in keys and key not in keys[table] and not is_file and f".{table}.{key}" not in fields:
                yield f"{path}: {table}.{key} is not in {CONFIG}"


def for_users(path: Path, manual: set[Path]) -> str:
    """A chapter in which the links to contributors' pages are plain text."""

    def unlink(match: re.Match[str]) -> str:
        target = resolve(path, match[2])
        is_outside = not urlsplit(match[2]).scheme and target.suffix == ".md" and target not in manual
        return match[1] if is_outside else match[0]

    return re.sub(rf"\[([^][]*){LINK.pattern}", unlink, read(path))


def manual_files() -> tuple[dict[Path, str], set[Path]]:
    """The text of each chapter, and the other files that the chapters link to."""
    manual = chapters()
    texts = {path: for_users(path, manual) for path in manual}
    linked = {resolve(path, link) for path, text in texts.items() for link in local_links(parse_markdown(text))}
    return texts, linked - manual


def build() -> None:
    """Builds the site from the chapters and the files that they link to."""
    mdbook = subprocess.run([ROOT / "scripts/mdbook.sh"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    texts, files = manual_files()
    with tempfile.TemporaryDirectory() as book:
        shutil.copytree(ROOT / "docs/site", book, dirs_exist_ok=True)
        source = Path(book, "src")
        for path in files | set(texts):
            (source / path).parent.mkdir(parents=True, exist_ok=True)
            if path in texts:
                (source / path).write_text(texts[path], encoding="utf-8")
            else:
                shutil.copyfile(ROOT / path, source / path)
        (source / "SUMMARY.md").write_text(summary(), encoding="utf-8")
        subprocess.run([mdbook, "build", book, "--dest-dir", SITE], check=True)


def exit_on(errors: Iterator[str]) -> None:
    """Prints the errors and exits with 1, if there are any."""
    if message := "\n".join(errors):
        sys.exit(message)


def main() -> None:
    """Checks the sources, builds the site, and checks that too, because mdBook rewrites links and derives anchors."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check the Markdown files, which needs no mdBook")
    arguments = parser.parse_args()

    pages = {path: parse_markdown(read(path)) for path in markdown_files()}
    exit_on(broken_links(ROOT, pages))
    exit_on(unlisted_pages(pages))
    exit_on(unknown_keys())
    print(f"Markdown: the links of {len(pages)} files passed", flush=True)
    if arguments.check:
        return
    try:
        build()
    except subprocess.CalledProcessError as error:
        sys.exit(f"cannot build the manual: {error.cmd[0]} exited with {error.returncode}")
    exit_on(broken_links(SITE, {path.relative_to(SITE): parse_html(read(path)) for path in SITE.rglob("*.html")}))
    print(f"Open {(SITE / 'index.html').as_uri()}")


if __name__ == "__main__":
    main()
