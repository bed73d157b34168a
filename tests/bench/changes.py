#!/usr/bin/env python3
"""How fast clients learn what others change, and what that costs. Needs root and HOLDFAST_META.

usage: changes.py [PART...]     cost, latency, open, diff; default: all
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from systems import run

META = os.environ["HOLDFAST_META"].rsplit("/", 1)[0] + "/changes"


@contextmanager
def mounted(name: str, *flags: str) -> Iterator[Path]:
    (scratch / name).mkdir(exist_ok=True)
    run("holdfast", "mount", META, scratch / name, "-d", "--log", scratch / "log", *flags)
    try:
        yield scratch / name
    finally:
        run("holdfast", "umount", scratch / name)


def spread(seconds: list[float]) -> str:
    cuts = statistics.quantiles(seconds, n=100, method="inclusive")
    return f"p50 {1000 * cuts[49]:.1f} ms, p99 {1000 * cuts[98]:.1f} ms, longest {1000 * max(seconds):.1f} ms"


def cost() -> None:
    """Each round has a new volume, so that none pays for the log or the files of another."""
    rates: dict[tuple[str, int], list[float]] = {}
    for number in range(4):
        for keep in ["0", "1d"][:: 1 if number % 2 else -1]:
            renew()
            run("holdfast", "config", META, "--keep-changes", keep)
            said = run("holdfast", "bench-meta", META, "--json", "--secs=1", "--depths=1,64")
            for row in json.loads(said)["results"]:
                if row["op"] == "create":
                    rates.setdefault((keep, row["in_flight"]), []).append(row["ops_per_sec"])
    for (keep, depth), found in sorted(rates.items()):
        print(f"--keep-changes {keep}, {depth} at a time: creates a second {sorted(map(round, found))}")
    began = time.monotonic()
    count = run("holdfast", "watch", META, "--since", "oldest", "--once", "--json").count("\n")
    print(f"catching up: {count} changes, {count / (time.monotonic() - began):.0f} a second")


def latency() -> None:
    """From the return of mkdir until a watcher has printed it."""
    run("holdfast", "config", META, "--keep-changes", "1d")
    for watchers, count, pause in [(1, 500, 0.013), (100, 50, 0.1), (1000, 20, 0.5)]:
        with mounted("writer") as top, ExitStack() as stack:
            (top / str(watchers) / "ready").mkdir(parents=True)
            readable, writable = os.pipe()
            lines = stack.enter_context(open(readable))
            for _ in range(watchers):
                command = ["holdfast", "watch", META, f"/{watchers}", "--since", "oldest"]
                watcher = stack.enter_context(subprocess.Popen(command, stdout=writable))
                stack.callback(watcher.terminate)
                while "ready" not in lines.readline():
                    pass
            os.close(writable)
            waits = []
            for number in range(count):
                time.sleep(pause)
                (top / str(watchers) / str(number)).mkdir()
                made = time.monotonic()
                waits += [time.monotonic() - made for _ in range(watchers) if lines.readline()]
            print(f"{watchers} watchers: {spread(waits)}")


def open_reader() -> None:
    """From the close of a writer until a descriptor on another mount reads the new bytes."""
    with mounted("writer") as top, mounted("reader") as other:
        (top / "file").write_bytes(bytes(1 << 20))
        waits = []
        with open(other / "file", "rb") as reader:
            for number in range(1, 40):
                time.sleep(0.3 * (number % 3))
                with open(top / "file", "r+b") as writer:
                    writer.write(bytes([number]))
                closed = time.monotonic()
                while os.pread(reader.fileno(), 1, 0)[0] != number:
                    time.sleep(0.001)
                waits.append(time.monotonic() - closed)
        print(f"an open descriptor: {spread(waits)}")


def diff() -> None:
    with mounted("writer") as top:
        (top / "tree").mkdir()
        for number in range(100):
            (top / "tree" / str(number)).write_bytes(os.urandom(100_000))
        for _ in range(4):
            (top / "next").mkdir()
            for number in range(10):
                run("holdfast", "clone", top / "tree", top / "next" / str(number))
            (top / "tree").rename(top / "next" / "0" / "old")
            run("holdfast", "rmr", top / "next" / "0" / "old")
            (top / "next").rename(top / "tree")
        run("holdfast", "clone", "--read-only", top / "tree", top / "snapshot")
        for number in range(100):
            (top / "tree" / "1/2/3/4" / str(number)).write_bytes(b"changed")
        began = time.monotonic()
        count = run("holdfast", "diff", top / "snapshot", top / "tree").count("\n")
        print(f"diff of a million files: {count} lines in {time.monotonic() - began:.1f} s")


def renew() -> None:
    subprocess.run(["holdfast", "destroy", META, "--confirm", "changes"], capture_output=True, check=False)
    run("holdfast", "format", META, "--storage", "file", "--bucket", scratch / "bucket")


PARTS = {"cost": cost, "latency": latency, "open": open_reader, "diff": diff}
with tempfile.TemporaryDirectory() as name:
    scratch = Path(name)
    for part in sys.argv[1:] or PARTS:
        renew()
        PARTS[part]()
    run("holdfast", "destroy", META, "--confirm", "changes")
