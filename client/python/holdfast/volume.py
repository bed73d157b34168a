"""A volume, with the calls of `os` on paths."""

# Some annotations name what only type checkers import, and `inspect.signature` would evaluate them.
from __future__ import annotations

import errno
import io
import multiprocessing
import os
import posixpath
import sys
import weakref
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Literal, Self, overload

from . import _core, _process
from ._wrappers import Text
from .file import File, behind_links, refusal
from .records import Stat, Usage, stat_of
from .watch import Watch

if TYPE_CHECKING:
    from _typeshed import OpenBinaryMode, OpenTextMode, ReadableBuffer, StrPath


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
        if (time := self.time) is not None:
            # Workers open the volume again, and "latest" would mean a later state to them.
            self._options = options | {"at": time.isoformat()}

    @property
    def time(self) -> datetime | None:
        """When the volume had this state: the time of `at`, or an earlier one after a gap. None: the volume is live."""
        seconds = self._core.time()
        return None if seconds is None else datetime.fromtimestamp(seconds, UTC)

    def _forget(self) -> None:
        self._session: _process.Session | None = None
        self._is_closed = False

    def _open(self) -> _process.Session:
        if (session := self._session) is not None and session.pid == os.getpid():
            return session
        with _process.current.opening:
            if self._is_closed:
                raise ValueError("the volume is closed")
            if self._session is None or self._session.pid != os.getpid():
                # A worker is gone too soon for background jobs.
                is_worker = self._session is not None or multiprocessing.parent_process() is not None
                label = f"python {os.path.basename(sys.argv[0]) if sys.argv else ''}".strip()
                defaults = {"label": label, "umask": _umask(), "background_jobs": not is_worker}
                self._session = _process.Session(self._meta, defaults | self._options)
                weakref.finalize(self, self._session.close).atexit = False
            return self._session

    @property
    def _core(self) -> _core.Volume:
        return self._open().core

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
            session.close()

    @overload
    def open(self, path: StrPath, mode: OpenBinaryMode = "rb", *, atomic: bool = False) -> File: ...
    @overload
    def open(self, path: StrPath, mode: OpenTextMode, **text: Any) -> io.TextIOWrapper: ...
    def open(self, path: StrPath, mode: str = "rb", *, atomic: bool = False, **text: Any) -> Any:
        """Opens a file, as the built-in `open` does. An `atomic` one gets its name when it is closed, and never if its
        `with` block ends with an exception."""
        if "b" in mode:
            if text:
                raise ValueError(f"a binary file takes no {', '.join(text)}")
            return File(self, os.fspath(path), mode, atomic)
        file = File(self, os.fspath(path), mode.replace("t", "", 1), atomic)
        return Text(file, file, **({"encoding": "utf-8"} | text))

    def read(self, path: StrPath, start: int = 0, end: int | None = None) -> bytes:
        """All bytes of a file, or those of the slice `[start:end]`."""
        file = self._core.open(os.fspath(path), os.O_RDONLY)
        try:
            start, end, _ = slice(start, end).indices(file.known_len())
            return file.read(start, max(0, end - start))
        finally:
            file.close(True)

    @overload
    def read_many(self, wanted: Iterable[StrPath | tuple[StrPath, int, int | None]]) -> list[bytes]: ...
    @overload
    def read_many(
        self, wanted: Iterable[StrPath | tuple[StrPath, int, int | None]], *, return_errors: Literal[True]
    ) -> list[bytes | Exception]: ...
    def read_many(self, wanted: Iterable[Any], *, return_errors: bool = False) -> Any:
        """Reads files, or ranges `(path, start, end)`, side by side. Raises the first error, unless it shall take the
        place of its bytes."""
        ranges = (one if isinstance(one, tuple) else (one, 0, None) for one in wanted)
        read = self._core.read_many([(os.fspath(name), start, end) for name, start, end in ranges])
        for one in () if return_errors else read:
            if isinstance(one, Exception):
                raise one
        return read

    def write(self, path: StrPath, data: ReadableBuffer, *, atomic: bool = False) -> None:
        """Makes or replaces a file. With `atomic`, others see the old file or the whole new one."""
        # A wrong type fails before the file is emptied.
        with memoryview(data) as view, self.open(path, "wb", atomic=atomic) as file:
            file.write(view)

    def stat(self, path: StrPath, *, follow_symlinks: bool = True) -> Stat:
        return stat_of(self._core.stat(os.fspath(path), follow_symlinks))

    def exists(self, path: StrPath) -> bool:
        try:
            return bool(self.stat(path))
        except (FileNotFoundError, NotADirectoryError):
            return False

    def listdir(self, path: StrPath = "/") -> list[str]:
        """The names in a directory, sorted."""
        return [name for name, _ in self._core.entries(os.fspath(path))]

    def scandir(self, path: StrPath = "/") -> dict[str, Stat]:
        """The same, each with its attributes."""
        entries = self._core.entries(os.fspath(path))
        if any(fields is None for _, fields in entries):
            raise refusal(errno.EACCES, os.fspath(path))
        return {name: stat_of(fields) for name, fields in entries if fields}

    def mkdir(self, path: StrPath) -> None:
        self._core.mkdir(os.fspath(path), False)

    def makedirs(self, path: StrPath, exist_ok: bool = False) -> None:
        try:
            if not exist_ok:
                self._core.mkdir(posixpath.dirname(os.fspath(path).rstrip("/")), True)
            self._core.mkdir(os.fspath(path), exist_ok)
        except OSError as error:
            if error.errno not in (errno.ENOTDIR, errno.ENOENT, errno.ELOOP):
                raise
            # Something else is in the way. If it has the last name, that is EEXIST.
            self.mkdir(path)

    def remove(self, path: StrPath) -> None:
        self._core.remove(os.fspath(path))

    def rmdir(self, path: StrPath) -> None:
        self._core.rmdir(os.fspath(path), False)

    def rmtree(self, path: StrPath) -> None:
        """Removes a directory with all that is in it, or a snapshot."""
        self._core.rmdir(os.fspath(path), True)

    def rename(self, source: StrPath, target: StrPath, *, replace: bool = True) -> None:
        self._core.rename(os.fspath(source), os.fspath(target), replace)

    def link(self, source: StrPath, target: StrPath) -> None:
        self._core.link(os.fspath(source), os.fspath(target))

    def symlink(self, target: StrPath, path: StrPath) -> None:
        self._core.symlink(os.fspath(target), os.fspath(path))

    def readlink(self, path: StrPath) -> str:
        return self._core.readlink(os.fspath(path))

    def copy(self, source: StrPath, target: StrPath) -> None:
        """Gives `target` the content of the file `source`. No data moves."""
        self._core.copy(os.fspath(source), behind_links(self, os.fspath(target))[0])

    def clone(self, source: StrPath, target: StrPath) -> int:
        """Copies a tree as it is at one moment, without its data. Returns the number of files and directories."""
        return self._core.clone_tree(os.fspath(source), os.fspath(target), False)

    def snapshot(self, source: StrPath, target: StrPath) -> int:
        """The same, but nobody can change the copy."""
        return self._core.clone_tree(os.fspath(source), os.fspath(target), True)

    def chmod(self, path: StrPath, mode: int) -> None:
        self._core.chmod(os.fspath(path), mode)

    def chown(self, path: StrPath, uid: int, gid: int) -> None:
        self._core.chown(os.fspath(path), None if uid == -1 else uid, None if gid == -1 else gid)

    def utime(self, path: StrPath, *, ns: tuple[int, int] | None = None) -> None:
        """Sets the times of access and modification. Default: the present."""
        self._core.utime(os.fspath(path), ns)

    def getxattr(self, path: StrPath, name: str) -> bytes:
        return self._core.getxattr(os.fspath(path), name)

    def listxattr(self, path: StrPath) -> list[str]:
        return self._core.listxattr(os.fspath(path))

    def setxattr(self, path: StrPath, name: str, value: bytes) -> None:
        self._core.setxattr(os.fspath(path), name, bytes(memoryview(value)))

    def removexattr(self, path: StrPath, name: str) -> None:
        self._core.setxattr(os.fspath(path), name, None)

    def usage(self, path: StrPath = "/") -> Usage:
        return Usage._make(self._core.usage(os.fspath(path)))

    def watch(self, path: StrPath = "/", *, since: str = "now", timeout: float | None = None) -> Watch:
        """The changes of any client at `path` and below, from `since` on: "now", "oldest" or a cursor. The iterator
        ends after `timeout` seconds without one. Raises `ScanAgain` if the volume's log lacks some."""
        return Watch(self._core.watch(os.fspath(path), since), timeout, self)
