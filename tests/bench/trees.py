"""Trees as one thing: a clone beside writers in its source, and rmr against rm -r."""
import multiprocessing
import os
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from systems import Holdfast, JuiceFS, run
from work import timed

FILES_IN_DIRECTORY = 100
WRITERS = 2


def fill(directory: Path) -> None:
    directory.mkdir(parents=True)
    for number in range(FILES_IN_DIRECTORY):
        (directory / str(number)).write_bytes(os.urandom(1024))


def grow(program: str, top: Path, count: int) -> int:
    """Writes a tenth of the files, and clones the others from them. Returns how many there are."""
    directories = [top / "0" / str(number) for number in range(max(1, count // 10 // FILES_IN_DIRECTORY))]
    with ProcessPoolExecutor(8) as pool:
        list(pool.map(fill, directories))
    # Holdfast moves small files from the metadata into objects after a moment.
    time.sleep(4)
    for number in range(1, 10):
        run(program, "clone", top / "0", top / str(number))
    return 10 * len(directories) * FILES_IN_DIRECTORY


def write_until(directory: Path, stop: Path) -> list[tuple[float, float]]:
    """Overwrites and syncs the files of a directory. Returns when each write began and ended."""
    spans: list[tuple[float, float]] = []
    while not stop.exists():
        begun = time.monotonic()
        with open(directory / str(len(spans) % FILES_IN_DIRECTORY), "r+b", buffering=0) as file:
            file.write(os.urandom(1024))
            os.fsync(file.fileno())
        spans.append((begun, time.monotonic()))
    return spans


def waits(spans: list[tuple[float, float]], start: float, end: float) -> str:
    took = sorted(ended - begun for begun, ended in spans if ended > start and begun < end)
    return " / ".join(f"{took[(len(took) - 1) * part // 100] * 1e3:.0f}" for part in (50, 99, 100)) if took else "-"


def trees(system: Holdfast | JuiceFS, _: object, count: int) -> dict[str, str]:
    program = system.program if isinstance(system, JuiceFS) else "holdfast"
    source, clone = system.mount_point / "source", system.mount_point / "clone"
    stop = system.mount_point.with_suffix(".stop")
    if isinstance(system, JuiceFS):
        # The volume of Holdfast has no trash either.
        system.unmount()
        run(program, "config", system.meta, "--trash-days", "0", "--yes")
        system.mount()
    count = grow(program, source, count)
    with multiprocessing.Pool(WRITERS) as pool:
        writers = pool.starmap_async(write_until, [(source / str(number) / "0", stop) for number in range(WRITERS)])
        time.sleep(3)
        start = time.monotonic()
        run(program, "clone", source, clone)
        end = time.monotonic()
        stop.touch()
        spans = [span for writer in writers.get() for span in writer]
    rm = timed(lambda: run("rm", "-r", source / "9"))
    rmr = timed(lambda: run(program, "rmr", clone))
    return {
        f"clone of {count} files beside {WRITERS} writers, s": f"{end - start:.2f}",
        "a synced write meanwhile: median / 99 % / longest, ms": waits(spans, start, end),
        "the same before the clone, ms": waits(spans, start - 2, start - 0.1),
        f"rmr of {count} files, files a second": f"{count / rmr:.0f}",
        f"rm -r of {count // 10} files, files a second": f"{count / 10 / rm:.0f}",
    }
