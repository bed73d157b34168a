"""An open file of a volume."""

# Some annotations name what only type checkers import, and `inspect.signature` would evaluate them.
from __future__ import annotations

import contextlib
import errno
import io
import operator
import os
import posixpath
import sys
import threading
from typing import TYPE_CHECKING, Any

from . import _core, _wrappers
from .records import Stat, stat_of

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

    from .volume import Volume

_CREATE = {"r": 0, "w": os.O_CREAT | os.O_TRUNC, "x": os.O_CREAT | os.O_EXCL, "a": os.O_CREAT | os.O_APPEND}
# As in Linux.
_LINKS_MAX = 40


def refusal(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


def behind_links(volume: Volume, path: str) -> tuple[str, Stat | None]:
    """The name that a write to `path` reaches, and what is there now."""
    for _ in range(_LINKS_MAX):
        try:
            stat = volume.stat(path, follow_symlinks=False)
        except FileNotFoundError:
            return path, None
        if stat.type != "symlink":
            return path, stat
        path = posixpath.join(posixpath.dirname(path), volume.readlink(path))
    raise refusal(errno.ELOOP, path)


class File(io.RawIOBase):
    """A binary file. Reads and writes are never short, and the volume buffers them. Once `flush` or `close` has
    returned, the data is durable, and every client that opens the file sees it.

    A file that only reads can be pickled, and goes on working after a fork.
    """

    def __init__(self, volume: Volume, path: str, mode: str, atomic: bool = False) -> None:
        super().__init__()
        self._core: _core.File | None = None
        self._writes_count = 0
        self._flushed_count = 0
        kind = mode.replace("b", "", 1).replace("+", "", 1)
        if kind not in _CREATE or (atomic and kind not in "wx"):
            raise ValueError(f"invalid mode{' for an atomic file' if atomic else ''}: {mode!r}")
        self.volume, self.name, self.mode = volume, path, mode
        self._kind, self._atomic, self._position, self._pid = kind, atomic, 0, os.getpid()
        self._reads, self._writes = kind == "r" or "+" in mode, kind != "r" or "+" in mode
        self._moving = threading.RLock()
        self._is_given_up, self._handled_at_open = False, sys.exception() if self._writes else None
        self._core = self._open_unnamed() if atomic else self._open_named()
        self._ino = self._core.ino()
        if self._writes and not atomic:
            volume._open().writers[id(self)] = self
        if kind == "a":
            self.seek(0, os.SEEK_END)

    def _open_named(self) -> _core.File:
        access = os.O_RDWR if self._reads and self._writes else os.O_WRONLY if self._writes else os.O_RDONLY
        flags = access | _CREATE[self._kind]
        try:
            return self.volume._core.open(self.name, flags)
        except FileNotFoundError:
            if self._kind not in "wa" or (target := behind_links(self.volume, self.name)[0]) == self.name:
                raise
        return self.volume._core.open(target, flags)

    def _open_unnamed(self) -> _core.File:
        self._target, old = behind_links(self.volume, self.name) if self._kind == "w" else (self.name, None)
        if old and old.type == "directory":
            raise refusal(errno.EISDIR, self.name)
        core = self.volume._core.open_unnamed(posixpath.dirname(self._target))
        try:
            if old:
                core.take_rights_of(self._target)
        except OSError as error:
            # Another client may have removed or replaced it meanwhile.
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                raise
        return core

    def _is_own(self) -> bool:
        """After a fork, the parent saves the file."""
        return self._pid == os.getpid()

    @property
    def _turn(self) -> threading.RLock:
        """Guards the position. After a fork, a thread of the parent may have had it."""
        if not self._is_own():
            self._moving = threading.RLock()
        return self._moving

    @property
    def _file(self) -> _core.File:
        if (core := self._core) is None:
            raise ValueError("I/O operation on closed file")
        if not self._is_own() and not self._writes:
            core = self._same(self.volume._core.open(self.name, os.O_RDONLY), self._ino)
            self._core, self._moving, self._pid = core, threading.RLock(), os.getpid()
        return core

    def _same(self, core: _core.File, ino: int) -> _core.File:
        if core.ino() != ino:
            raise OSError(errno.ESTALE, "another file has this name by now", self.name)
        return core

    def __reduce__(self) -> tuple[Any, ...]:
        if self._writes:
            raise TypeError("a file that is open for writing cannot be pickled")
        return File, (self.volume, self.name, self.mode), (self.tell(), self._ino)

    def __setstate__(self, state: tuple[int, int]) -> None:
        self._position = state[0]
        self._same(self._file, state[1])

    def __repr__(self) -> str:
        return f"<holdfast.File name={self.name!r} mode={self.mode!r}>"

    def readable(self) -> bool:
        return self._reads

    def writable(self) -> bool:
        return self._writes

    def seekable(self) -> bool:
        return True

    def stat(self) -> Stat:
        """The attributes as they are now. Afterwards, reads have all that others have committed."""
        return stat_of(self._file.stat())

    @property
    def size(self) -> int:
        return self.stat().size

    def tell(self) -> int:
        return self.seek(0, os.SEEK_CUR)

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        if self.closed or whence not in (os.SEEK_SET, os.SEEK_CUR, os.SEEK_END):
            raise ValueError("I/O operation on closed file" if self.closed else f"invalid whence: {whence}")
        with self._turn:
            base = self.size if whence == os.SEEK_END else self._position if whence == os.SEEK_CUR else 0
            self._position = self._checked(base + offset)
            return self._position

    def _checked(self, offset: int) -> int:
        if (offset := operator.index(offset)) < 0:
            raise refusal(errno.EINVAL, self.name)
        return offset

    def _for(self, is_allowed: bool, what: str) -> _core.File:
        file = self._file
        if not is_allowed:
            raise io.UnsupportedOperation(f"the file is not open for {what}")
        return file

    def pread(self, size: int, offset: int) -> bytes:
        """Reads without the position, so many threads can do it at once."""
        return self._for(self._reads, "reading").read(offset, size)

    def read(self, size: int | None = -1, /) -> bytes:
        with self._turn:
            data = self.pread(sys.maxsize if size is None or size < 0 else size, self._position)
            self._position += len(data)
        return data

    def readall(self) -> bytes:
        return self.read()

    def read1(self, size: int = -1, /) -> bytes:
        return self.read(size)

    def readline(self, size: int | None = -1, /) -> bytes:
        parts: list[bytes] = []
        left, step = sys.maxsize if size is None or size < 0 else size, 256
        with self._turn:
            while left and (part := self.pread(min(left, step), self._position)):
                line, end, _ = part.partition(b"\n")
                parts.append(line + end)
                self._position += len(parts[-1])
                left, step = 0 if end else left - len(part), min(4 * step, 1 << 20)
        return b"".join(parts)

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        with self._turn:
            count = self._for(self._reads, "reading").read_into(self._position, memoryview(buffer).cast("B"))
            self._position += count
        return count

    def write(self, data: ReadableBuffer, /) -> int:
        file, view = self._for(self._writes, "writing"), memoryview(data)
        with self._turn:
            try:
                count = file.write(self._position, view.cast("B") if view.nbytes else b"")
            finally:
                # A write that fails may have written its beginning.
                self._writes_count += 1
            self._position = file.known_len() if self._kind == "a" and count else self._position + count
        return count

    def truncate(self, size: int | None = None, /) -> int:
        size = self._position if size is None else size
        self._for(self._writes, "writing").truncate(self._checked(size))
        return size

    def flush(self) -> None:
        """Saves what was written, so that it outlives the process. An atomic file is saved only by its `close`."""
        super().flush()
        core = self._core
        writes_count = self._writes_count
        if writes_count == self._flushed_count or core is None or self._atomic or not self._is_own():
            return
        # The volume is closed, and has saved this file.
        with contextlib.suppress(ValueError):
            core.sync()
        self._flushed_count = writes_count

    def sync(self) -> None:
        """Returns when all that was written is durable, as `os.fsync` does."""
        self._file.sync()

    def lock(self, *, shared: bool = False, wait: bool = True) -> bool:
        """Takes the lock of `fcntl.flock`, for all clients of the volume. False: somebody else has it."""
        return self._file.lock(shared, wait)

    def unlock(self) -> None:
        """Saves what was written under the lock, and releases it."""
        self._file.unlock()

    def discard(self) -> None:
        """Closes the file. An atomic one never appears, and a watch reports no other one as finished."""
        self._is_given_up = True
        File.close(self)

    def _has_failed(self) -> bool:
        return self._is_given_up or _wrappers.is_leaving_with(self._handled_at_open)

    def close(self) -> None:
        core, self._core = self._core, None
        super().close()
        if core is None or not self._is_own():
            return
        is_finished, self._handled_at_open = not self._has_failed(), None
        if is_finished and self._atomic:
            try:
                core.publish(self._target, self._kind == "w")
            except BaseException:
                core.close(False)
                raise
        # The volume is closed, and has saved this file.
        with contextlib.suppress(ValueError):
            core.close(is_finished)

    def _dealloc_warn(self, _: object) -> None:
        """The wrappers of `io` call it before a close that is only the work of the garbage collector."""
        self._is_given_up = True

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.close() if kind is None else self.discard()

    def __del__(self, is_finalizing: Any = sys.is_finalizing) -> None:
        # By then the volume is closed, and modules may be gone.
        if not is_finalizing():
            self.discard()
