"""Copies and moves between two places. A source is removed only when that very file is safe at its target."""

import contextlib
import errno
import shutil
from typing import NamedTuple

from .file import refusal
from .records import Stat
from .volume import Volume

_STEP_BYTES = 4 << 20


class Place(NamedTuple):
    volume: Volume
    path: str

    def below(self, name: str) -> "Place":
        return Place(self.volume, f"{self.path}/{name}")

    def shares_volume(self, other: "Place") -> bool:
        return self.volume._core.is_same(other.volume._core)


def copy(source: Place, target: Place) -> None:
    if source.shares_volume(target):
        # It refuses a copy of a file onto itself.
        return source.volume.copy(source.path, target.path)
    with source.volume.open(source.path) as reader, target.volume.open(target.path, "wb") as writer:
        return shutil.copyfileobj(reader, writer, _STEP_BYTES)


def move(source: Place, target: Place, replace: bool) -> None:
    """One rename. Into another quota or volume, a directory moves entry by entry."""
    try:
        if source.shares_volume(target):
            return source.volume.rename(source.path, target.path, replace=replace)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    stat = source.volume.stat(source.path, follow_symlinks=False)
    if stat.type == "directory":
        target.volume.mkdir(target.path)
        target.volume.chmod(target.path, stat.mode | 0o700)
        for name in source.volume.listdir(source.path):
            move(source.below(name), target.below(name), replace=False)
        _copy_attributes(source, target, stat)
        return source.volume.rmdir(source.path)
    if stat.type == "special":
        raise refusal(errno.EXDEV, source.path)
    with contextlib.suppress(FileNotFoundError):
        # An atomic file would be written through a link, and a new link replaces nothing.
        if replace and "symlink" in (stat.type, target.volume.stat(target.path, follow_symlinks=False).type):
            target.volume.remove(target.path)
    if stat.type == "symlink":
        target.volume.symlink(source.volume.readlink(source.path), target.path)
    else:
        with (
            source.volume.open(source.path) as reader,
            target.volume.open(target.path, "wb" if replace else "xb", atomic=True) as writer,
        ):
            shutil.copyfileobj(reader, writer, _STEP_BYTES)
        _copy_attributes(source, target, stat)
    return source.volume.remove(source.path)


def _copy_attributes(source: Place, target: Place, stat: Stat) -> None:
    """As far as this user may, as mv(1) does."""
    for name in source.volume.listxattr(source.path):
        with contextlib.suppress(PermissionError):
            target.volume.setxattr(target.path, name, source.volume.getxattr(source.path, name))
    mode = stat.mode
    try:
        target.volume.chown(target.path, stat.uid, stat.gid)
    except PermissionError:
        mode &= 0o1777
    target.volume.chmod(target.path, mode)
    target.volume.utime(target.path, ns=(stat.atime_ns, stat.mtime_ns))
