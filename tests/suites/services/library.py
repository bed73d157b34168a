"""The Python package with its default sizes, in a cgroup of 256 MiB. As a program, this file is the one in there."""

import os
import random
import shutil
import sys
import zipfile
from pathlib import Path
from typing import Any

from memory import MIB, Group, at_once

DATA = random.Random(0).randbytes(MIB)
# What each thread does, the number of threads, the MiB of each one's file, and the bytes of a call.
WORKS = [
    ("write", 1, 1024, 32 * MIB),
    ("write", 200, 6, MIB),
    ("read", 1, 1024, MIB),
    ("read", 200, 6, MIB // 8),
]


def install(site: Path) -> None:
    if wheel := os.environ.get("WHEEL"):
        zipfile.ZipFile(wheel).extractall(site)
        return
    shutil.copytree(Path(__file__).parents[3] / "client/python/holdfast", site / "holdfast")
    built = Path(shutil.which("holdfast")).resolve().with_name("libholdfast_python.so")
    (site / "holdfast/_core.abi3.so").symlink_to(built)


def run(scene: Any) -> None:
    install(site := scene.top / "site")
    group = Group(scene, "library", 256)
    try:
        scene.run(sys.executable, __file__, scene.meta, env=os.environ | {"PYTHONPATH": site}, preexec_fn=group.enter)
    finally:
        group.check("large writes and 200 threads")


def work(volume: Any, verb: str, count: int, mib: int, step: int) -> None:
    data = DATA * (step // MIB)

    def one(number: int) -> None:
        with volume.open(f"{mib}-{number}", f"{verb[0]}b") as file:
            for offset in range(0, mib * MIB, step):
                if verb == "write":
                    file.write(data)
                else:
                    assert file.read(step) == DATA[offset % MIB :][:step]

    print(f"library: {count} x {verb} {mib} MiB", file=sys.stderr)
    at_once(count, one)


if __name__ == "__main__":
    import holdfast

    with holdfast.Volume(sys.argv[1]) as opened:
        for arguments in WORKS:
            work(opened, *arguments)
