"""A volume, with the calls of `os` on paths."""

import errno
import io
import multiprocessing.util
import os
import posixpath
import sys
import threading
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Literal, Self, overload

from . import _core
from .file import File
from .records import Stat, Usage, stat_of
from .watch import Watch

if TYPE_CHECKING:
    from _typeshed import OpenBinaryMode, OpenTextMode, ReadableBuffer, StrPath

_opening = threading.Lock()


def _after_fork() -> None:
    global _opening
    _opening = threading.Lock()


os.register_at_fork(after_in_child=_after_fork)


def _umask() -> int:
    """`os.umask` would change it for a moment, for all threads."""
    with open("/proc/self/status", "rb") as status:
        return next((int(line.split()[1], 8) for line in status if line.startswith(b"Umask:")), 0o022)


class Volume:
    """A client of one volume, like a mount. Paths begin at its root, and errors are those that `os` raises.

    `meta` is holdfast://host:port,host:port/volume, or a volume's name. Cluster, certificates and key are found as the
    commands find them. The options are in docs/use/python.md.

    Threads may share a volume. After a fork or a pickle, it opens a session of its own when it is used.
    """

    def __init__(self, meta: str | None = None, **options: Any) -> None:
        self._meta, self._options = meta, options
        self._forget()
        self._open()

    def _forget(self) -> None:
        self._session: tuple[int, _core.Volume, multiprocessing.util.Finalize[Any]] | None = None
        self._is_closed = False

    def _open(self) -> _core.Volume:
        with _opening:
            if self._is_closed:
                raise ValueError("the volume is closed")
            if self._session is None or self._session[0] != os.getpid():
                # A worker is gone too soon for background jobs.
                is_worker = self._session is not None or multiprocessing.parent_process() is not None
                label = f"python {os.path.basename(sys.argv[0]) if sys.argv else ''}".strip()
                defaults = {"label": label, "umask": _umask(), "background_jobs": not is_worker}
                core = _core.Volume(self._meta, defaults | self._options)
                # Unlike atexit, this also runs at the end of a worker.
                self._session = os.getpid(), core, multiprocessing.util.Finalize(self, core.close, exitpriority=-1)
            return self._session[1]

    @property
    def _core(self) -> _core.Volume:
        session = self._session
        return session[1] if session is not None and session[0] == os.getpid() else self._open()

    def __getstate__(self) -> tuple[str | None, dict[str, Any]]:
        return self._meta, self._options

    def __setstate__(self, state: tuple[str | None, dict[str, Any]]) -> None:
        self._meta, self._options = state
        self._forget()

    def __repr__(self) -> str:
        return f"holdfast.Volume({self._meta!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Saves the files that are still open, and ends the session. The end of the program does that, too."""
        session, self._session, self._is_closed = self._session, None, True
        if session is not None:
            session[2]()

    @overload
    def open(self, path: "StrPath", mode: "OpenBinaryMode" = "rb", *, atomic: bool = False) -> File: ...
    @overload
    def open(self, path: "StrPath", mode: "OpenTextMode", **text: Any) -> io.TextIOWrapper: ...
    def open(self, path: "StrPath", mode: str = "rb", *, atomic: bool = False, **text: Any) -> Any:
        """Opens a file, as the built-in `open` does. An `atomic` one gets its name when it is closed, and never if its
        `with` block ends with an exception."""
        if "b" in mode:
            if text:
                raise ValueError(f"a binary file takes no {', '.join(text)}")
            return File(self, os.fspath(path), mode, atomic)
        if atomic:
            raise ValueError("an atomic file is binary")
        file: Any = File(self, os.fspath(path), mode.replace("t", "", 1))
        text.setdefault("encoding", "utf-8")
        return io.TextIOWrapper(file, **text)

    def read(self, path: "StrPath", start: int = 0, end: int | None = None) -> bytes:
        """All bytes of a file, or those of the slice `[start:end]`."""
        return self.read_many([(path, start, end)])[0]

    @overload
    def read_many(self, wanted: "Iterable[StrPath | tuple[StrPath, int, int | None]]") -> list[bytes]: ...
    @overload
    def read_many(
        self, wanted: "Iterable[StrPath | tuple[StrPath, int, int | None]]", *, return_errors: Literal[True]
    ) -> list[bytes | Exception]: ...
    def read_many(self, wanted: Iterable[Any], *, return_errors: bool = False) -> Any:
        """Reads files, or ranges `(path, start, end)`, side by side. Raises the first error, unless it shall take the
        place of its bytes."""
        read = self._core.read_many([one if isinstance(one, tuple) else (one, 0, None) for one in wanted])
        for one in () if return_errors else read:
            if isinstance(one, Exception):
                raise one
        return read

    def write(self, path: "StrPath", data: "ReadableBuffer", *, atomic: bool = False) -> None:
        """Makes or replaces a file. With `atomic`, others see the old file or the whole new one."""
        with self.open(path, "wb", atomic=atomic) as file:
            file.write(data)

    def stat(self, path: "StrPath", *, follow_symlinks: bool = True) -> Stat:
        return stat_of(self._core.stat(path, follow_symlinks))

    def exists(self, path: "StrPath") -> bool:
        try:
            return bool(self.stat(path))
        except (FileNotFoundError, NotADirectoryError):
            return False

    def listdir(self, path: "StrPath" = "/") -> list[str]:
        """The names in a directory, sorted."""
        return [name for name, _ in self._core.entries(path)]

    def scandir(self, path: "StrPath" = "/") -> dict[str, Stat]:
        """The same, each with its attributes."""
        entries = self._core.entries(path)
        if any(fields is None for _, fields in entries):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), os.fspath(path))
        return {name: stat_of(fields) for name, fields in entries if fields}

    def mkdir(self, path: "StrPath") -> None:
        self._core.mkdir(path, False)

    def makedirs(self, path: "StrPath", exist_ok: bool = False) -> None:
        if not exist_ok:
            self._core.mkdir(posixpath.dirname(os.fspath(path).rstrip("/")), True)
        self._core.mkdir(path, exist_ok)

    def remove(self, path: "StrPath") -> None:
        self._core.remove(path)

    def rmdir(self, path: "StrPath") -> None:
        self._core.rmdir(path, False)

    def rmtree(self, path: "StrPath") -> None:
        """Removes a directory with all that is in it, or a snapshot."""
        self._core.rmdir(path, True)

    def rename(self, source: "StrPath", target: "StrPath", *, replace: bool = True) -> None:
        self._core.rename(source, target, replace)

    def link(self, source: "StrPath", target: "StrPath") -> None:
        self._core.link(source, target)

    def symlink(self, target: "StrPath", path: "StrPath") -> None:
        self._core.symlink(target, path)

    def readlink(self, path: "StrPath") -> str:
        return self._core.readlink(path)

    def copy(self, source: "StrPath", target: "StrPath") -> None:
        """Gives `target` the content of the file `source`. No data moves."""
        self._core.copy(source, target)

    def clone(self, source: "StrPath", target: "StrPath") -> int:
        """Copies a tree as it is at one moment, without its data. Returns the number of files and directories."""
        return self._core.clone_tree(source, target, False)

    def snapshot(self, source: "StrPath", target: "StrPath") -> int:
        """The same, but nobody can change the copy."""
        return self._core.clone_tree(source, target, True)

    def chmod(self, path: "StrPath", mode: int) -> None:
        self._core.chmod(path, mode)

    def chown(self, path: "StrPath", uid: int, gid: int) -> None:
        self._core.chown(path, None if uid == -1 else uid, None if gid == -1 else gid)

    def utime(self, path: "StrPath", *, ns: tuple[int, int] | None = None) -> None:
        """Sets the times of access and modification. Default: the present."""
        self._core.utime(path, ns)

    def getxattr(self, path: "StrPath", name: str) -> bytes:
        return self._core.getxattr(path, name)

    def listxattr(self, path: "StrPath") -> list[str]:
        return self._core.listxattr(path)

    def setxattr(self, path: "StrPath", name: str, value: bytes) -> None:
        self._core.setxattr(path, name, bytes(memoryview(value)))

    def removexattr(self, path: "StrPath", name: str) -> None:
        self._core.setxattr(path, name, None)

    def usage(self, path: "StrPath" = "/") -> Usage:
        return Usage._make(self._core.usage(path))

    def watch(self, path: "StrPath" = "/", *, since: str = "now", timeout: float | None = None) -> Watch:
        """The changes of any client at `path` and below, from `since` on: "now", "oldest" or a cursor. The iterator
        ends after `timeout` seconds without one. Raises `ScanAgain` if the volume's log lacks some."""
        return Watch(self._core.watch(path, since), timeout, self)
