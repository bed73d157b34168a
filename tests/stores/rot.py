"""Damages the object of a file on the disk of a store: rot.py FILE DIRECTORY.

Looks for some bytes of FILE in all files below DIRECTORY, and overwrites them. Fails if it finds none.
"""

import mmap
import sys
from pathlib import Path

# Inside a page, so that no store puts a header or a checksum between these bytes.
OFFSET = 5000
LENGTH = 32


def damage(path: Path, wanted: bytes) -> int:
    """Returns how many copies of the bytes the file had."""
    count = 0
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as content:
        at = content.find(wanted)
        while at >= 0:
            content[at : at + LENGTH] = bytes(LENGTH)
            count += 1
            at = content.find(wanted, at)
        content.flush()
    return count


def main() -> None:
    wanted = Path(sys.argv[1]).read_bytes()[OFFSET : OFFSET + LENGTH]
    files = [path for path in Path(sys.argv[2]).rglob("*") if path.is_file() and path.stat().st_size > OFFSET]
    if sum(damage(path, wanted) for path in files) == 0:
        sys.exit("the store's files do not have these bytes")


if __name__ == "__main__":
    main()
