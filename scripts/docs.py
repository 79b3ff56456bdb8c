#!/usr/bin/env python3
"""Checks the links and anchors of all Markdown files, and builds the manual in target/manual with mdBook.

The site has the repository's layout, so the same relative links work there and on a Git host. Its table of contents
comes from the tables in docs/README.md. Links to other sites are not checked.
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


def summary() -> str:
    """mdBook's SUMMARY.md: a part per section of the index, with a directory's pages nested under its README."""
    lines = ["# Summary", "", f"[Overview]({README})", f"[Contents]({INDEX})"]
    for section in read(INDEX).split("\n## ")[1:]:
        lines += ["", f"# {section.splitlines()[0]}", ""]
        for title, link in INDEX_ROW.findall(section):
            path = resolve(INDEX, link)
            if path != README:
                lines.append(f"- [{title}]({path})")
            if path.match("docs/*/README.md"):
                for _, child_link in INDEX_ROW.findall(read(path)):
                    child = resolve(path, child_link)
                    lines.append(f"  - [{read(child).splitlines()[0].removeprefix('# ')}]({child})")
    return "\n".join(lines) + "\n"


def chapters() -> set[Path]:
    """The Markdown files that the site includes."""
    return {Path(link) for link in LINK.findall(summary())}


def unlisted_pages(pages: dict[Path, Page]) -> Iterator[str]:
    """An error for each page that the table of contents or the README's table omits."""
    listed = chapters()
    rows = "\n".join(line for line in read(README).splitlines() if line.startswith("|"))
    in_readme = {resolve(README, link) for link in LINK.findall(rows)} | {INDEX}
    linked = {resolve(path, link) for path in listed for link in local_links(pages[path])}
    for path in pages:
        if path not in listed and (path in linked or path.is_relative_to(INDEX.parent)):
            yield f"{path}: not in the table of contents; add a row to {INDEX}, or to the README of its docs/ directory"
        if path.parent == INDEX.parent and path not in in_readme:
            yield f"{path}: add it to the table of pages in {README}"


def build(pages: dict[Path, Page]) -> None:
    """Builds the site from the chapters and the files that they link to."""
    mdbook = subprocess.run([ROOT / "scripts/mdbook.sh"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    files = chapters()
    files |= {resolve(path, link) for path in files for link in local_links(pages[path])}
    with tempfile.TemporaryDirectory() as book:
        shutil.copytree(ROOT / "docs/site", book, dirs_exist_ok=True)
        source = Path(book, "src")
        for path in files:
            (source / path).parent.mkdir(parents=True, exist_ok=True)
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
    print(f"Markdown: the links of {len(pages)} files passed", flush=True)
    if arguments.check:
        return
    try:
        build(pages)
    except subprocess.CalledProcessError as error:
        sys.exit(f"cannot build the manual: {error.cmd[0]} exited with {error.returncode}")
    exit_on(broken_links(SITE, {path.relative_to(SITE): parse_html(read(path)) for path in SITE.rglob("*.html")}))
    print(f"Open {(SITE / 'index.html').as_uri()}")


if __name__ == "__main__":
    main()
