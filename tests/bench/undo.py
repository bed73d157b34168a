#!/usr/bin/env python3
"""`holdfast undo` and `holdfast untrash`, with one node and a store that answers after 20 ms.

    BIN=target/release tests/bench/undo.py [DIVISOR]     default: 1, the full size

Needs root, and `cargo build --release --workspace --bins --example s3_server`. The volume has a million files: clones
of a tree of 10 000. Each command runs on a new mount. The counts are those of that mount, the node and the store.
"""
import json
import os
import random
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cold import PORT, write
from systems import ACCESS_KEY, SECRET_KEY, HoldfastOne, Store, run

DIVISOR = int(sys.argv[1]) if sys.argv[1:] else 1
NAMES = [f"{number // 50}/{random.Random(number).randbytes(8).hex()}.jpg" for number in range(10_000 // DIVISOR)]
REMOVED = 8000 // DIVISOR


def counts(system: HoldfastOne, store: Store) -> Counter:
    stats = json.loads(run("holdfast", "stats", system.mount_point, "--json"))
    [node] = json.loads(run("holdfast", "cluster", "status", system.meta, "--json"))["nodes"]
    return Counter({
        "requests": sum(it["count"] for it in stats["requests"].values()),
        "calls": sum(it["count"] for name, it in stats["metadata"].items() if name != "leased"),
        "commits": node["applied"],
        "GETs": sum(count for name, count in store.counts().items() if name.startswith("Get") and " " not in name),
    })  # fmt: skip


def measure(system: HoldfastOne, store: Store, what: str, *command: object) -> None:
    system.unmount()
    system.mount()
    before = counts(system, store)
    began = time.monotonic()
    run("holdfast", *command)
    seconds = time.monotonic() - began
    after = counts(system, store)
    print(f"| {what} | {seconds:.2f} |", " | ".join(str(after[key] - before[key]) for key in after), "|", flush=True)


def save(system: HoldfastOne) -> str:
    run("holdfast", "backup", system.meta)
    at = run("holdfast", "backup", system.meta, "--list").splitlines()[-1].split()[0]
    time.sleep(1)
    return at


def measure_all(system: HoldfastOne, store: Store) -> None:
    top = system.mount_point
    with ThreadPoolExecutor(64) as pool:
        list(pool.map(lambda name: write(top / "tree" / name, random.randrange(1, 9000)), NAMES))
        list(pool.map(lambda number: write(top / f"removed/{number // 50}/{number}", 1), range(REMOVED)))
    for tenth in range(10):
        (top / str(tenth)).mkdir()
        for number in range(10):
            run("holdfast", "clone", top / "tree", top / f"{tenth}/{number}")
    one, *ten = [top / "5/5" / NAMES[0], *(top / f"0/{number}" / random.choice(NAMES) for number in range(10))]
    wanted = {path: path.read_bytes() for path in [one, *ten]}
    at = save(system)
    for path in wanted:
        write(path, 5000)
    save(system)
    print("| | s | FUSE requests | calls to the node | commits | GETs |\n|---|---|---|---|---|---|")
    measure(system, store, f"undo of one file of {100 * len(NAMES)} (3 s)", "undo", one, "--at", at)
    measure(system, store, f"undo of ten in a tree of {10 * len(NAMES)} (10 s)", "undo", top / "0", "--at", at, "--yes")
    assert all(path.read_bytes() == data for path, data in wanted.items())
    measure(system, store, f"rmr of {REMOVED} files", "rmr", top / "removed")
    measure(system, store, "untrash of them (ten times rmr)", "untrash", top / "removed")
    assert len(run("find", top / "removed", "-type", "f", "-printf", ".")) == REMOVED


def main() -> None:
    os.environ["PATH"] = f"{Path(os.environ['BIN']).resolve()}:{os.environ['PATH']}"
    os.environ.update(HOLDFAST_ACCESS_KEY=ACCESS_KEY, HOLDFAST_SECRET_KEY=SECRET_KEY)
    with tempfile.TemporaryDirectory(prefix="holdfast-undo-") as base:
        store = Store(Path(base), PORT, 20)
        system = HoldfastOne(Path(base), store, "undo", ["--inline-max", "0", "--trash-days", "1"])
        try:
            measure_all(system, store)
        finally:
            system.unmount()
            system.node.kill()
            system.node.wait()
            store.stop()


if __name__ == "__main__":
    main()
