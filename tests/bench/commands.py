#!/usr/bin/env python3
"""Times each command and library call on a tree, far from the cluster. One that asks file by file stands out.

    tests/bench/commands.py [--files 20000] [--round-trip-ms 10] [--only WORDS]

Needs root, the Python package, and `cargo build --release --workspace --bins --example distance`. HOLDFAST_BIN_DIR
names other programs. The files have 100 bytes, and a directory has 50. A row is stopped after `--limit` seconds.
"""

import argparse
import atexit
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from systems import ROOT, Holdfast, away, run, start_demo, start_distance, stop_demo

FILES_IN_DIRECTORY = 50
FILES_IN_PART = 1000
# M is a mount, META its volume, and L a local directory. Later rows use what earlier ones have made.
COMMANDS = [
    "holdfast summary $M/tree",
    "holdfast info --recursive $M/tree",
    "holdfast clone $M/tree $M/clone",
    "holdfast snapshot $M/clone",
    "holdfast diff $M/tree $M/clone",
    "holdfast warmup $M/tree",
    "holdfast compact $M/tree",
    "holdfast quota set $META /clone --inodes 100000000",
    "holdfast export $META /tree --bucket $L/export",
    "holdfast import $META /import --bucket $L/export",
    "holdfast rmr $M/import",
    "holdfast untrash $M/import",
    "holdfast dump $META $L/dump",
    "holdfast backup $META",
    "holdfast fsck $META",
    "holdfast gc $META",
]
CALLS = [
    "volume.usage('/tree')",
    "volume.clone('/tree', '/cloned')",
    "volume.rmtree('/cloned')",
    "fs.find(url + '/tree')",
    "fs.du(url + '/tree')",
    "fs.glob(url + '/tree/**/7')",
    "fs.cat(fs.find(url + '/tree'))",
    "fs.get(url + '/tree', local + '/got', recursive=True)",
    "fs.put(local + '/export', url + '/put', recursive=True)",
    "fs.copy(url + '/tree', url + '/copied', recursive=True)",
    "fs.rm(url + '/copied', recursive=True)",
]
PREAMBLE = """
import os, holdfast, holdfast.filesystem
url, local = os.environ['META'], os.environ['L']
volume, fs = holdfast.Volume(url), holdfast.filesystem.HoldfastFileSystem()
"""


def make_tree(top: Path, count: int) -> None:
    for number in range(FILES_IN_PART):
        directory = top / "0" / str(number // FILES_IN_DIRECTORY)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / str(number)).write_bytes(os.urandom(100))
    for part in range(1, count // FILES_IN_PART):
        run("holdfast", "clone", top / "0", top / str(part))


def measure(command: list[str], limit: int) -> str:
    began = time.monotonic()
    done = subprocess.run([*away, "timeout", "-k", "5", str(limit), *command], capture_output=True, check=False)
    if done.returncode in (124, 137):
        return f"over {limit}"
    if done.returncode != 0:
        return f"failed: {done.stderr.decode(errors='replace').strip()[-200:]!r}"
    return f"{time.monotonic() - began:.1f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=int, default=20_000)
    parser.add_argument("--round-trip-ms", type=int, default=10)
    parser.add_argument("--limit", type=int, default=60)
    parser.add_argument("--only", default="", help="the rows that contain one of these words, separated by commas")
    arguments = parser.parse_args()
    programs = os.environ.get("HOLDFAST_BIN_DIR", str(ROOT / "target/release"))
    os.environ.update(BIN=programs, HOLDFAST_BIN_DIR=programs, PATH=f"{programs}:{os.environ['PATH']}")
    # Through the distant link, a node cannot tell that its caller is root.
    os.environ["HOLDFAST_METAD_INSECURE"] = "true"
    base = Path(tempfile.mkdtemp(prefix="holdfast-commands-"))
    atexit.register(shutil.rmtree, base)
    start_demo(base / "demo")
    atexit.register(stop_demo, base / "demo")
    system = Holdfast(base, None, "commands", ["--trash-days", "1"])
    make_tree(system.mount_point / "tree", arguments.files)
    system.unmount()
    start_distance(arguments.round_trip_ms * 500)
    system.mount()
    atexit.register(system.unmount)
    os.environ.update(M=str(system.mount_point), META=system.meta, L=str(base))
    rows = {line: ["sh", "-c", f"exec {line}"] for line in COMMANDS}
    rows |= {call: [sys.executable, "-c", PREAMBLE + call] for call in CALLS}
    print(f"| {arguments.files} files | seconds |\n|---|---|")
    for name, command in rows.items():
        if any(word in name for word in arguments.only.split(",")):
            print(f"| `{name}` | {measure(command, arguments.limit)} |", flush=True)


if __name__ == "__main__":
    main()
