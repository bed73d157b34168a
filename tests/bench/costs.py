#!/usr/bin/env python3
"""Counts what a store bills: the tables of docs/operate/costs.md.

  BIN=target/debug tests/bench/costs.py [jobs] [backups]

  jobs      requests and stored bytes of five ordinary jobs, beside JuiceFS; without trash and backups
  backups   requests an hour of `holdfast upkeep` with a replica, for an idle volume and for one change a second

Needs root, `juicefs` and Redis on PATH, and `cargo build --workspace --bins --example s3_server`.
"""

import argparse
import contextlib
import json
import os
import random
import shutil
import sqlite3
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import systems
from systems import HoldfastOne, JuiceFS, Store, run

MIB = 1 << 20
STORE_PORT = 16390
# Work in the background counts as done after so long without a request.
QUIET_S = 20
# The classes of price lists, by the beginning of an operation's name.
CLASSES = {"PUT, LIST": ("Put", "List", "Copy"), "GET, HEAD": ("Get", "Head"), "DELETE": ("Delete",)}

Job = Callable[[Path], None]


def small_files(top: Path) -> None:
    dice = random.Random(1)
    for number in range(2000):
        file = top / f"{number // 100:02}" / f"{number:04}"
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(dice.randbytes(dice.randrange(1024, 31 * 1024)))


def read_all(top: Path) -> None:
    for file in sorted(top.glob("[0-9]*/*")):
        file.read_bytes()


def large_file(top: Path) -> None:
    with (top / "large").open("wb") as file:
        for _ in range(256):
            file.write(os.urandom(MIB))


def synced_log(top: Path) -> None:
    with (top / "log").open("ab", buffering=0) as file:
        for _ in range(1000):
            file.write(os.urandom(200))
            os.fsync(file.fileno())


def database(top: Path) -> None:
    with contextlib.closing(sqlite3.connect(top / "db", isolation_level=None)) as connection:
        connection.execute("create table rows (value blob)")
        for _ in range(500):
            connection.execute("insert into rows values (randomblob(1000))")


JOBS: dict[str, Job] = {
    "write a file of 256 MiB": large_file,
    "append 1 000 lines to a log, each with fsync": synced_log,
    "500 transactions of SQLite": database,
    "write 2 000 files of 16 KiB on average": small_files,
    "read them on a new mount": read_all,
}


def by_class(counts: Counter[str]) -> list[int]:
    requests = [(name, count) for name, count in counts.items() if not name.endswith(" bytes")]
    return [sum(count for name, count in requests if name.startswith(kinds)) for kinds in CLASSES.values()]


def counts_at_rest(store: Store) -> Counter[str]:
    while True:
        counts = store.counts()
        time.sleep(QUIET_S)
        if store.counts() == counts:
            return Counter(counts)


def stored_bytes(store: Store) -> int:
    return sum(path.stat().st_size for path in store.directory.glob("*/**/*") if path.is_file())


def print_row(*cells: object) -> None:
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def inline_bytes(system: HoldfastOne | JuiceFS) -> int:
    if isinstance(system, JuiceFS):
        return 0
    return json.loads(run("holdfast", "status", system.meta))["inline_bytes"]


def count_jobs(system: HoldfastOne | JuiceFS, store: Store) -> None:
    for name, job in JOBS.items():
        system.unmount()
        if isinstance(system, JuiceFS):
            shutil.rmtree(system.cache, ignore_errors=True)
        system.mount()
        before = Counter(store.counts())
        bytes_before = stored_bytes(store)
        inline_before = inline_bytes(system)
        job(system.mount_point)
        counts = counts_at_rest(store) - before
        sizes = (counts["GetObject bytes"], stored_bytes(store) - bytes_before, inline_bytes(system) - inline_before)
        print_row(name, system.name.split(",")[0], *by_class(counts), *(f"{size / MIB:.1f}" for size in sizes))


def jobs(base: Path, store: Store) -> None:
    systems.say(systems.find_juicefs(base))
    print_row("job", "system", *CLASSES, "MiB read", "MiB stored", "MiB inline")
    with contextlib.ExitStack() as stack:
        holdfast = HoldfastOne(base, store, "jobs", ["--trash-days", "0"])
        stack.callback(holdfast.end)
        count_jobs(holdfast, store)
        systems.start_redis(base)
        stack.callback(systems.stop_redis)
        juicefs = JuiceFS(base, store, "jobs")
        stack.callback(juicefs.end)
        juicefs.options = ["--backup-meta", "0"]
        run(juicefs.program, "config", juicefs.meta, "--trash-days", "0", "--yes")
        count_jobs(juicefs, store)


def backups(base: Path, store: Store, seconds: int) -> None:
    def measure(name: str, each_second: Callable[[], None]) -> None:
        before = Counter(store.counts())
        for _ in range(seconds):
            each_second()
            time.sleep(1)
        print_row(name, *(count * 3600 // seconds for count in by_class(Counter(store.counts()) - before)))

    print_row("requests an hour", *CLASSES)
    with contextlib.ExitStack() as stack:
        system = HoldfastOne(base, store, "backups")
        stack.callback(system.end)
        keys = {"HOLDFAST_ACCESS_KEY": systems.ACCESS_KEY, "HOLDFAST_SECRET_KEY": systems.SECRET_KEY}
        place = ["--storage", "s3", "--bucket", f"http://{store.address}/holdfast/far"]
        run("holdfast", "replica", "add", system.meta, "far", *place, env=os.environ | keys)
        command = ["holdfast", "upkeep", system.meta.rsplit("/", 1)[0], "--check-every", "0", "--scrub-every", "0"]
        upkeep = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        stack.callback(upkeep.terminate)
        run("holdfast", "replica", "wait", system.meta, "far")
        time.sleep(60)
        measure("idle", lambda: None)
        measure("one change a second", system.mount_point.touch)
        run("holdfast", "config", system.meta, "--backup-interval", "1m")
        time.sleep(5)
        measure("the same with `--backup-interval 1m`", system.mount_point.touch)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=["jobs", "backups"])
    parser.add_argument("--seconds", type=int, default=240, help="of each measurement of `backups`")
    args = parser.parse_args()
    programs = Path(os.environ.setdefault("BIN", str(systems.ROOT / "target/debug"))).resolve()
    os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"
    with tempfile.TemporaryDirectory(prefix="costs-") as top:
        store = Store(Path(top), STORE_PORT, 0)
        if "jobs" in args.parts:
            jobs(Path(top), store)
        if "backups" in args.parts:
            backups(Path(top), store, args.seconds)
        store.stop()


if __name__ == "__main__":
    main()
