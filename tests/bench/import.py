#!/usr/bin/env python3
"""holdfast import from a store 20 ms away: many objects, the same again, and cold reads of imported files.

    cargo build --release --bins --example far_store
    BIN=target/release tests/bench/import.py [--objects 1000000] [--cold WORD...]

It starts one node and the store by itself. --cold runs the works of cold.py whose names have one of the words, on the
volume's own files and on imported ones; that needs root.
"""
import argparse
import atexit
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

import cold
from systems import ACCESS_KEY, SECRET_KEY, run, wait_until

DELAY_MS = 20


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def start_node(base: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    flags = ["--id", "1", "--peers", f"1={address}", "--data-dir", str(base / "node"), "--admin-listen", "off"]
    with open(base / "node.log", "w") as log:
        node = subprocess.Popen(["metad", "--init", *flags], stdout=log, stderr=log)
    atexit.register(lambda: (node.kill(), node.wait()))
    os.environ["HOLDFAST_META"] = f"holdfast://{address}/bench"
    status = ["holdfast", "cluster", "status"]
    wait_until("the node", lambda: subprocess.run(status, capture_output=True, check=False).returncode == 0)


def counts(store: cold.FarStore) -> dict[str, int]:
    """Reads of objects since the last call."""
    with urllib.request.urlopen(f"http://{store.address}/_counts") as answer:
        return dict(json.load(answer))


def bucket(store: cold.FarStore, name: str) -> list[str]:
    return ["--storage", "s3", "--bucket", f"http://{store.address}/{name}"]


def timed_import(what: str, store: cold.FarStore, name: str) -> None:
    counts(store)
    begun = time.monotonic()
    with subprocess.Popen(["holdfast", "import", "/many", *bucket(store, name)], stdout=subprocess.PIPE) as command:
        said = command.stdout.read().decode().strip()
        _, status, usage = os.wait4(command.pid, 0)
    if status != 0:
        raise SystemExit(f"{what}: the import has failed")
    print(f"{what}: {time.monotonic() - begun:.1f} s, {usage.ru_utime + usage.ru_stime:.1f} s of processor time, "
          f"{usage.ru_maxrss >> 10} MiB, {counts(store)['gets']} GETs of objects; {said}", flush=True)


def cold_reads(base: Path, store: cold.FarStore, words: list[str]) -> None:
    works = {name: work for name, work in cold.WORKS.items() if any(word in name for word in words)}
    source, point, cache = store.directory / "source", base / "mnt", base / "cache"
    point.mkdir()
    atexit.register(subprocess.run, ["holdfast", "umount", point], capture_output=True)
    if any(name.startswith(("walk", "epoch")) for name in works):
        for name in cold.PICTURES:
            cold.write(source / name, 110 << 10)
    if not all(name.startswith(("walk", "epoch")) for name in works):
        for name in cold.MODELS:
            cold.write(source / name, cold.HEADER_BYTES + sum(cold.SIZES.values()))
    run("holdfast", "import", "/imported", *bucket(store, "source"))
    run("holdfast", "mount", point, "-d", "--log", base / "mount.log")
    with cold.Pool(32) as pool:
        files = [path for path in sorted(source.rglob("*")) if path.is_file()]
        copies = [(point / "own" / path.relative_to(source), path.stat().st_size) for path in files]
        pool.starmap(cold.write, copies, 50)
    for name, work in works.items():
        for top in ("own", "imported"):
            run("holdfast", "umount", point)
            shutil.rmtree(cache, ignore_errors=True)
            options = ["--cache-dir", cache] if "cache on disk" in name else []
            run("holdfast", "mount", point, "-d", "--log", base / "mount.log", *options)
            counts(store)
            begun = time.monotonic()
            size = work(point / top)
            seconds, sent = time.monotonic() - begun, counts(store)
            print(f"{name}, {top}: {seconds:.2f} s, {sent['gets']} GETs, {sent['bytes'] / size:.2f} x bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=1_000_000)
    parser.add_argument("--cold", nargs="+", default=[], metavar="WORD")
    args = parser.parse_args()
    os.environ["BIN"] = str(Path(os.environ.get("BIN", "target/release")).resolve())
    os.environ.update(PATH=f"{os.environ['BIN']}:{os.environ['PATH']}", HOLDFAST_ACCESS_KEY=ACCESS_KEY,
                      HOLDFAST_SECRET_KEY=SECRET_KEY)
    base = Path(tempfile.mkdtemp(prefix="holdfast-import-", dir="/var/tmp"))
    atexit.register(shutil.rmtree, base, ignore_errors=True)
    cold.PORT = free_port()
    store = cold.FarStore(DELAY_MS)
    start_node(base)
    run("holdfast", "format", *bucket(store, "holdfast"))
    if args.objects:
        many = f"many-{args.objects}"
        # An import refuses a bucket of which it can read nothing.
        cold.write(store.directory / many / "pictures/000000/000000000.jpg", 110 << 10)
        timed_import(f"{args.objects} objects", store, many)
        cold.write(store.directory / many / "changed", 1)
        timed_import("again, when ten have changed", store, many)
    if args.cold:
        cold_reads(base, store, args.cold)


if __name__ == "__main__":
    main()
