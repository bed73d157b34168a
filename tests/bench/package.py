#!/usr/bin/env python3
"""The Python package beside a mount, and beside s3fs through our gateway. Each read is by a new process with empty
caches. Needs root, HOLDFAST_META, and a Python with the wheel and s3fs.

usage: package.py [DELAY]     of an S3 server from $BIN/examples, in milliseconds; default: the store is a directory
"""

import multiprocessing
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import fsspec
import holdfast
from systems import ACCESS_KEY, SECRET_KEY, Holdfast, Store

from gateway import ADDRESS, BUCKET, MIB, serving

FILES, FILE_BYTES, LARGE_MIB = 10_000, 20_000, 1024
NAMES = [f"small/{number // 500}/{number}" for number in range(FILES)]


def large(fs: Any, top: str) -> None:
    with fs.open(f"{top}/large") as file:
        assert sum(iter(lambda: len(file.read(8 * MIB)), 0)) == LARGE_MIB * MIB


def one_by_one(fs: Any, top: str) -> None:
    assert sum(len(fs.cat_file(f"{top}/{name}")) for name in NAMES) == FILES * FILE_BYTES


def at_once(fs: Any, top: str) -> None:
    paths = [f"{top}/{name}" for name in NAMES]
    if "file" in fs.protocol:
        with ThreadPoolExecutor(16) as pool:
            read = list(pool.map(fs.cat_file, paths))
    else:
        read = fs.cat_ranges(paths, [0] * FILES, [FILE_BYTES] * FILES)
    assert sum(map(len, read)) == FILES * FILE_BYTES


def timed(work: Callable[[Any, str], None], url: str, options: dict[str, str]) -> float:
    fs, top = fsspec.url_to_fs(url, **options)
    fs.ls(top)
    began = time.monotonic()
    work(fs, top)
    return time.monotonic() - began


def resident_mib() -> float:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / MIB


def worker(meta: str) -> tuple[float, float, float]:
    before, began = resident_mib(), time.monotonic()
    with holdfast.Volume(meta) as volume:
        volume.stat("/")
        took = time.monotonic() - began
        time.sleep(1)
        return 1000 * took, resident_mib() - before, resident_mib()


def apart(*call: Any) -> Any:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(*call).result()


def main(base: Path) -> None:
    system = Holdfast(base, Store(base, 19200, int(sys.argv[1])) if sys.argv[1:] else None, "package")
    fs, top = fsspec.url_to_fs(f"{system.meta}/{BUCKET}")
    fs.pipe_file(f"{top}/large", os.urandom(MIB) * LARGE_MIB)
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(lambda name: fs.pipe_file(f"{top}/{name}", os.urandom(FILE_BYTES), atomic=False), NAMES))
    # Small files leave the metadata in the background.
    time.sleep(15)
    fs.locate(top)[0].close()
    s3 = {"key": ACCESS_KEY, "secret": SECRET_KEY, "endpoint_url": f"http://{ADDRESS}"}
    ways = [("package", system.meta, {}), ("mount", system.mount_point, {}), ("s3fs", "s3:/", s3)]
    for work in (large, one_by_one, at_once):
        for name, url, options in ways:
            system.mount_anew()
            with serving(system) if options else nullcontext():
                print(f"{work.__name__}, {name}: {apart(timed, work, f'{url}/{BUCKET}', options):.2f} s", flush=True)
    opened, grown, whole = map(statistics.median, zip(*(apart(worker, system.meta) for _ in range(5)), strict=True))
    print(f"a worker opens its volume in {opened:.0f} ms, and grows by {grown:.0f} MiB to {whole:.0f} MiB")
    system.end()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch))
