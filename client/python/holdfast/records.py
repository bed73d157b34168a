"""What a volume tells about files, changes and room."""

from typing import Any, Literal, NamedTuple

FileType = Literal["file", "directory", "symlink", "special"]


class Stat(NamedTuple):
    """The attributes of a file or directory. Times are nanoseconds since 1970."""

    type: FileType
    size: int
    mode: int
    uid: int
    gid: int
    nlink: int
    ino: int
    version: int
    """Grows with each change of the content."""
    in_snapshot: bool
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    birthtime_ns: int


def stat_of(fields: tuple[Any, ...]) -> Stat:
    return Stat._make((*fields[:-1], *fields[-1]))


class Change(NamedTuple):
    """One change of a volume. Paths and size are those of its moment."""

    change: Literal["created", "written", "finished", "attributes", "renamed", "removed", "unknown"]
    path: str
    source: str | None
    """Where a renamed file was."""
    whole: bool
    """It has come or gone with its content, for which there are no changes."""
    type: FileType | None
    size: int
    ino: int
    time_ns: int
    cursor: str
    """The place behind this change."""


class Usage(NamedTuple):
    """Limits and free room of a volume or quota."""

    bytes: int
    free_bytes: int
    inodes: int
    free_inodes: int
