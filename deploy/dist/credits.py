#!/usr/bin/env python3
"""Writes the licences of all crates that the programs and the wheel may contain, and a bill of materials (CycloneDX).

usage: credits.py TARGET LICENCES BILL
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

SHIPPED = ["holdfast-metad", "holdfast-client", "holdfast-gateway", "holdfast-python"]
NOTICE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-_.].*)?", re.IGNORECASE)
SOURCE = {".c", ".h", ".go", ".py", ".rs", ".sh"}

Crate = dict[str, Any]


def cargo(*words: str) -> str:
    return subprocess.run(["cargo", *words, "--locked"], check=True, stdout=subprocess.PIPE, text=True).stdout


def shipped_crates(target: str) -> list[Crate]:
    options = [f"--target={target}", "--edges=normal", "--prefix=none", "--features=holdfast-metad/jemalloc"]
    tree = cargo("tree", *options, *(f"--package={name}" for name in SHIPPED))
    used = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    known = json.loads(cargo("metadata", "--format-version=1", "--all-features", f"--filter-platform={target}"))
    crates = [crate for crate in known["packages"] if (crate["name"], crate["version"]) in used]
    return sorted(crates, key=lambda crate: (crate["name"], crate["version"]))


def licences(crate: Crate) -> str:
    """Also those of the libraries in C that lie in the crate."""
    top = Path(crate["manifest_path"]).parent
    files = [file for file in sorted(top.rglob("*")) if NOTICE.fullmatch(file.name) and file.suffix not in SOURCE]
    texts = [f"-- {file.relative_to(top)}\n{file.read_text(errors='replace')}" for file in files if file.is_file()]
    about = [f"==== {crate['name']} {crate['version']}: {crate['license']}", crate["repository"], *crate["authors"]]
    return "\n".join([*filter(None, about), *(texts or ["The crate has no file with the text of its licence."])])


def component(crate: Crate) -> dict[str, Any]:
    return {
        "type": "library",
        "name": crate["name"],
        "version": crate["version"],
        "purl": f"pkg:cargo/{crate['name']}@{crate['version'].replace('+', '%2B')}",
        "licenses": [{"expression": crate["license"].replace("/", " OR ")}],
    }


def main(target: str, licences_file: str, bill_file: str) -> None:
    crates = shipped_crates(target)
    others = [crate for crate in crates if not crate["name"].startswith("holdfast-")]
    version = next(crate["version"] for crate in crates if crate["name"] == SHIPPED[0])
    about = {"component": {"type": "application", "name": "holdfast", "version": version}}
    bill = {"bomFormat": "CycloneDX", "specVersion": "1.5", "metadata": about, "components": [*map(component, others)]}
    Path(licences_file).write_text("\n\n".join(map(licences, others)), encoding="utf-8")
    Path(bill_file).write_text(json.dumps(bill, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
