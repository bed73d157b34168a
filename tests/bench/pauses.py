"""How long a program waits when the process of its mount is replaced, beside a large write and many small ones."""
import os
import signal
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from systems import Holdfast, Store, run, wait_until
from work import timed, tree_of_files

ROUNDS = 100
# A mount ends if its processes die sooner than a second after their start, again and again.
LIFE_S = 1.1


def serving(top: Path) -> int:
    return int(os.getxattr(top, "system.holdfast.daemon"))


def has_ended(group: int) -> bool:
    return subprocess.run(["pgrep", "-g", str(group), "-r", "D,R,S"], capture_output=True, check=False).returncode != 0


def pause(top: Path, replace: Callable[[], object]) -> float:
    """The longest round of a program that opens a file and changes a directory, until another process serves."""

    def one_round() -> None:
        (top / "empty").read_bytes()
        (top / "made").mkdir()
        (top / "made").rmdir()

    old, took = serving(top), []
    with ThreadPoolExecutor() as pool:
        replaced = pool.submit(replace)
        while not replaced.done():
            took.append(timed(one_round))
        replaced.result()
    began = time.monotonic()
    while serving(top) == old:
        pass
    one_round()
    return max([*took, time.monotonic() - began])


def pauses(system: Holdfast, store: Store) -> dict[str, str]:
    top = system.mount_point
    # Bytes would be packed into an object, and no new process could read them while the store is away.
    (top / "empty").touch()
    loops = ["dd if=/dev/zero of=large bs=1M count=512 conv=fsync", f"tar xf {tree_of_files()[1]}; rm -rf tree"]
    # After a kill they get EIO, and begin again.
    loads = [
        subprocess.Popen(f"while :; do {loop}; done", shell=True, cwd=top, stderr=subprocess.DEVNULL, process_group=0)
        for loop in loops
    ]

    def row(replace: Callable[[], object], rest_s: float) -> str:
        found = []
        for _ in range(ROUNDS):
            time.sleep(rest_s)
            found.append(pause(top, replace))
        return f"{statistics.median(found):.2f} / {max(found):.2f}"

    def remount() -> None:
        run("holdfast", "remount", top)

    try:
        rows = {"remount": row(remount, 0.2)}
        store.process.send_signal(signal.SIGSTOP)
        rows["remount while the store does not answer"] = row(remount, 0.2)
        store.process.send_signal(signal.SIGCONT)
        rows["kill -9"] = row(lambda: os.kill(serving(top), signal.SIGKILL), LIFE_S)
    finally:
        store.process.send_signal(signal.SIGCONT)
        for load in loads:
            os.killpg(load.pid, signal.SIGKILL)
            load.wait()
            wait_until("the end of a load", partial(has_ended, load.pid))
    return {f"{name}: s, p50 / longest of {ROUNDS}": figures for name, figures in rows.items()}
