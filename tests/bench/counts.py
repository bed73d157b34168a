#!/usr/bin/env python3
"""Counts the work of one mkdir and of one small file, on each of three nodes and on the mount.

    tests/bench/counts.py BIN_DIR [--calls 1000] [--keep DIR]

Equal runs differ by a third in their times, and much less in these counts. A first run counts system calls, wake-ups
and processor time. A second one counts instructions and allocations under callgrind. It is slower, so a follower gets
fewer calls in each batch there. The work of an idle process is subtracted in both.

Needs root, perf, valgrind and a release build. `--keep` saves the profiles, for callgrind_annotate.
"""
import argparse
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from systems import run, wait_until

WORKS: dict[str, Callable[[Path], object]] = {
    "mkdir": Path.mkdir,
    "file of 15 KB": lambda path: path.write_bytes(os.urandom(15_000)),
}
COLUMNS = ["instructions", "allocations", "system calls", "wake-ups", "processor time, µs"]
CALLGRIND = ["valgrind", "--quiet", "--tool=callgrind", "--trace-children=yes", "--fair-sched=yes",
             "--compress-strings=no"]
# Under callgrind, a node would miss the usual heartbeats.
SLOW_RAFT = "[raft]\nheartbeat-ms = 1000\nelection-min-ms = 3000\nelection-max-ms = 5000\n"
# Calls of the allocator in a profile. jemalloc's names have a prefix.
ALLOCATIONS = re.compile(r"^cfn=(?:_rjem_)?(?:malloc|calloc|realloc|mallocx|rallocx)\ncalls=(\d+)", re.MULTILINE)
# For the batches of the followers, and for packing.
SETTLE_SECONDS = 2

# Runs an action, and returns what each of the processes has done meanwhile.
Meter = Callable[[dict[str, int], Callable[[], object]], dict[str, Counter[str]]]


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def start(stack: ExitStack, log: Path, command: list[object]) -> int:
    output = stack.enter_context(log.open("wb"))
    process = subprocess.Popen(list(map(str, command)), stdout=output, stderr=output, start_new_session=True)
    stack.callback(process.wait)
    stack.callback(os.killpg, process.pid, signal.SIGKILL)
    return process.pid


@contextmanager
def mounted_cluster(programs: Path, base: Path, wrapper: list[str], settings: str) -> Iterator[dict[str, int]]:
    """Mounts a volume on base/mnt. Yields the processes by their roles."""
    holdfast = programs / "holdfast"
    addresses = {node: free_address() for node in (1, 2, 3)}
    peers = ",".join(f"{node}={address}" for node, address in addresses.items())
    meta = f"holdfast://{','.join(addresses.values())}/counts"
    (base / "mnt").mkdir(parents=True)
    (base / "metad.toml").write_text(settings)
    with ExitStack() as stack:
        nodes = {}
        for node in addresses:
            command = [*wrapper, programs / "metad", "--config", base / "metad.toml", "--id", node, "--peers", peers,
                       "--data-dir", base / f"node{node}", "--admin-listen", "off", *(["--init"] if node == 1 else [])]
            nodes[node] = start(stack, base / f"node{node}.log", command)
        run(holdfast, "cluster", "wait", meta, "--timeout", 300)
        run(holdfast, "format", meta, "--storage", "file", "--bucket", base / "objects")
        start(stack, base / "mount.log", [*wrapper, holdfast, "mount", meta, base / "mnt"])
        wait_until("the mount", (base / "mnt").is_mount)
        stack.callback(run, "umount", "--lazy", base / "mnt")
        status = json.loads(run(holdfast, "cluster", "status", meta, "--json"))
        leader = next(node["id"] for node in status["nodes"] if node["role"] == "leader")
        processes = {"leader": nodes.pop(leader)}
        processes |= {f"follower {number}": pid for number, pid in enumerate(nodes.values(), 1)}
        processes["mount"] = json.loads((base / "mnt/.jfs.config").read_text())["Pid"]
        yield processes


def scheduled(pid: int) -> Counter[str]:
    """The wake-ups and the processor time of a process's living threads."""
    counts: Counter[str] = Counter()
    for thread in Path(f"/proc/{pid}/task").iterdir():
        status = dict(line.split(":", 1) for line in (thread / "status").read_text().splitlines())
        counts["wake-ups"] += int(status["voluntary_ctxt_switches"])
        counts["processor time, µs"] += int((thread / "schedstat").read_text().split()[0]) // 1000
    return counts


def by_kernel(processes: dict[str, int], action: Callable[[], object]) -> dict[str, Counter[str]]:
    command = ["perf", "stat", "--field-separator", ",", "--event", "raw_syscalls:sys_enter", "--pid"]
    tracers = {role: subprocess.Popen([*command, str(pid)], stderr=subprocess.PIPE, text=True)
               for role, pid in processes.items()}
    # perf does not say when it has attached.
    time.sleep(1)
    before = {role: scheduled(pid) for role, pid in processes.items()}
    action()
    counts = {role: scheduled(pid) - before[role] for role, pid in processes.items()}
    for role, tracer in tracers.items():
        tracer.send_signal(signal.SIGINT)
        counts[role]["system calls"] = int(tracer.communicate()[1].strip().split(",")[0])
    return counts


def by_callgrind(profiles: Path) -> Meter:
    def meter(processes: dict[str, int], action: Callable[[], object]) -> dict[str, Counter[str]]:
        for pid in processes.values():
            run("vgdb", f"--pid={pid}", "zero")
        action()
        counts = {}
        for role, pid in processes.items():
            run("vgdb", f"--pid={pid}", "dump", role)
            profile = max(profiles.glob(f"{pid}.*"), key=lambda path: int(path.suffix[1:])).read_text()
            instructions = int(profile.rpartition("totals:")[2])
            allocations = sum(map(int, ALLOCATIONS.findall(profile)))
            counts[role] = Counter(instructions=instructions, allocations=allocations)
        return counts

    return meter


def measure(meter: Meter, processes: dict[str, int], top: Path, work: str, calls: int) -> dict[str, dict[str, float]]:
    """The counts of one call, by role."""
    top.mkdir()
    seconds = 0.0

    def make_calls(name: str, count: int) -> None:
        nonlocal seconds
        began = time.monotonic()
        for number in range(count):
            WORKS[work](top / f"{name}{number}")
        time.sleep(SETTLE_SECONDS)
        seconds = time.monotonic() - began

    make_calls("warm-up", calls // 10)
    busy = meter(processes, lambda: make_calls("counted", calls))
    idle = meter(processes, lambda: time.sleep(seconds))
    return {role: {name: (count - idle[role][name]) / calls for name, count in busy[role].items()} for role in busy}


def print_table(work: str, rows: dict[str, dict[str, float]]) -> None:
    total = {column: sum(row[column] for row in rows.values()) for column in COLUMNS}
    print(f"\n| one {work} | {' | '.join(COLUMNS)} |\n|---|" + "---|" * len(COLUMNS))
    for role, row in (rows | {"all": total}).items():
        print(f"| {role} |", " | ".join(f"{row[column]:.{1 if row[column] < 100 else 0}f}" for column in COLUMNS), "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, metavar="BIN_DIR", help="the directory with metad and holdfast")
    parser.add_argument("--calls", type=int, default=1000, help="of each work (default: 1000)")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="copy callgrind's profiles there")
    args = parser.parse_args()
    tables: dict[str, dict[str, dict[str, float]]] = {work: {} for work in WORKS}
    with tempfile.TemporaryDirectory(prefix="holdfast-counts-", dir="/var/tmp") as temporary:
        profiles = Path(temporary, "profiles")
        profiles.mkdir()
        callgrind = [*CALLGRIND, f"--callgrind-out-file={profiles}/%p"]
        runs = {"native": (by_kernel, [], ""), "callgrind": (by_callgrind(profiles), callgrind, SLOW_RAFT)}
        for name, (meter, wrapper, settings) in runs.items():
            base = Path(temporary, name)
            with mounted_cluster(args.programs.resolve(), base, wrapper, settings) as processes:
                for work, rows in tables.items():
                    for role, counts in measure(meter, processes, base / "mnt" / work, work, args.calls).items():
                        rows.setdefault(role, {}).update(counts)
        if args.keep:
            shutil.copytree(profiles, args.keep, dirs_exist_ok=True)
    for work, rows in tables.items():
        print_table(work, rows)


if __name__ == "__main__":
    main()
