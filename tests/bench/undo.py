#!/usr/bin/env python3
"""`holdfast undo`, `untrash` and `versions`, with one node and a store that answers after 20 ms.

    BIN=target/release tests/bench/undo.py [DIVISOR]     default: 1, the full size

Needs root, and `cargo build --release --workspace --bins --example s3_server`. The volume has a million files: clones
of a tree of 10 000. Each command runs on a new mount. The counts are those of that mount, the node and the store.
"""
import ctypes
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cold import MIB, PORT, write
from systems import ACCESS_KEY, SECRET_KEY, HoldfastOne, Store, run

DIVISOR = int(sys.argv[1]) if sys.argv[1:] else 1
NAMES = [f"{number // 50}/{random.Random(number).randbytes(8).hex()}.jpg" for number in range(10_000 // DIVISOR)]
REMOVED = 8000 // DIVISOR
UNDONE = 5000 // DIVISOR
# Large files consist of shared copies of one part.
PART_BYTES = 256 * MIB // DIVISOR
# Portable builds of Python lack os.copy_file_range.
LIBC = ctypes.CDLL(None)


def counts(system: HoldfastOne, store: Store) -> Counter:
    stats = json.loads(run("holdfast", "stats", system.mount_point, "--json"))
    [node] = json.loads(run("holdfast", "cluster", "status", system.meta, "--json"))["nodes"]
    return Counter({
        "requests": sum(it["count"] for it in stats["requests"].values()),
        "calls": sum(it["count"] for name, it in stats["metadata"].items() if name != "leased"),
        "commits": node["applied"],
        "GETs": sum(count for name, count in store.counts().items() if name.startswith("Get") and " " not in name),
        "new objects": sum(len(files) for path, _, files in os.walk(store.directory) if "/chunks/" in path),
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


def measure_large_files(system: HoldfastOne, store: Store) -> None:
    top = system.mount_point / "large"
    write(top / "part", PART_BYTES)
    with open(top / "part", "rb", buffering=0) as part, open(top / "file", "wb") as file:
        for _ in range(40):
            part.seek(0)
            assert LIBC.copy_file_range(part.fileno(), None, file.fileno(), None, PART_BYTES, 0) == PART_BYTES
    (top / "tree").mkdir()
    for number in range(10):
        run("holdfast", "clone", top / "file", top / f"tree/{number}")
    gib = 40 * PART_BYTES / (1024 * MIB)
    at = save(system)
    (top / "tree").rename(top / "renamed")
    save(system)
    measure(system, store, f"undo of one mv of {10 * gib:g} GiB (2 s)", "undo", top, "--at", at)
    assert (top / "tree/9").exists()
    offset = 20 * PART_BYTES + 12_345
    with open(top / "file", "r+b", buffering=0) as file:
        wanted = os.pread(file.fileno(), 4096, offset)
        os.pwrite(file.fileno(), bytes(4096), offset)
    save(system)
    measure(system, store, f"undo of 4 KiB in {gib:g} GiB (3 s)", "undo", top / "file", "--at", at)
    with open(top / "file", "rb") as file:
        assert os.pread(file.fileno(), 4096, offset) == wanted


def measure_removals(system: HoldfastOne, store: Store) -> None:
    top = system.mount_point / "project"
    with ThreadPoolExecutor(64) as pool:
        list(pool.map(lambda name: write(top / "tree" / name, random.randrange(1, 46_000)), NAMES[:UNDONE]))
    run("holdfast", "snapshot", top)
    [snapshot] = os.listdir(top / ".snapshots")
    at = save(system)
    states = {"the backups and the trash": at, "a snapshot and the trash": snapshot, "a snapshot": snapshot}
    for source, state in states.items():
        run("rm", "-rf", top / "tree")
        if "trash" not in source:
            run("find", system.mount_point / ".trash", "-mindepth", "2", "-delete")
        save(system)
        measure(system, store, f"undo of rm -rf of {UNDONE} files, from {source} (3 s)", "undo", top, "--at", state)
        assert len(run("find", top / "tree", "-type", "f", "-printf", ".")) == UNDONE


def measure_versions(system: HoldfastOne, store: Store) -> None:
    # This server reads its whole bucket for each listing, which no real store does. No later step needs the blocks.
    for blocks in store.directory.glob("holdfast/*/chunks"):
        shutil.rmtree(blocks)
    path = system.mount_point / "5/5/thesis"
    with subprocess.Popen(["holdfast", "backup", system.meta, "--follow"], stdout=subprocess.DEVNULL) as follower:
        write(path, 1)
        dry_run = ["holdfast", "undo", path, "--at", "1 second ago", "--dry-run"]
        while not subprocess.run(dry_run, capture_output=True, check=False).stdout.startswith(b"0 files"):
            time.sleep(1)
        for size in range(2, 12):
            write(path, size)
            time.sleep(2)
        measure(system, store, "versions of a file with ten (5 s)", "versions", path)
        assert len(json.loads(run("holdfast", "versions", path, "--json"))["versions"]) == 10
        follower.terminate()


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
    print("| | s | FUSE requests | calls to the node | commits | GETs | new objects |\n|---|---|---|---|---|---|---|")
    measure(system, store, f"undo of one file of {100 * len(NAMES)} (3 s)", "undo", one, "--at", at)
    measure(system, store, f"undo of ten in a tree of {10 * len(NAMES)} (10 s)", "undo", top / "0", "--at", at, "--yes")
    assert all(path.read_bytes() == data for path, data in wanted.items())
    measure(system, store, f"rmr of {REMOVED} files", "rmr", top / "removed")
    measure(system, store, "untrash of them (ten times rmr)", "untrash", top / "removed")
    assert len(run("find", top / "removed", "-type", "f", "-printf", ".")) == REMOVED
    measure_removals(system, store)
    measure_large_files(system, store)
    measure_versions(system, store)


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
