#!/usr/bin/env python3
"""Copies the manual into a package's documentation directory, with the files that it links to.

The pages of docs/ are at the top, and all other files below project/. Links are rewritten to match, and then checked.
"""

import argparse
import os
import re
import shutil
from pathlib import Path
from urllib.parse import urlsplit

import docs


def installed(path: Path) -> Path:
    """Where a file of the repository goes."""
    return path.relative_to("docs") if path.is_relative_to("docs") else "project" / path


def linked_files() -> set[Path]:
    """The chapters, and all that they link to."""
    found: set[Path] = set()
    waiting = list(docs.chapters())
    while waiting:
        path = waiting.pop()
        if path not in found and path.suffix == ".md":
            waiting += [docs.resolve(path, link) for link in docs.local_links(docs.parse_markdown(docs.read(path)))]
        found.add(path)
    return found


def rewritten(path: Path) -> str:
    """A page with the links of its installed place."""
    text = docs.read(path)
    links = set(docs.local_links(docs.parse_markdown(text)))

    def move(match: re.Match[str]) -> str:
        old = urlsplit(match[1]).path
        if match[1] not in links or not old:
            return match[0]
        return match[0].replace(old, os.path.relpath(installed(docs.resolve(path, old)), installed(path).parent), 1)

    return docs.LINK.sub(move, text)


def main() -> None:
    """Copies the files, and exits with 1 if a link is broken."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    directory = parser.parse_args().directory.resolve()
    pages = {}
    for path in linked_files():
        target = directory / installed(path)
        target.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            target.write_text(rewritten(path), encoding="utf-8")
            pages[installed(path)] = docs.parse_markdown(docs.read(target))
        else:
            shutil.copyfile(docs.ROOT / path, target)
    docs.exit_on(docs.broken_links(directory, pages))


if __name__ == "__main__":
    main()
