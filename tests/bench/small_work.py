"""The rows of filesystems.py: work that consists of small requests, in the same sizes for each system."""

import contextlib
import fcntl
import os
import random
import tempfile
from collections.abc import Callable
from pathlib import Path

from systems import run
from work import timed

FILES_IN_DIRECTORY = 30
READ_PASSES = 5


def spaced(count: int) -> str:
    return f"{count:,}".replace(",", " ")


def make_tree(top: Path, count: int, content: Callable[[], str], files_in_directory: int = FILES_IN_DIRECTORY) -> None:
    for number in range(count):
        path = top / f"d{number // files_in_directory}" / f"{number}.c"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content())


def read_files(names: list[Path]) -> None:
    for name in names:
        with open(name, "rb") as file:
            file.read()


def append_lines(count: int) -> None:
    line = b"x" * 99 + b"\n"
    with open("log", "ab", buffering=0) as log:
        for _ in range(count):
            os.write(log.fileno(), line)


def write_scratch_files(count: int, data: bytes) -> None:
    for _ in range(count):
        with tempfile.TemporaryFile(dir=".") as file:
            file.write(data)


def lock_ranges(count: int) -> None:
    with open("table", "wb") as file:
        for number in range(count):
            # Adjacent ranges would merge into one lock.
            fcntl.lockf(file, fcntl.LOCK_EX, 1, 2 * number)


class SmallWork:
    """Makes its inputs in a local directory. `scale` multiplies each number of files, lines and locks."""

    def __init__(self, inputs: Path, scale: float) -> None:
        self.inputs = inputs
        self.scale = scale
        dice = random.Random(1)
        self.scratch_data = dice.randbytes(512 << 10)

        def source() -> str:
            return dice.randbytes(dice.randrange(500, 15_000)).hex() + "\nneedle\n"

        self.warm_files = self.scaled(1200)
        self.links = self.scaled(500)
        self.tree_files = self.scaled(300)
        make_tree(inputs / "warm/sources", self.warm_files, source)
        make_tree(inputs / "warm/empty", self.warm_files, str)
        make_tree(inputs / "cache/a/b/c/d/e", self.links, str, files_in_directory=50)
        make_tree(inputs / "tree", self.tree_files, source)
        run("tar", "cf", "tree.tar", "tree", cwd=inputs)
        git = ["git", "-C", inputs / "tree", "-c", "user.name=bench", "-c", "user.email=bench@example.com"]
        run(*git, "init")
        run(*git, "add", ".")
        run(*git, "commit", "--message", "Add the files")

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def prepare(self, mount_point: Path) -> None:
        """Copies the files that all rounds share."""
        run("cp", "-r", self.inputs / "warm", self.inputs / "cache", mount_point)

    def run_round(self, mount_point: Path) -> dict[str, float]:
        """Seconds by row. Paths are relative, so that the depth of the mount point does not count."""
        with contextlib.chdir(mount_point):
            return self.warm_rows() | self.pattern_rows() | self.tree_rows()

    def warm_rows(self) -> dict[str, float]:
        """Each row comes after an untimed pass, because caches have expired during the turns of the other systems."""
        names = sorted(path.relative_to(self.inputs) for path in self.inputs.glob("warm/sources/*/*"))
        entries = len(list(self.inputs.glob("warm/**/*")))
        reads = names * READ_PASSES
        rows = {}
        read_files(names)
        rows[f"open, read and close of warm files, {spaced(len(reads))} times"] = timed(lambda: read_files(reads))
        for name, command in {
            f"`ls -lR` of {spaced(entries)} entries": ["ls", "-lR", "warm"],
            f"`grep -r` in {spaced(self.warm_files)} warm files": ["grep", "-rc", "needle", "warm/sources"],
        }.items():
            run(*command)
            rows[name] = time_command(*command)
        return rows

    def pattern_rows(self) -> dict[str, float]:
        lines = self.scaled(20_000)
        files = self.scaled(100)
        locks = self.scaled(1000)
        rows = {
            f"{spaced(lines)} appends of 100 bytes": timed(lambda: append_lines(lines)),
            f"`cp -al`: {spaced(self.links)} hard links": time_command("cp", "-al", "cache", "links"),
            f"{spaced(files)} unnamed files of 512 KiB": timed(lambda: write_scratch_files(files, self.scratch_data)),
            f"{spaced(locks)} range locks on one file": timed(lambda: lock_ranges(locks)),
        }
        run("rm", "-r", "log", "links", "table")
        return rows

    def tree_rows(self) -> dict[str, float]:
        return {
            f"`tar xf` of {spaced(self.tree_files)} files": time_command("tar", "xf", self.inputs / "tree.tar"),
            "`cp -r` of them": time_command("cp", "-r", "tree", "copy"),
            "`git clone` of them": time_command("git", "clone", "--no-local", self.inputs / "tree", "clone"),
            "`chmod -R` of the clone": time_command("chmod", "-R", "g+w", "clone"),
            "`rm -rf` of the three trees": time_command("rm", "-rf", "tree", "copy", "clone"),
        }


def time_command(*command: str | Path) -> float:
    return timed(lambda: run(*command))
