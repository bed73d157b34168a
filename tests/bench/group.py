#!/usr/bin/env python3
"""A cache group on machines that are network namespaces, with TLS. The store is 20 ms away, and sends 100 MB/s to all
together. Needs root, `holdfast` and `metad` on PATH, and the example far_store in $BIN/examples.

usage: group.py [SCENE...]     default: model epoch faults serving alone juicefs
"""

import atexit
import json
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from systems import find_juicefs, run, wait_until

MIB, MACHINES = 1 << 20, 17
BRIDGE, HOST = "holdfast-group", "10.251.77.254"
STORE, NODES = f"{HOST}:19200", [f"{HOST}:{19200 + number}" for number in (1, 2, 3)]
META = f"holdfast://{','.join(NODES)}/group"
TOP = Path(tempfile.mkdtemp(prefix="holdfast-group-", dir="/var/tmp"))
OBJECTS = Path(f"/dev/shm/{TOP.name}")
SAMPLES = [f"samples/{number}" for number in range(768)]
GROUP = ["--cache-group", "bench"]
processes: list[subprocess.Popen[bytes]] = []


def start(*command: object) -> subprocess.Popen[bytes]:
    with open(TOP / "log", "ab") as log:
        # Linux shares the cores among sessions first.
        words = list(map(str, command))
        processes.append(subprocess.Popen(words, stdout=log, stderr=log, cwd=TOP, start_new_session=True))
    return processes[-1]


def on(machine: int) -> list[str]:
    return ["nsenter", f"--net=/run/netns/{BRIDGE}-{machine}"]


def end() -> None:
    for point in TOP.glob("mount-*"):
        subprocess.run(["umount", "--lazy", point], capture_output=True, check=False)
    subprocess.run(["pkill", "-9", "-f", f"{TOP}/mount-"], check=False)
    for process in processes:
        process.kill()
    for machine in range(MACHINES):
        subprocess.run(["ip", "netns", "delete", f"{BRIDGE}-{machine}"], capture_output=True, check=False)
    subprocess.run(["ip", "link", "delete", BRIDGE], capture_output=True, check=False)
    for directory in (TOP, OBJECTS):
        shutil.rmtree(directory, ignore_errors=True)


def set_up() -> None:
    atexit.register(end)
    run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    run("ip", "address", "add", f"{HOST}/24", "dev", BRIDGE)
    for machine in range(MACHINES):
        space, link = f"{BRIDGE}-{machine}", f"hf-group-{machine}"
        run("ip", "netns", "add", space)
        run("ip", "link", "add", link, "up", "master", BRIDGE, "type", "veth", "peer", "name", "eth0", "netns", space)
        address = f"address add 10.251.77.{machine + 1}/24 dev eth0"
        run(*on(machine), "ip", "-batch", "-", input=f"{address}\nlink set eth0 up\nlink set lo up\n")
    for words in (["authority"], ["node", "node", HOST], ["client", "client"], ["cache", "all"]):
        run("holdfast", "cert", *words, cwd=TOP)
    for prefix, name in (("HOLDFAST_TLS", "client"), ("HOLDFAST_METAD_TLS", "node")):
        files = {"CA": "ca.pem", "CERT": f"{name}.pem", "KEY": f"{name}.key"}
        os.environ.update({f"{prefix}_{what}": str(TOP / file) for what, file in files.items()})
    os.environ.update(HOLDFAST_META=META, HOLDFAST_ACCESS_KEY="any", HOLDFAST_SECRET_KEY="any", no_proxy=HOST)
    start(Path(os.environ["BIN"]).resolve() / "examples/far_store", STORE, OBJECTS, 20, 90, 100)
    peers = ",".join(f"{number}={node}" for number, node in enumerate(NODES, 1))
    for number in (1, 2, 3):
        first = ["--init"] if number == 1 else []
        start("metad", "--id", number, "--peers", peers, "--data-dir", f"node{number}", "--admin-listen", "off", *first)
    run("holdfast", "cluster", "wait")
    run("holdfast", "format", "--storage", "s3", "--bucket", f"http://{STORE}/holdfast")
    with mounts([0]) as (top,):
        write(top / "model", 1024)
        (top / "samples").mkdir()
        each(lambda name: write(top / name, 1), [Path(name) for name in SAMPLES], 32)


def each(work: Callable[[Path], float], paths: list[Path], threads: int = 0) -> list[float]:
    with ThreadPoolExecutor(threads or len(paths)) as pool:
        return list(pool.map(work, paths))


def write(path: Path, mib: int) -> float:
    with open(path, "wb", buffering=0) as file:
        file.writelines([os.urandom(MIB)] * mib)
    return mib


def read(path: Path) -> float:
    """Returns the longest wait for a MiB."""
    with open(path, "rb", buffering=0) as file:
        room, longest, last = bytearray(MIB), 0.0, time.monotonic()
        while file.readinto(room):
            longest, last = max(longest, time.monotonic() - last), time.monotonic()
            # All machines share one memory.
            os.posix_fadvise(file.fileno(), file.tell() - MIB, MIB, os.POSIX_FADV_DONTNEED)
    return longest


def sent_mib() -> int:
    """By the store, since the last call."""
    with urllib.request.urlopen(f"http://{STORE}/_counts") as answer:
        return int(json.load(answer)["bytes"]) // MIB


@contextmanager
def mounts(machines: list[int], *flags: str) -> Iterator[list[Path]]:
    points = [Path(tempfile.mkdtemp(prefix="mount-", dir=TOP)) for _ in machines]
    for machine, point in zip(machines, points, strict=True):
        run(*on(machine), "holdfast", "mount", point, "-d", "--log", TOP / "mounts.log", *flags)
    sent_mib()
    yield points
    for point in points:
        run("holdfast", "umount", point)


def member_count() -> int:
    return sum(len(group["members"]) for group in json.loads(run("holdfast", "status"))["cache_groups"])


@contextmanager
def members(machines: list[int], size: str = "2GiB") -> Iterator[list[subprocess.Popen[bytes]]]:
    count, dirs = member_count() + len(machines), Path(tempfile.mkdtemp(dir=TOP))
    flags = [*GROUP, "--cache-size", size, "--tls-cert", "cache@all.pem", "--tls-key", "cache@all.key"]
    started = [start(*on(at), "holdfast", "cache", "serve", "--cache-dir", dirs / str(at), *flags) for at in machines]
    wait_until("the members", lambda: member_count() == count)
    yield started
    for process in started:
        process.send_signal(signal.SIGCONT)
        process.terminate()
        process.wait()
    wait_until("the end of the members", lambda: member_count() == count - len(machines))
    shutil.rmtree(dirs)


def load(what: str, points: list[Path], name: str = "model") -> None:
    begun = time.monotonic()
    longest = max(each(read, [point / name for point in points]))
    seconds = time.monotonic() - begun
    print(f"{what}: {seconds:.1f} s, longest wait {longest:.2f} s, {sent_mib()} MiB from the store", flush=True)


def model() -> None:
    with members(list(range(16))):
        with mounts(list(range(16)), *GROUP) as points:
            load("16 machines load a cold model of 1 GiB", points)
        with mounts([16], *GROUP) as points:
            load("a 17th afterwards", points)
        with mounts([0], *GROUP, "--fill-group-cache") as (writer,), mounts([1, 2], *GROUP) as points:
            write(writer / "new", 256)
            load("two readers of 256 MiB that were just written", points, "new")


def epoch() -> None:
    def once(what: str) -> None:
        with mounts(list(range(8)), *GROUP) as points:
            shuffled = random.sample(SAMPLES, len(SAMPLES))
            each(read, [points[at % len(points)] / name for at, name in enumerate(shuffled)], 16)
            print(f"{what}: {sent_mib()} of {len(SAMPLES)} MiB from the store", flush=True)

    with members(list(range(8)), "256MiB"):
        once("first shuffled epoch, 8 members of 256 MiB")
        once("second epoch")
        with members([8], "256MiB"):
            once("after a ninth member has joined")


def faults() -> None:
    with members(list(range(4))) as started:
        with mounts([16], *GROUP) as (top,):
            run("holdfast", "warmup", top / "model")
            print(f"warmup of 1 GiB by 4 members: {sent_mib()} MiB from the store")
            times = []
            with open(top / "model", "rb", buffering=0) as file:
                for part in random.sample(range(1024 * MIB >> 16), 500):
                    begun = time.monotonic()
                    os.pread(file.fileno(), 4096, part << 16)
                    times.append(time.monotonic() - begun)
            p50, p99 = (1000 * statistics.quantiles(times, n=100)[at] for at in (49, 98))
            print(f"a random read of 4 KiB: p50 {p50:.2f} ms, p99 {p99:.2f} ms, {sent_mib()} MiB from the store")
        for what, fault in {"no fault": 0, "one is stopped": signal.SIGSTOP, "one is killed": signal.SIGKILL}.items():
            with mounts([16], *GROUP) as points, ThreadPoolExecutor() as pool:
                loading = pool.submit(load, what, points)
                time.sleep(0.3)
                started[0].send_signal(fault)
                loading.result()
                started[0].send_signal(signal.SIGCONT)
            wait_until("the members", lambda fault=fault: member_count() == 4 - (fault == signal.SIGKILL))


def serving() -> None:
    with members([0]) as (member,):
        about = Path(f"/proc/{member.pid}")

        def seconds() -> float:
            return sum(map(int, (about / "stat").read_text().rpartition(")")[2].split()[11:13])) / 100

        with mounts([16], *GROUP) as points:
            run("holdfast", "warmup", points[0] / "model", points[0] / "samples")
            before, _ = seconds(), sent_mib()
            load("1 GiB from the disk of one member", points)
            print(f"its processor time: {seconds() - before:.2f} s")
        with mounts([1 + at % 16 for at in range(200)], *GROUP, "--cache-size", "16MiB") as points:

            def part(point: Path) -> float:
                with open(point / "model", "rb", buffering=0) as file:
                    file.seek(random.randrange(1000) * MIB)
                    return sum(len(file.read(MIB)) for _ in range(6))

            each(part, points)
            peak = next(line for line in (about / "status").read_text().splitlines() if line.startswith("VmHWM"))
            print(f"200 readers: {int(peak.split()[1]) >> 10} MiB of memory, {sent_mib()} MiB from the store")


def alone() -> None:
    with mounts(list(range(16))) as points:
        load("16 machines without a group", points)


def juicefs() -> None:
    version, program, meta = find_juicefs(TOP), os.environ["JUICEFS"], f"redis://{HOST}:19209/1"
    start("redis-server", "--bind", HOST, "--port", 19209, "--protected-mode", "no", "--save", "")
    where = ["--storage", "s3", "--bucket", f"http://{STORE}/juicefs", "--access-key", "any", "--secret-key", "any"]
    run(program, "format", *where, meta, "group")
    points = [Path(tempfile.mkdtemp(prefix="mount-", dir=TOP)) for _ in range(MACHINES)]
    for machine, point in enumerate(points):
        run(*on(machine), program, "mount", "-d", "--no-usage-report", "--cache-dir", f"{point}.cache", meta, point)
    write(points[-1] / "model", 1024)
    sent_mib()
    load(f"16 machines with {version}", points[:-1])


if __name__ == "__main__":
    scenes = {scene.__name__: scene for scene in (model, epoch, faults, serving, alone, juicefs)}
    chosen = [scenes.get(name) or sys.exit(__doc__) for name in sys.argv[1:] or scenes]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    set_up()
    for scene in chosen:
        scene()
        log = TOP / "mounts.log"
        reasons = Counter(re.findall(r"passing over.*?: ([^:]*).* member=", log.read_text()))
        print("  members were passed over:", dict(reasons), flush=True)
        print("  disks were left out so far:", (TOP / "log").read_text().count("the disk cache fails"), flush=True)
        log.write_text("")
