#!/usr/bin/env python3
"""What it costs that a mount keeps unsaved data for a take-over: each work on new mounts with and without
--no-take-over, in turn. The bucket is in memory, so that no disk hides the cost. Needs root and HOLDFAST_META.

usage: kept_data.py TAR [ROUNDS]     TAR has a tree of sources
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

tar, rounds = Path(sys.argv[1]).resolve(), int(sys.argv[2]) if len(sys.argv) > 2 else 10
meta = os.environ["HOLDFAST_META"].rsplit("/", 1)[0] + "/kept"
EVERYDAY = f"mkdir a; tar xf {tar} -C a; cp -r a b; diff -r a b; rm -rf a b; sync ."
WORKS = [
    ("tar, cp, diff, rm", "rw", EVERYDAY),
    ("the same with --writeback", "writeback", EVERYDAY),
    ("2 GiB in writes of 1 MiB", "rw", "dd if=/dev/zero of=f bs=1M count=2048 conv=fsync status=none"),
    ("256 MiB in writes of 4 KiB", "rw", "dd if=/dev/zero of=f bs=4k count=65536 conv=fsync status=none"),
]


def run(*words: object) -> None:
    subprocess.run(list(map(str, words)), check=True, stdout=subprocess.DEVNULL)


def seconds(place: Path, option: str, script: str, flags: list[str]) -> float:
    run("holdfast", "format", meta, "--storage", "file", "--no-sync", "--bucket", place / "bucket")
    run("holdfast", "mount", meta, place / "mount", "-d", "--log", place / "log", "-o", option, *flags)
    try:
        began = time.monotonic()
        run("env", "-C", place / "mount", "sh", "-ec", script)
        return time.monotonic() - began
    finally:
        run("holdfast", "umount", place / "mount")
        run("holdfast", "destroy", meta, "--confirm", "kept")


with tempfile.TemporaryDirectory(dir="/dev/shm") as scratch:
    (Path(scratch) / "mount").mkdir()
    for name, option, script in WORKS:
        kept, plain = [], []
        for number in range(rounds):
            for times, flags in [(kept, []), (plain, ["--no-take-over"])][:: 1 if number % 2 else -1]:
                times.append(seconds(Path(scratch), option, script, flags))
        more = [100 * (one / other - 1) for one, other in zip(kept, plain, strict=True)]
        error = statistics.stdev(more) / rounds**0.5
        medians = f"{statistics.median(plain):.2f} s without, {statistics.median(kept):.2f} s with"
        print(f"{name}: {medians}; {statistics.mean(more):+.1f} % ± {error:.1f}", flush=True)
