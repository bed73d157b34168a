#!/usr/bin/env python3
"""The rendered manual, as the package contains it: no link is dead, and a browser can navigate and search it.

Needs Chromium, and the programs in HOLDFAST_BIN_DIR.
"""

import os
import subprocess
import sys
import tarfile
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[2]
DOCUMENTS = "usr/share/doc/holdfast"


class Page(HTMLParser):
    """The anchors of a page, and the targets of its links, images and scripts."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.targets: list[str] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            if value and name in ("href", "src") and tag != "base":
                self.targets.append(value)


def unpack(work: Path) -> Path:
    package = work / "holdfast.tar"
    subprocess.run([ROOT / "deploy/package.sh", package], check=True)
    with tarfile.open(package) as archive:
        archive.extractall(work, [member for member in archive if DOCUMENTS in member.name])
    return work / DOCUMENTS


def dead_links(site: Path) -> list[str]:
    pages = {path: Page(path.read_text()) for path in site.rglob("*.html")}
    dead = []
    for path, page in pages.items():
        for target in page.targets:
            url = urlsplit(target)
            if url.scheme:
                continue
            file = (path.parent / unquote(url.path)).resolve() if url.path else path
            is_there = file.is_relative_to(site) and file.exists()
            if not is_there or (url.fragment and unquote(url.fragment) not in pages[file].anchors):
                dead.append(f"{path.relative_to(site)}: {target}")
    return dead


def in_browser(url: str, work: Path) -> Page:
    """The page after its scripts have run."""
    command = ["chromium", "--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]
    command += ["--disable-component-update", "--host-resolver-rules=MAP * ~NOTFOUND"]
    command += ["--no-sandbox"] if os.geteuid() == 0 else []
    command += [f"--user-data-dir={work / 'profile'}", "--virtual-time-budget=30000", "--dump-dom", url]
    return Page(subprocess.run(command, check=True, capture_output=True, text=True, timeout=300).stdout)


def main(work: Path) -> None:
    documents = unpack(work)
    site = documents / "html"
    if dead := dead_links(site):
        sys.exit("dead links:\n" + "\n".join(dead))

    shown = in_browser(f"{site.as_uri()}/index.html?search=rsync+hard+links", work).targets
    assert any(target.startswith("use/moving-in.html?highlight=") for target in shown), "the search finds the page"
    for source in (documents / "docs").glob("*/*.md"):
        page = source.relative_to(documents / "docs").with_suffix(".html")
        assert str(page) in shown, f"the navigation has {page}"
        assert "<!--" not in source.read_text(), f"{source} shows marks"


with tempfile.TemporaryDirectory() as directory:
    main(Path(directory).resolve())
