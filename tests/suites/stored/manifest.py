"""Records all that a directory shows, or compares a directory with such a record.

    manifest.py write MANIFEST DIR
    manifest.py compare MANIFEST DIR        exits with 1 if anything differs

A manifest has one JSON object for each name. The archives in tests/fixtures contain manifests, so the fields stay.
"""

import errno
import hashlib
import json
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path

Entry = dict[str, object]

# The holes of larger files are recorded, and not read.
SPARSE_BYTES_MIN = 1 << 20
DIFFERENCES_SHOWN_MAX = 10
# Older manifests have the time of the last access, which any read may change.
IGNORED = {"at"}


def data_ranges(descriptor: int) -> list[list[int]]:
    ranges = []
    end = 0
    while True:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return ranges
            raise
        end = os.lseek(descriptor, start, os.SEEK_HOLE)
        ranges.append([start, end])


def contents(path: Path, size: int) -> Entry:
    with open(os.open(path, os.O_RDONLY | os.O_NOATIME), "rb", buffering=0) as file:
        if size <= SPARSE_BYTES_MIN:
            return {"h": hashlib.sha256(file.readall()).hexdigest()}
        ranges = data_ranges(file.fileno())
        digest = hashlib.sha256()
        position = 0
        for start, end in ranges:
            digest.update(bytes(start - position))
            digest.update(os.pread(file.fileno(), end - start, start))
            position = end
        digest.update(bytes(size - position))
        return {"h": digest.hexdigest(), "s": ranges}


def xattrs(path: Path) -> dict[str, str]:
    names = os.listxattr(path, follow_symlinks=False)
    return {name: hashlib.md5(os.getxattr(path, name, follow_symlinks=False)).hexdigest() for name in names}


def attributes(status: os.stat_result) -> Entry:
    return {
        "mode": oct(status.st_mode),
        "uid": status.st_uid,
        "gid": status.st_gid,
        "nlink": status.st_nlink,
        "ino": status.st_ino,
        "mt": status.st_mtime_ns,
    }


def entries_below(root: Path, directory: Path) -> Iterator[Entry]:
    for path in sorted(directory.iterdir()):
        status = path.lstat()
        entry = attributes(status)
        entry["p"] = repr(bytes(path.relative_to(root)))
        entry |= {"size": status.st_size, "rdev": status.st_rdev, "ct": status.st_ctime_ns, "x": xattrs(path)}
        if stat.S_ISLNK(status.st_mode):
            entry["l"] = repr(os.readlink(bytes(path)))
        if stat.S_ISREG(status.st_mode):
            try:
                entry |= contents(path, status.st_size)
            except OSError as error:
                error.add_note(f"cannot read {path}")
                raise
        yield entry
        if stat.S_ISDIR(status.st_mode):
            yield from entries_below(root, path)


def entries(root: Path) -> list[Entry]:
    return [attributes(root.stat()) | {"p": "/"}, *entries_below(root, root)]


def differences(recorded: list[Entry], found: list[Entry]) -> Iterator[str]:
    before = {str(entry["p"]): entry for entry in recorded}
    after = {str(entry["p"]): entry for entry in found}
    yield from (f"{path} is missing" for path in before if path not in after)
    yield from (f"{path} is new" for path in after if path not in before)
    for path in sorted(before.keys() & after.keys()):
        for field in sorted((before[path].keys() | after[path].keys()) - IGNORED):
            if before[path].get(field) != after[path].get(field):
                yield f"{path}: {field} was {before[path].get(field)}, and is {after[path].get(field)}"


def compare(manifest: Path, root: Path) -> None:
    recorded = [json.loads(line) for line in manifest.read_text().splitlines()]
    found = list(differences(recorded, entries(root)))
    if found:
        sys.exit("\n".join([f"{len(found)} differences from {manifest.name}:", *found[:DIFFERENCES_SHOWN_MAX]]))
    print(f"{len(recorded)} names are as in {manifest.name}")


def main() -> None:
    match sys.argv[1:]:
        case ["write", manifest, root]:
            Path(manifest).write_text("".join(json.dumps(entry) + "\n" for entry in entries(Path(root))))
        case ["compare", manifest, root]:
            compare(Path(manifest), Path(root))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
