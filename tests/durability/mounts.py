"""Volumes and mounts of the cluster in HOLDFAST_META. No process of a mount outlives its `with` block."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from . import linux

# Only a hang takes so long.
TIMEOUT_S = 300


def holdfast(*arguments: str | Path) -> None:
    command = ["holdfast", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} has failed: {done.stderr}")


def format_volume(name: str, bucket: Path, flags: list[str]) -> str:
    volume = f"{os.environ['HOLDFAST_META'].rpartition('/')[0]}/{name}"
    # The store's machine does not die here, so syncing its objects would only take time.
    holdfast("format", volume, "--storage=file", f"--bucket={bucket}", "--no-sync", *flags)
    return volume


def descendants(pid: int) -> list[int]:
    found = []
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for child in map(int, children.read_text().split()):
                found += [child, *descendants(child)]
    return found


class Mount:
    def __init__(self, path: Path, process: subprocess.Popen[bytes]) -> None:
        self.path = path
        self.process = process

    def wait_until_mounted(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not self.path.is_mount():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{self.path} is not mounted: see {self.path}.log")
            time.sleep(0.005)

    def processes(self) -> list[int]:
        return [self.process.pid, *descendants(self.process.pid)]

    def unmount(self) -> None:
        holdfast("umount", self.path)
        self.process.wait(TIMEOUT_S)


def kill(processes: list[int]) -> None:
    """Stops all before it kills any, so that none can react to the death of another."""
    for signal_number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in processes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal_number)


@contextlib.contextmanager
def mounted(volume: str, path: Path, options: list[str]) -> Iterator[Mount]:
    path.mkdir(exist_ok=True)
    command = ["holdfast", "mount", volume, str(path), "-o", ",".join(["rw", *options])]
    with open(f"{path}.log", "ab") as log:
        mount = Mount(path, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
    try:
        mount.wait_until_mounted()
        yield mount
    finally:
        if mount.process.returncode is None:
            kill(mount.processes())
            mount.process.wait()
        linux.detach(path)
