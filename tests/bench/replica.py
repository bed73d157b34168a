#!/usr/bin/env python3
"""A copier at home, and a replica that is 80 ms away behind a line of 100 MB/s. Takes about four minutes, and 6 GiB in
/dev/shm. Needs `holdfast` and `metad` in $HOLDFAST_BIN_DIR or on PATH, and the example far_store beside them or in
target/. The disasters are a test: HOLDFAST_SEEDS=100 tests/run/test.sh -P slow --test replica disasters

usage: [SCALE=0.1] replica.py [SCENE...]     default: large small age home rewrites
"""

import atexit
import json
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from systems import ROOT, run

MIB, DELAY_MS, LINE_MB = 1 << 20, 80, 100
SCALE = float(os.environ.get("SCALE", "1"))
NOISE = os.urandom(MIB)
TOP = Path(tempfile.mkdtemp(prefix="holdfast-replica-", dir="/var/tmp"))
OBJECTS = Path("/dev/shm") / TOP.name
processes: list[subprocess.Popen[bytes]] = []


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{probe.getsockname()[1]}" for probe in probes]


HOME, FAR, *NODES = free_addresses(5)


def start(*command: object) -> subprocess.Popen[bytes]:
    with open(TOP / "log", "ab") as log:
        processes.append(subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, cwd=TOP))
    return processes[-1]


def end() -> None:
    for process in processes:
        process.kill()
        process.wait()
    for directory in (TOP, OBJECTS):
        shutil.rmtree(directory, ignore_errors=True)


def set_up() -> None:
    atexit.register(end)
    if chosen := os.environ.get("HOLDFAST_BIN_DIR"):
        os.environ["PATH"] = f"{Path(chosen).resolve()}:{os.environ['PATH']}"
    os.environ.update(HOLDFAST_ACCESS_KEY="any", HOLDFAST_SECRET_KEY="any", no_proxy="127.0.0.1")
    builds = [Path(shutil.which("holdfast") or ".").parent, ROOT / "target/release", ROOT / "target/debug"]
    store = shutil.which("far_store", path=":".join(f"{build}/examples" for build in builds))
    if not store or "OF_ALL_WRITES" not in subprocess.run([store], check=False, capture_output=True, text=True).stderr:
        sys.exit("far_store is missing or old: cargo build --workspace --release --example far_store")
    start(store, HOME, OBJECTS, 0, 1e6)
    # Its readers are in its region, so only writes share the line.
    start(store, FAR, OBJECTS / "replica", DELAY_MS, 90, 1e6, LINE_MB)
    peers = ",".join(f"{number}={node}" for number, node in enumerate(NODES, 1))
    for number in (1, 2, 3):
        first = ["--init"] if number == 1 else []
        start("metad", "--id", number, "--peers", peers, "--data-dir", f"node{number}", "--admin-listen", "off", *first)
    run("holdfast", "cluster", "wait", f"holdfast://{','.join(NODES)}")


@contextmanager
def mounted(*flags: str) -> Iterator[Path]:
    point = Path(tempfile.mkdtemp(prefix="mount-", dir=TOP))
    run("holdfast", "mount", point, "-d", "--log", f"{point}.log", *flags)
    try:
        yield point
    finally:
        run("holdfast", "umount", point)


@contextmanager
def volume(name: str, *flags: str) -> Iterator[Path]:
    os.environ["HOLDFAST_META"] = f"holdfast://{','.join(NODES)}/{name}"
    run("holdfast", "format", "--storage", "s3", "--bucket", f"http://{HOME}/home", *flags)
    with mounted() as top:
        yield top
    for bucket in ("home", "replica/far"):
        shutil.rmtree(OBJECTS / bucket, ignore_errors=True)


def add_replica(name: str = "far") -> None:
    run("holdfast", "replica", "add", name, "--storage", "s3", "--bucket", f"http://{FAR}/far/{name}")


def wait(name: str = "far") -> None:
    run("holdfast", "replica", "wait", name, "--timeout", 120)


@contextmanager
def copier(name: str = "far") -> Iterator[subprocess.Popen[bytes]]:
    process = start("holdfast", "backup", "--follow", "--replica", name)
    wait(name)
    yield process
    process.kill()


def peak(process: subprocess.Popen[bytes]) -> str:
    kib = int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
    return f"copier {kib // 1024} MiB"


def first_copy(name: str) -> tuple[float, str]:
    """The seconds from the start of the copier to its first whole state, and its memory."""
    add_replica(name)
    began = time.monotonic()
    with copier(name) as process:
        return time.monotonic() - began, peak(process)


def read_bytes(store: str) -> int:
    """Since the last call."""
    with urllib.request.urlopen(f"http://{store}/_counts") as answer:
        return int(json.load(answer)["bytes"])


def write(path: Path, mib: int) -> None:
    with open(path, "wb", buffering=0) as file:
        file.writelines([NOISE] * mib)


def write_small(top: Path, count: int, threads: int) -> None:
    def fill(directory: Path) -> None:
        directory.mkdir(parents=True)
        for number in range(count // threads):
            (directory / str(number)).write_bytes(NOISE[: 8 << 10])

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(fill, [top / str(number) for number in range(threads)]))


def row(what: str, found: str, wanted: str) -> None:
    print(f"| {what} | {found} | {wanted} |", flush=True)


def large() -> None:
    mib = int(1024 * SCALE)

    def read(_: int) -> bool:
        with mounted("--replica", "far", "--cache-size", "64M") as top, open(top / "one", "rb") as file:
            return all(file.read(MIB) == NOISE for _ in range(mib))

    with volume("large") as top:
        write(top / "one", mib)
        write(top / "two", mib)
        seconds, memory = first_copy("far")
        share = 2 * mib * MIB / seconds / (LINE_MB * 1e6)
        row(f"first copy of {2 * mib} MiB", f"{share:.0%} of the line; {memory}", "80%; 256 MiB")
        read_bytes(HOME)
        with ThreadPoolExecutor(8) as pool:
            assert all(pool.map(read, range(8))), "wrong bytes"
        found = f"{read_bytes(HOME)} bytes from home, {read_bytes(FAR) // MIB} MiB from the replica"
        row(f"eight mounts read {mib} MiB each", found, "0 bytes from home")


def small() -> None:
    with volume("small", "--inline-max", "0") as top:
        count = 0
        for more in (int(10_000 * SCALE), int(20_000 * SCALE)):
            write_small(top / str(count), more, 20)
            count += more
            seconds, memory = first_copy(f"far{count}")
            row(f"first copy of {count} objects of 8 KiB", f"{count / seconds:.0f} a second; {memory}", "1000; 256 MiB")


def age() -> None:
    count, mib = int(80 * SCALE), 16

    def load(top: Path) -> float:
        began = time.monotonic()
        for number in range(1, count + 1):
            write(top / str(number), mib)
            time.sleep(max(0, began + number * mib * MIB / (LINE_MB * 1e6 / 2) - time.monotonic()))
        return count * mib * MIB / 1e6 / (time.monotonic() - began)

    with volume("age") as top, ThreadPoolExecutor(1) as pool:
        add_replica()
        with copier() as process:
            rate, ages = pool.submit(load, top), []
            while not rate.done():
                ages.append(json.loads(run("holdfast", "replica", "list", "--json"))[0]["age_seconds"])
                time.sleep(0.2)
            found = f"median {statistics.median(ages):.1f} s, most {max(ages):.1f} s; {peak(process)}"
            row(f"age under writes of {rate.result():.0f} MB/s", found, "5 s")


def home() -> None:
    """The copier and its store share the processors with the work, so this is an upper bound."""
    def work(top: Path) -> float:
        began = time.monotonic()
        write_small(top / "work", 150, 1)
        write(top / "work/large", 8)
        shutil.rmtree(top / "work")
        return time.monotonic() - began

    with ExitStack() as stack:
        tops = {"alone": stack.enter_context(volume("alone"))}
        for name, sent in (("stopped", signal.SIGSTOP), ("running", signal.SIGCONT)):
            tops[name] = stack.enter_context(volume(name))
            add_replica()
            stack.enter_context(copier()).send_signal(sent)
        # Short turns in random order, because the speed of a machine drifts.
        turns = []
        for _ in range(max(2, int(25 * SCALE))):
            seconds = {}
            for name in random.sample(list(tops), len(tops)):
                # The first run wakes the copier, and covers what it still does for the turn before.
                work(tops[name])
                seconds[name] = work(tops[name])
            turns.append(seconds)
    for name in ("running", "stopped"):
        low, median, high = statistics.quantiles([turn[name] / turn["alone"] - 1 for turn in turns])
        row(f"work at home beside a {name} copier", f"{median:+.1%} (quartiles {low:+.0%} and {high:+.0%})", "5%")


def rewrites() -> None:
    """Compaction and packing make new objects of old bytes."""
    def stored() -> int:
        wait()
        return sum(path.stat().st_size for path in (OBJECTS / "replica/far").rglob("*") if path.is_file())

    count, size = int(2000 * SCALE), 16 << 10
    with volume("rewrites") as top:
        write(top / "table", 64)
        add_replica()
        with copier():
            before = stored()
            with open(top / "table", "r+b", buffering=0) as file:
                for _ in range(count):
                    os.pwrite(file.fileno(), os.urandom(size), random.randrange(64 * MIB // size) * size)
                    os.fsync(file.fileno())
            run("holdfast", "compact", top / "table")
            times = (stored() - before) / count / size
            row(f"{count} synced writes of 16 KiB into 64 MiB, then `compact`", f"{times:.1f} times their bytes", "")


if __name__ == "__main__":
    scenes = {scene.__name__: scene for scene in (large, small, age, home, rewrites)}
    set_up()
    print(f"| {DELAY_MS} ms, {LINE_MB} MB/s | found | wanted |\n|---|---|---|")
    for name in sys.argv[1:] or scenes:
        scenes[name]()
