"""An open file of a volume."""

import errno
import io
import os
import posixpath
import sys
from typing import TYPE_CHECKING, Any

from . import _core
from .records import Stat, stat_of

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

    from .volume import Volume

_CREATE = {"r": 0, "w": os.O_CREAT | os.O_TRUNC, "x": os.O_CREAT | os.O_EXCL, "a": os.O_CREAT | os.O_APPEND}


class File(io.RawIOBase):
    """A binary file. Reads and writes are never short, and the volume buffers them. Once `close` has returned, the
    data is durable, and every client that opens the file sees it.

    A file that only reads can be pickled, and goes on working after a fork.
    """

    def __init__(self, volume: "Volume", path: str, mode: str, atomic: bool = False) -> None:
        super().__init__()
        self._core: _core.File | None = None
        kind = mode.replace("b", "", 1).replace("+", "", 1)
        if kind not in _CREATE or (atomic and kind not in "wx"):
            raise ValueError(f"invalid mode{' for an atomic file' if atomic else ''}: {mode!r}")
        self.volume, self.name, self.mode = volume, path, mode
        self._kind, self._atomic, self._position, self._pid = kind, atomic, 0, os.getpid()
        self._reads, self._writes = kind == "r" or "+" in mode, kind != "r" or "+" in mode
        if atomic:
            self._core = volume._core.open_unnamed(posixpath.dirname(path))
        else:
            access = os.O_RDWR if self._reads and self._writes else os.O_WRONLY if self._writes else os.O_RDONLY
            self._core = volume._core.open(path, access | _CREATE[kind])
        self._ino = self._core.ino()
        if kind == "a":
            self.seek(0, os.SEEK_END)

    @property
    def _file(self) -> _core.File:
        if self._core is None:
            raise ValueError("I/O operation on closed file")
        if self._pid != os.getpid() and not self._writes:
            self._core, self._pid = self._same(self.volume._core.open(self.name, os.O_RDONLY), self._ino), os.getpid()
        return self._core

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
        position = offset + (self.size if whence == os.SEEK_END else self._position if whence == os.SEEK_CUR else 0)
        if position < 0:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), self.name)
        self._position = position
        return position

    def _for(self, is_allowed: bool, what: str) -> _core.File:
        if not is_allowed:
            raise io.UnsupportedOperation(f"the file is not open for {what}")
        return self._file

    def pread(self, size: int, offset: int) -> bytes:
        """Reads without the position, so many threads can do it at once."""
        return self._for(self._reads, "reading").read(offset, size)

    def read(self, size: int | None = -1, /) -> bytes:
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
        while left and (part := self.pread(min(left, step), self._position)):
            line, end, _ = part.partition(b"\n")
            parts.append(line + end)
            self._position += len(parts[-1])
            left, step = 0 if end else left - len(part), min(4 * step, 1 << 20)
        return b"".join(parts)

    def readinto(self, buffer: "WriteableBuffer", /) -> int:
        count = self._for(self._reads, "reading").read_into(self._position, memoryview(buffer).cast("B"))
        self._position += count
        return count

    def write(self, data: "ReadableBuffer", /) -> int:
        file, view = self._for(self._writes, "writing"), memoryview(data)
        count = file.write(self._position, view.cast("B") if view.nbytes else b"")
        self._position = file.known_len() if self._kind == "a" else self._position + count
        return count

    def truncate(self, size: int | None = None, /) -> int:
        size = self._position if size is None else size
        self._for(self._writes, "writing").truncate(size)
        return size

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
        """Closes the file. An atomic one never appears."""
        self._atomic = False
        self.close()

    def close(self) -> None:
        core, self._core = self._core, None
        super().close()
        # After a fork, the parent saves the file.
        if core is not None and self._pid == os.getpid():
            try:
                if self._atomic:
                    core.publish(self.name, self._kind == "w")
            finally:
                core.close()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.close() if kind is None else self.discard()

    def __del__(self) -> None:
        self.discard()
