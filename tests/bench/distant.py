#!/usr/bin/env python3
"""Everyday work on a cold mount that is far from the cluster and the store, and a writer beside ten such readers.

    BIN=target/release tests/bench/distant.py [--site DIR] [--rtt 0,2,80,160c] [WORK...]

Needs root, and `cargo build --release --workspace --bins --example far_store`. The store answers after 20 ms more.
`linked` needs uv, which installs pandas as hard links into its cache.
The line delays streams, not packets: a connection costs a round trip, but there is no slow start and no loss.
"""
import argparse
import asyncio
import ctypes
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from systems import ACCESS_KEY, SECRET_KEY, run

BIN = Path(os.environ["BIN"]).resolve()
STORE, *NODES = range(19150, 19154)
META = "holdfast://" + ",".join(f"127.0.0.1:{port}" for port in NODES) + "/distant"
SPACE = f"holdfast-distant-{os.getpid()}"
CACHES = ["--read-only", "--attr-cache", "60", "--entry-cache", "60", "--open-cache", "60"]
TREE = [f"tree/a{n % 10}/b{n % 200}/{n}.h" for n in range(2000)]
SAMPLES = [f"samples/class{n % 20}/{n}.jpg" for n in range(1000)]
QUERIES = ("lookup", "getattr", "open", "readdir", "readlink", "read_slices")
# Each runs in the root of a mount.
WORKS = {
    "find": "find tree -newer /",
    "status": "git -C tree --no-optional-locks status --short",
    "import": f"PYTHONPATH=site {sys.executable} -S -B -c 'import pandas'",
    "linked": f"PYTHONPATH=linked {sys.executable} -S -B -c 'import pandas'",
    "shuffled": "xargs -P8 -n25 cat < ../shuffled",
    "ls": "ls -lR tree",
    "du": "du -s tree",
    "rsync": "rsync -an tree ../nowhere",
    "grep": "grep -rc a tree/a0",
    "tar": "tar c tree | wc -c",
    "cc": "cc -E " + " ".join(f"-Itree/a{n % 10}/b{n}" for n in range(40)) + " ../main.c",
    "stat": f"stat {TREE[0]}",
}


class Line:
    """Ports of 127.0.0.1 in a network namespace lead to the same ports here, late."""

    def __init__(self) -> None:
        self.round_trip = 0.0
        # The loop holds its tasks only weakly.
        self.connections: set[object] = set()
        with ThreadPoolExecutor(1) as thread:
            listeners = thread.submit(self.listen).result()
        threading.Thread(target=asyncio.run, args=[self.serve(listeners)], daemon=True).start()

    def listen(self) -> list[socket.socket]:
        with open(f"/run/netns/{SPACE}") as space:
            if ctypes.CDLL(None).setns(space.fileno(), 0) != 0:
                sys.exit(f"cannot enter the network namespace {SPACE}")
        return [socket.create_server(("127.0.0.1", port)) for port in (STORE, *NODES)]

    async def serve(self, listeners: list[socket.socket]) -> None:
        servers = [await asyncio.start_server(self.connect, sock=one, backlog=1024) for one in listeners]
        await asyncio.gather(*(server.serve_forever() for server in servers))

    async def connect(self, asks: asyncio.StreamReader, back: asyncio.StreamWriter) -> None:
        self.connections.add(asyncio.current_task())
        back.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.sleep(self.round_trip)
        answers, forth = await asyncio.open_connection(*back.get_extra_info("sockname"))
        await asyncio.gather(self.carry(asks, forth), self.carry(answers, back))
        self.connections.remove(asyncio.current_task())

    async def carry(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        later, delay = asyncio.get_running_loop().call_later, self.round_trip / 2
        with suppress(ConnectionError):
            while part := await source.read(1 << 20):
                later(delay, lambda part: None if target.is_closing() else target.write(part), part)
        later(delay, target.close)


@contextmanager
def started(*command: object) -> Iterator[None]:
    with subprocess.Popen([str(word) for word in command], stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


@contextmanager
def mounted(top: Path, is_far: bool, *options: str) -> Iterator[Path]:
    """Access times would make the first row change what the next one reads."""
    place, away = Path(tempfile.mkdtemp(dir=top)), ["nsenter", f"--net=/run/netns/{SPACE}"] if is_far else []
    run(*away, BIN / "holdfast", "mount", META, place, "-d", "--log", top / "mounts.log", "-o", "noatime", *options)
    try:
        yield place
    finally:
        run(BIN / "holdfast", "umount", place)


def start(stack: ExitStack) -> Path:
    top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-distant-")))
    run("ip", "netns", "add", SPACE)
    stack.callback(run, "ip", "netns", "delete", SPACE)
    run("ip", "-n", SPACE, "link", "set", "lo", "up")
    stack.enter_context(started(BIN / "examples/far_store", f"127.0.0.1:{STORE}", top / "store", 20, 90))
    peers = ",".join(f"{n}=127.0.0.1:{port}" for n, port in enumerate(NODES, 1))
    for n in (1, 2, 3):
        flags = f"--id {n} --peers {peers} --data-dir {top}/node{n} --admin-listen off --init"
        stack.enter_context(started(BIN / "metad", *flags.split()))
    keys = {**os.environ, "HOLDFAST_ACCESS_KEY": ACCESS_KEY, "HOLDFAST_SECRET_KEY": SECRET_KEY}
    run(BIN / "holdfast", "format", META, "--storage", "s3", "--bucket", f"http://127.0.0.1:{STORE}/b", env=keys)
    return top


def fill(top: Path, home: Path, site: Path | None) -> None:
    def put(name: str) -> None:
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(os.urandom(2000 if name.endswith(".h") else 50 << 10).hex())

    with ThreadPoolExecutor(16) as pool:
        jobs = [pool.submit(put, name) for name in TREE + SAMPLES]
        if site:
            def copy(source: str, target: str) -> None:
                jobs.append(pool.submit(shutil.copy2, source, target))

            shutil.copytree(site, home / "site", copy_function=copy, ignore=shutil.ignore_patterns("tests"))
        for job in jobs:
            job.result()
    (top / "shuffled").write_text("\n".join(random.Random(1).sample(SAMPLES, len(SAMPLES))))
    (top / "main.c").write_text("".join(f"#include <{n}.h>\n" for n in range(600) if n % 200 < 40))
    git = ("git", "-C", home / "tree", "-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "gc.auto=0")
    for words in (("init", "--separate-git-dir", top / "git"), ("add", "."), ("commit", "-m", "tree")):
        run(*git, *words)


def timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def cold(top: Path, line: Line, work: str, options: list[str]) -> str:
    with mounted(top, line.round_trip > 0, *options) as place:
        def once() -> None:
            subprocess.run(WORKS[work], shell=True, cwd=place, stdout=subprocess.DEVNULL, check=True)

        first = timed(once)
        asked = json.loads(run(BIN / "holdfast", "stats", place, "--json"))["metadata"]
        queries, prefetches = (sum(asked.get(it, {}).get("count", 0) for it in kinds) for kinds in (QUERIES, ["guess"]))
        return f"{first:.2f}, {timed(once):.2f} ({queries} + {prefetches})"


def writer(top: Path, home: Path, readers_count: int) -> str:
    """The readers walk three tenths of the tree, and stay busy. The writer changes each other directory twice."""
    is_done = threading.Event()

    def walk(place: Path) -> None:
        run("find", *(place / f"tree/a{n}" for n in range(3)), "-newer", "/")

    def read(place: Path) -> None:
        while not is_done.wait(0.05):
            (place / TREE[0]).stat()

    with ExitStack() as stack, ThreadPoolExecutor(10) as pool:
        places = list(pool.map(lambda _: stack.enter_context(mounted(top, True)), range(readers_count)))
        list(pool.map(walk, places))
        readers = pool.map(read, places)
        try:
            time.sleep(1)
            waits = sorted(timed((home / name).touch) * 1000 for n, name in enumerate(TREE[:400]) if n % 10 >= 3)
        finally:
            is_done.set()
        list(readers)
    slow = sum(wait >= 80 for wait in waits)
    return f"{len(waits)} changes in {sum(waits):.0f} ms, median {waits[len(waits) // 2]:.1f}, {slow} of 80 ms or more"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--site", type=Path, help="for `import`: made by `pip install --target DIR pandas`")
    parser.add_argument("--rtt", default="0,2,80,160c", help="round trips in ms; c: read-only, with the three caches")
    parser.add_argument("works", nargs="*", default=[*WORKS, "writer"], help=" ".join([*WORKS, "writer"]))
    args = parser.parse_args()
    if unknown := set(args.works) - {*WORKS, "writer"}:
        parser.error(f"no such work: {', '.join(unknown)}")
    if "import" in args.works and not args.site:
        parser.error("`import` needs --site")
    with ExitStack() as stack:
        top, columns = start(stack), args.rtt.split(",")
        line, home = Line(), stack.enter_context(mounted(top, False))
        fill(top, home, args.site)
        if "linked" in args.works:
            run("uv", "pip", "install", "--cache-dir", home / "uv", "--link-mode", "hardlink", "--compile-bytecode",
                "--python", sys.executable, "--target", home / "linked", "pandas")
        print("Seconds of a first and a second run (queries + prefetches of the first)\n")
        print("| work |", " | ".join(columns), "|\n|---|" + "---|" * len(columns))
        for work in (work for work in args.works if work in WORKS):
            cells = []
            for column in columns:
                line.round_trip = float(column.rstrip("c")) / 1000
                cells.append(cold(top, line, work, CACHES if column.endswith("c") else []))
            print(f"| {work} |", " | ".join(cells), "|", flush=True)
        line.round_trip = 0.08
        for count in (10, 0) if "writer" in args.works else ():
            print(f"\nA writer beside {count} readers 80 ms away: {writer(top, home, count)}", flush=True)


if __name__ == "__main__":
    main()
