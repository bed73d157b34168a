#!/usr/bin/env python3
"""Compares Holdfast with other filesystems: the same work on each, in turn, on this machine.

  make bench-peers                                            everything, 90 minutes: docs/reference/benchmarks.md
  make bench-peers PARTS="everyday far --distance-us 250"     only these parts, with these options
  make bench-peers HOLDFAST_BIN_DIR=DIR                       with the programs in DIR; builds nothing

The first part has five peers. The others compare with JuiceFS on one Redis (appendfsync always).
  filesystems  small requests, also on MooseFS, CephFS, GlusterFS and SeaweedFS: medians of --rounds, as Markdown
  operations   single operations by 1 / 4 / 16 workers, and a big file; objects in a local directory
  everyday     tar, cp, ls, diff, git, pip, cargo: medians of --rounds; also on the local disk; objects in a local
               directory
  sqlite       committed updates; also on the local disk; objects in a local directory
  gateway      large and small objects by 16 clients, through S3 and through a mount; objects in a local directory
  rclone       from a bucket into a volume and back, both ways; objects in a local directory
  far          small files, synced writes and random reads; the object store answers after --delay-ms
  cold         models, columns and data sets, read cold from a store that also gives only 90 MB/s a transfer
  readers      numpy, DuckDB, tar, rsync, SQLite, Milvus Lite and others, with the store of `cold`
  pgbench      PostgreSQL, with the store of `far`
  pauses       what a program sees of remount and kill -9, with the store of `far`; only Holdfast
  trees        a clone of --files beside writers; rmr and rm -r; objects in a local directory
  disk         the cache on disk, the stage, compression and encryption, with the same store; uses bindfs if it is there
  failover     what programs see of a leader that is killed, stopped or ended; only Holdfast
  network      one round of `everyday` and `sqlite`, with the metadata 250 us or --distance-us away; comes last

Durability differs. Holdfast has three replicas that sync their logs, and syncs its objects. JuiceFS has one Redis, and
does not sync its objects. In `everyday` it also runs on three nodes of etcd. The program is the `juicefs`
on PATH, or else the old one that PyPI has, which cannot use etcd.

Needs root. `filesystems` names the packages that it lacks, and works below target/filesystems. The other parts install
theirs, and work below target/peers.
"""
import argparse
import os
import re
import shutil
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import client_disk
import cold
import failover
import filesystems
import gateway
import pauses
import readers
import trees
import work
from systems import (
    ROOT, Ext4, Holdfast, HoldfastCached, HoldfastOne, HoldfastWriteback, JuiceFS, JuiceFSEtcd, Store, check_room,
    find_juicefs, run, say, start_demo, start_distance, start_redis, stop_demo, stop_redis,
)

BASE = ROOT / "target/peers"
DEMO = BASE / "demo"
PARTS = ["filesystems", "operations", "everyday", "sqlite", "far", "pgbench", "trees", "disk", "gateway", "rclone",
         "cold", "pauses", "readers", "failover", "network"]
NETWORK_US = 250
ROOM_GIB = 12


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--delay-ms", type=int, default=20, help="distance of the store (default: 20)")
    parser.add_argument("--distance-us", type=int, default=0,
                        help="time that a packet takes between clients and metadata (default: 0)")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of the rows that are medians (default: 3)")
    parser.add_argument("--package-rounds", type=int, default=1, help="most rounds with pip and npm (default: 1)")
    parser.add_argument("--systems", type=lambda text: text.lower().split(","), default="",
                        help="only those whose name contains one of these words, as in `local,writeback`")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the sizes of `filesystems` (default: 1)")
    parser.add_argument("--files", type=int, default=100_000, help="files in `far` and `trees` (default: 100000)")
    parser.add_argument("--object-mib", type=int, default=1024, help="`gateway`, `rclone`; from 80 (default: 1024)")
    parser.add_argument("--objects", type=int, default=4000, help="small ones there (default: 4000)")
    parser.add_argument("--big-mib", type=int, default=2048, help="size of the big file in `far` (default: 2048)")
    parser.add_argument("--pgbench-s", type=int, default=60, help="seconds of pgbench (default: 60)")
    client_disk.add_options(parser)
    arguments = parser.parse_args()
    arguments.parts = arguments.parts or PARTS
    unknown = set(arguments.parts) - set(PARTS)
    if unknown:
        parser.error(f"no part {', '.join(unknown)}; there are {', '.join(PARTS)}")
    if arguments.rounds < 1 or not arguments.scale > 0:
        parser.error(f"--rounds is {arguments.rounds} and --scale is {arguments.scale}; both must be above 0")
    return arguments


def find_programs() -> None:
    """Puts the programs of $HOLDFAST_BIN_DIR, or else those of the release build, first on PATH."""
    release = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release"
    programs = Path(os.environ.get("HOLDFAST_BIN_DIR") or release).resolve()
    for name in ("metad", "holdfast"):
        if not (programs / name).is_file():
            sys.exit(f"{programs} has no {name}: build it, or set HOLDFAST_BIN_DIR to a directory that has it")
    os.environ["HOLDFAST_BIN_DIR"] = os.environ["BIN"] = str(programs)
    os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"


def prepare():
    """Installs what is missing, and starts three nodes and Redis."""
    needed = {"redis-server": "redis-server", "ip": "iproute2", "nft": "nftables", "bindfs": "bindfs", "curl": "curl",
              "rsync": "rsync", "file": "file", "pidwait": "procps"}
    if shutil.which("juicefs"):
        needed["etcd"] = "etcd-server"
    else:
        needed["pip"] = "python3-pip"
    missing = [package for program, package in needed.items() if not shutil.which(program)]
    if missing:
        run("apt-get", "install", "-y", "--no-install-recommends", *missing)
    clean()
    BASE.mkdir(parents=True)
    os.environ["PEERS_DIR"] = str(BASE)
    # A node without TLS cannot see the user of a distant mount, which is in another network namespace.
    os.environ["HOLDFAST_METAD_INSECURE"] = "true"
    start_demo(DEMO)
    start_redis(BASE)


def unmount_all() -> None:
    for line in Path("/proc/self/mounts").read_text().splitlines():
        mount_point = line.split()[1]
        if not mount_point.startswith(str(BASE)):
            continue
        # After an error, files are still open. Without -f, their close would wait for servers that are gone.
        subprocess.run(["umount", "-f", "-l", mount_point])
        try:
            subprocess.run(["pidwait", "-f", re.escape(mount_point)], timeout=30)
        except subprocess.TimeoutExpired:
            say(f"the process that served {mount_point} still runs: end it by hand")


def remove(paths: set[Path]) -> None:
    unmount_all()
    subprocess.run(["rm", "-rf", *paths])
    os.sync()


def clean():
    # Mounts end first, because they need their servers for that.
    unmount_all()
    stop_demo(DEMO)
    stop_redis()
    remove({BASE})


def measure(part, arguments):
    """Prints a table with a column for each system."""
    if part == "disk":
        print_table(part, client_disk.measure(BASE, arguments))
        return
    words = arguments.systems
    if part in ("cold", "readers"):
        module = cold if part == "cold" else readers
        print_table(part, module.measure(BASE, arguments.delay_ms, arguments.rounds, words))
        return
    store = None
    if part in ("far", "pgbench", "pauses"):
        store = Store(BASE, 19000 + PARTS.index(part), arguments.delay_ms)
    works = {
        "operations": [partial(work.operations, count=3000)],
        "everyday": [work.one_creator, work.one_writer],
        "sqlite": [work.sqlite],
        "network": [work.one_creator, work.one_writer, work.sqlite],
        "failover": [failover.failover],
        "gateway": [partial(gateway.objects, size_mib=arguments.object_mib, count=arguments.objects)],
        "rclone": [partial(gateway.rclone, size_mib=arguments.object_mib, count=arguments.objects)],
        "far": [
            work.synced_appends,
            work.one_writer,
            work.names_beside_a_storm,
            partial(work.random_reads, size_mib=arguments.big_mib),
            partial(work.many_files, count=arguments.files),
        ],
        "pgbench": [partial(work.pgbench, seconds=arguments.pgbench_s)],
        "pauses": [pauses.pauses],
        "trees": [partial(trees.trees, count=arguments.files)],
    }[part]
    kinds = {
        "operations": [Holdfast, HoldfastOne, HoldfastCached],
        "everyday": [Ext4, Holdfast, HoldfastWriteback, HoldfastOne],
        "network": [Holdfast, HoldfastWriteback],
        "trees": [Holdfast, HoldfastOne],
        "sqlite": [Ext4, Holdfast, HoldfastOne],
    }.get(part, [Holdfast])
    peers = [] if part in ("pauses", "failover") else [JuiceFS]
    if part == "everyday" and shutil.which("juicefs"):
        peers.append(JuiceFSEtcd)
    kinds = [kind for kind in [*kinds, *peers] if any(word in kind.name.lower() for word in words)]
    columns = {kind.name: {} for kind in kinds}
    # Each starts when its turn comes, unless they take turns.
    systems = (kind(BASE, store, f"{part}{number}") for number, kind in enumerate(kinds))
    if part == "operations":
        systems = list(systems)
        columns = dict(zip(columns, work.large_file(systems, arguments.rounds)))
    if part in ("everyday", "network"):
        systems = list(systems)
        rounds = (arguments.rounds, arguments.package_rounds) if part == "everyday" else (1, 0)
        columns = dict(zip(columns, work.everyday(systems, *rounds)))
    for system in systems:
        say(f"{part}: {system.name}")
        for one in works:
            columns[system.name].update(one(system, store))
        system.end()
    if store:
        store.stop()
    print_table(part, columns)


def print_table(part, columns):
    print(f"\n{part:<66}" + "".join(f" {name:>23}" for name in columns))
    for row in next(iter(columns.values())):
        print(f"{row:<66}" + "".join(f" {column.get(row, '-'):>23}" for column in columns.values()), flush=True)


def compare_with_juicefs(parts: list[str], arguments: argparse.Namespace) -> None:
    try:
        prepare()
        print(f"{os.cpu_count()} cores; {find_juicefs(BASE)}; store of `far` and `pgbench`: {arguments.delay_ms} ms away; "
              f"metadata: {arguments.distance_us} us away, more than the machine's own network")
        if shutil.which("etcd"):
            print(run("etcd", "--version").splitlines()[0])
        if arguments.distance_us:
            start_distance(arguments.distance_us)
        for part in sorted(parts, key="network".__eq__):
            if part == "network" and not arguments.distance_us:
                start_distance(NETWORK_US)
            check_room(BASE, ROOM_GIB)
            begun, before = time.monotonic(), set(BASE.iterdir())
            measure(part, arguments)
            remove(set(BASE.iterdir()) - before)
            say(f"{part} took {time.monotonic() - begun:.0f} s")
    finally:
        clean()


def main() -> None:
    arguments = parse_arguments()
    if os.geteuid() != 0:
        sys.exit("mounting for all users needs root")
    find_programs()
    if "filesystems" in arguments.parts:
        begun = time.monotonic()
        filesystems.compare(arguments.systems, arguments.rounds, arguments.scale)
        say(f"filesystems took {time.monotonic() - begun:.0f} s")
    if parts := [part for part in arguments.parts if part != "filesystems"]:
        compare_with_juicefs(parts, arguments)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit("interrupted")
