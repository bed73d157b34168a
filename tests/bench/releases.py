#!/usr/bin/env python3
"""Two builds take turns at the same work, so that the machine's drift hits both. Shows whether a row has got slower.

    BIN=target/release tests/bench/releases.py OLD_BIN_DIR [--rounds 5] [--juicefs] [--store ADDRESS] [--options LIST]

Needs root, and `cargo build --release --workspace --bins --example far_store`. Each build has three synced nodes. Small
files go to a local directory, and large ones to a store that answers after 20 ms. Prints medians in seconds.
"""
import argparse
import os
import random
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

from cold import MIB, FarStore, processor_seconds, read, write
from systems import ROOT, Holdfast, JuiceFS, find_juicefs, run, start_redis, stop_redis

SMALL = {
    "tar xf": "tar xf ../../tree.tar",
    "cp -r": "cp -r tree copy",
    "ls -lR, ten times": "for _ in $(seq 10); do ls -lR tree copy; done",
    "rm -rf": "rm -rf tree copy",
}
LARGE = {"1 GiB written and synced": lambda path: write(path, 1024 * MIB), "1 GiB read cold": read}


class Side:
    """One system, with a volume in a local directory and one in the store."""

    def __init__(self, stack: ExitStack, base: Path, store: object, programs: Path | None) -> None:
        """Without programs, the system is JuiceFS."""
        base.mkdir()
        self.path = f"{programs or base}:{os.environ['PATH']}"
        self.select()
        if programs:
            demo = os.environ | {"DEMO_DIR": str(base / "demo"), "HOLDFAST_BIN_DIR": str(programs), "TOUR": "0"}
            stack.callback(run, ROOT / "deploy/demo.sh", "stop", env=demo)
            run(ROOT / "deploy/demo.sh", "start", env=demo)
            os.environ["HOLDFAST_META"] = run("sh", "-c", ". demo/env; printf %s $HOLDFAST_META", cwd=base)
        else:
            print(find_juicefs(base))
            start_redis(base)
            stack.callback(stop_redis)
        kind = Holdfast if programs else JuiceFS
        self.near = kind(base, None, f"{base.name}-near")
        stack.callback(self.near.unmount)
        self.far = kind(base, store, f"{base.name}-far")
        stack.callback(self.far.unmount)
        stack.callback(self.select)
        if isinstance(self.far, JuiceFS):
            run(self.far.program, "config", self.far.meta, "--trash-days", 0, "--yes")

    def select(self) -> None:
        os.environ["PATH"] = self.path

    def turn(self) -> Iterator[tuple[str, float]]:
        self.select()
        for name, line in SMALL.items():
            began = time.monotonic()
            run("sh", "-ec", line, cwd=self.near.mount_point)
            yield name, time.monotonic() - began
        top = self.far.mount_point
        for name, work in LARGE.items():
            self.far.mount_anew()
            spent = processor_seconds(top)
            began = time.monotonic()
            work(top / "large")
            yield name, time.monotonic() - began
            yield f"{name}, processor time of the mount", processor_seconds(top) - spent
        (top / "large").unlink()
        # The deletion must not fall into the next turn.
        time.sleep(4)


def make_archive(top: Path) -> None:
    draw = random.Random(1)
    for number in range(1200):
        write(top / f"tree/{number % 40}/{number}", draw.randrange(1 << 10, 30 << 10))
    run("tar", "cf", "tree.tar", "tree", cwd=top)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="the directory with the earlier metad and holdfast")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--juicefs", action="store_true", help="JuiceFS takes turns too; needs redis-server")
    parser.add_argument("--store", help="another S3 server, with the keys and the two buckets of systems.py")
    parser.add_argument("--options", help="for the new build's mount of the small files, as in fstab")
    args = parser.parse_args()
    builds = {"old": args.old.resolve(), "new": Path(os.environ["BIN"]).resolve()}
    if args.juicefs:
        builds["juicefs"] = None
    seconds: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-releases-")))
        make_archive(top)
        store = SimpleNamespace(address=args.store) if args.store else FarStore(20)
        sides = {name: Side(stack, top / name, store, programs) for name, programs in builds.items()}
        if args.options:
            sides["new"].select()
            sides["new"].near.options = ["-o", args.options]
            sides["new"].near.mount_anew()
        for number in range(args.rounds):
            for name in sorted(sides, reverse=number % 2 == 0):
                for row, figure in sides[name].turn():
                    seconds[row][name].append(figure)
    print("| seconds |", " | ".join(builds), "| new / old |\n|---|---|" + "---|" * len(builds))
    for row, figures in seconds.items():
        medians = [statistics.median(figures[name]) for name in builds]
        print(f"| {row} |", " | ".join(f"{figure:.2f}" for figure in [*medians, medians[1] / medians[0]]), "|")


if __name__ == "__main__":
    main()
