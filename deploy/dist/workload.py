#!/usr/bin/env python3
"""A mix of what programs do with files, for deploy/dist/train.sh.

workload.py DIR SAME_DIR      works in the new directory DIR, and reads it through another mount
"""

import fcntl
import mmap
import os
import random
import shutil
import sqlite3
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

MIB = 1 << 20
PAGE = 4096


def content(draw: random.Random, size: int) -> bytes:
    """Half of it compresses."""
    return draw.randbytes(size // 2).ljust(size, b".")


def small_files(top: Path, count: int) -> None:
    draw = random.Random(top.name)
    for number in range(count):
        file = top / f"d{number // 40}" / f"e{number // 8}" / f"file-{number}.txt"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content(draw, min(int(draw.lognormvariate(8.5, 1.5)), MIB)))
        match draw.randrange(8):
            case 0:
                file.rename(file.with_suffix(".old"))
            case 1:
                file.chmod(0o600)
                os.utime(file, (number, number))
            case 2:
                file.with_suffix(".link").symlink_to(file.name)
                os.setxattr(file, "user.kind", b"linked")
            case 3:
                with file.open("ab") as log:
                    fcntl.flock(log, fcntl.LOCK_EX)
                    log.write(b"one more line\n")
                    log.flush()
                    os.fsync(log.fileno())
            case 4:
                file.unlink()


def large_file(path: Path) -> None:
    draw = random.Random(1)
    block = content(draw, MIB)
    with path.open("w+b", buffering=0) as file:
        for _ in range(192):
            file.write(block)
        for number in range(2000):
            os.pwrite(file.fileno(), block[:PAGE], draw.randrange(16 * MIB // PAGE) * PAGE)
            if number % 50 == 0:
                os.fdatasync(file.fileno())


def database(path: Path) -> None:
    draw = random.Random(2)
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("create table items (id integer primary key, value blob)")
        for _ in range(200):
            with connection:
                rows = [(draw.randrange(2000), content(draw, 300)) for _ in range(10)]
                connection.executemany("replace into items values (?, ?)", rows)


def read_all(top: Path) -> None:
    draw = random.Random(3)
    with (top / "large").open("rb") as large, mmap.mmap(large.fileno(), 0, prot=mmap.PROT_READ) as mapped:
        for _ in range(500):
            os.pread(large.fileno(), PAGE, draw.randrange(len(mapped)))
            mapped.seek(draw.randrange(len(mapped)))
            mapped.read_byte()
    for path in top.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                while file.read(MIB):
                    pass


def main(top: Path, elsewhere: Path) -> None:
    small_files(top / "alone", 1500)
    with ThreadPoolExecutor(8) as workers:
        list(workers.map(lambda number: small_files(top / f"worker{number}", 150), range(8)))
    large_file(top / "large")
    database(top / "items.db")
    read_all(elsewhere)
    read_all(top)
    shutil.rmtree(top / "alone")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
