#!/usr/bin/env python3
"""A mount of a past moment beside a live one, with one node and a store that answers after 20 ms.

    BIN=target/release tests/bench/past.py [MILLIONS...]     default: 1 10

Needs root, and `cargo build --release --workspace --bins --example far_store`. The files are clones of a tree of 10 000
with random names. Each figure is the median of three new mounts.
"""
import os
import random
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cold import MIB, FarStore, read, write
from systems import ACCESS_KEY, SECRET_KEY, HoldfastOne, run

TREES_IN_A_MILLION = 100
NAMES = [f"{number % 200}/{random.Random(number).randbytes(8).hex()}.jpg" for number in range(10_000)]


def peak_mib(mount_point: Path) -> float:
    statuses = [Path(f"/proc/{pid}/status").read_text() for pid in run("pgrep", "-f", mount_point).split()]
    return sum(int(status.partition("VmHWM:")[2].split()[0]) for status in statuses) / 1024


def once(system: HoldfastOne, millions: int) -> dict[str, float]:
    top = system.mount_point
    figures = {}
    system.unmount()
    began = time.monotonic()
    system.mount()
    read(top / f"{millions // 2}/50" / NAMES[0])
    figures["mount and read one file, s"] = time.monotonic() - began
    began = time.monotonic()
    assert len(run("find", top / "0", "-type", "f", "-printf", ".")) == TREES_IN_A_MILLION * len(NAMES)
    figures["find over a million files, s"] = time.monotonic() - began
    figures["peak memory so far, MiB"] = peak_mib(top)
    began = time.monotonic()
    read(top / "large")
    figures["a cold GiB, s"] = time.monotonic() - began
    return figures


def grow(top: Path, millions: int) -> None:
    for place in (top / str(number) for number in range(millions)):
        if not place.exists():
            place.mkdir()
            for number in range(TREES_IN_A_MILLION):
                run("holdfast", "clone", top / "tree", place / str(number))


def compare(system: HoldfastOne, store: FarStore, millions: int) -> None:
    grow(system.mount_point, millions)
    run("holdfast", "backup", system.meta, "--keep", 1)
    past, live = [], []
    for _ in range(3):
        system.options = ["--at", "latest", "--storage", "s3", "--bucket", f"http://{store.address}/holdfast"]
        past.append(once(system, millions))
        system.options = []
        live.append(once(system, millions))
    print(f"\n| {millions} million files | past | live |\n|---|---|---|")
    for name in past[0]:
        cells = (f"{statistics.median(figures[name] for figures in side):.2f}" for side in (past, live))
        print(f"| {name} |", " | ".join(cells), "|", flush=True)


def main() -> None:
    os.environ["PATH"] = f"{Path(os.environ['BIN']).resolve()}:{os.environ['PATH']}"
    os.environ.update(HOLDFAST_ACCESS_KEY=ACCESS_KEY, HOLDFAST_SECRET_KEY=SECRET_KEY)
    with tempfile.TemporaryDirectory(prefix="holdfast-past-") as base:
        store = FarStore(20)
        system = HoldfastOne(Path(base), store, "past", ["--inline-max", "0"])
        try:
            write(system.mount_point / "large", 1024 * MIB)
            with ThreadPoolExecutor(64) as pool:
                list(pool.map(lambda name: write(system.mount_point / "tree" / name, random.randrange(1, 9000)), NAMES))
            for millions in sorted(map(int, sys.argv[1:])) or [1, 10]:
                compare(system, store, millions)
        finally:
            system.unmount()
            system.node.kill()
            system.node.wait()


if __name__ == "__main__":
    main()
