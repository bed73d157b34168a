"""Copies and moves between two places. A source is removed only when that very file is safe at its target."""

import contextlib
import errno
import posixpath
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from .file import refusal
from .records import Stat
from .volume import Volume

_STEP_BYTES = 4 << 20


class Place(NamedTuple):
    volume: Volume
    path: str

    def below(self, name: str) -> Place:
        return Place(self.volume, f"{self.path}/{name}")

    def shares_volume(self, other: Place) -> bool:
        return self.volume._core.is_same(other.volume._core)

    def stat(self, follow_symlinks: bool = True) -> Stat | None:
        try:
            return self.volume.stat(self.path, follow_symlinks=follow_symlinks)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                raise
            return None

    def is_within(self, other: Place) -> bool:
        """Whether this directory is the other one or below it, through whatever links."""
        if not self.shares_volume(other):
            return False
        path, last, wanted = self.path, None, other.volume.stat(other.path).ino
        # The root is its own parent.
        while (ino := self.volume.stat(path).ino) not in (last, wanted):
            path, last = f"{path}/..", ino
        return ino == wanted


def copy(source: Place, target: Place) -> None:
    if source.shares_volume(target):
        # It refuses a copy of a file onto itself.
        return source.volume.copy(source.path, target.path)
    with source.volume.open(source.path) as reader, target.volume.open(target.path, "wb") as writer:
        return shutil.copyfileobj(reader, writer, _STEP_BYTES)


def refuse_nested(source: Place, target: Place, may_rise: bool) -> None:
    """`may_rise`: the target may be above the source. Among several moves, it could have the sources of the others."""
    if target.is_within(source) or (not may_rise and source.is_within(target)):
        raise OSError(errno.EINVAL, "one directory is within the other", source.path, None, target.path)


def merge(source: Place, target: Place, may_rise: bool) -> None:
    """Moves the entries of a directory into another one, and removes it. It looks for conflicts before it begins."""

    def steps(here: Place, there: Place) -> Iterator[Callable[[], None]]:
        refuse_nested(source, there, may_rise)
        existing = there.volume.scandir(there.path)
        for name, stat in here.volume.scandir(here.path).items():
            one, other, old = here.below(name), there.below(name), existing.get(name)
            if old and stat.type == "directory":
                yield from steps(one, other)
            elif old and old.type == "directory":
                raise refusal(errno.EISDIR, other.path)
            elif old and old.ino == stat.ino and one.shares_volume(other):
                # A rename leaves two names of one file as they are.
                yield partial(one.volume.remove, one.path)
            else:
                yield partial(move, one, other, replace=True)
        yield partial(here.volume.rmdir, here.path)

    for step in list(steps(source, target)):
        step()


def move(source: Place, target: Place, replace: bool) -> None:
    """One rename. Into another quota or volume, a directory moves entry by entry."""
    stat = source.volume.stat(source.path, follow_symlinks=False)
    try:
        if source.shares_volume(target):
            old = target.stat(follow_symlinks=False) if stat.type == "symlink" else None
            if old and (meant := source.stat()) and meant.ino == old.ino:
                raise OSError(errno.EINVAL, "a link would replace its own file", source.path, None, target.path)
            return source.volume.rename(source.path, target.path, replace=replace)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    if stat.type == "directory":
        if Place(target.volume, posixpath.dirname(target.path)).is_within(source):
            raise refusal(errno.EINVAL, target.path)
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
