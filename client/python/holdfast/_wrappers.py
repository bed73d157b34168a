"""Text and compression on top of a file. Their `close` does not tell the file why it is called."""

# Some annotations name what only type checkers import, and `inspect.signature` would evaluate them.
from __future__ import annotations

import contextlib
import dis
import gc
import io
import sys
import traceback
import weakref
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

    from .file import File


def is_leaving_with(handled_at_open: BaseException | None) -> bool:
    """Whether a caller's `with` block is ending with an exception. A `close` in an `except` clause is deliberate."""
    if (error := sys.exception()) is None or error is handled_at_open:
        return False
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    return any(dis.opname[frame.f_code.co_code[frame.f_lasti]] == "WITH_EXCEPT_START" for frame in frames)


def drain(files: list[File]) -> None:
    """Writes out what the wrappers of these files still hold. Only the garbage collector knows those of others."""
    inner: list[Any] = files
    found = {id(file): file for file in inner}
    while inner:
        holders = gc.get_referrers(*inner)
        holders += gc.get_referrers(*(one for one in holders if type(one) is dict and one is not found))
        inner = [one for one in holders if issubclass(type(one), io.IOBase) and id(one) not in found]
        found |= {id(one): one for one in inner}
    # The outermost first. A failure of one does not stop the others.
    with contextlib.ExitStack() as each:
        for wrapper in list(found.values())[len(files) :]:
            each.callback(_drain, wrapper)


def _drain(wrapper: io.IOBase) -> None:
    # It may be closed already. A compressor writes its last bytes only at its close.
    with contextlib.suppress(ValueError):
        wrapper.close() if isinstance(wrapper, io.BufferedIOBase) else wrapper.flush()


class _Wrapper:
    """One that is only dropped saves its buffer, but neither publishes nor finishes the file."""

    _file: File | None = None

    def _wrap(self, file: File) -> None:
        self._file = file
        # Keeps the file out of any garbage cycle with this wrapper, in which it might be closed first.
        weakref.finalize(self, id, file).atexit = False

    def __del__(self: Any) -> None:
        # A wrapper that was detached raises it, and so does a closed volume.
        with contextlib.suppress(ValueError):
            if self._file is not None and not self.closed and self._file._is_own():
                self._file._dealloc_warn(self)
                self.close()


class Text(_Wrapper, io.TextIOWrapper):
    def __init__(self, file: File, binary: Any, **options: Any) -> None:
        super().__init__(binary, **options)
        self._wrap(file)


class Compressed(_Wrapper, io.BufferedIOBase):
    """Writes through a compressor. Unlike that, it closes the file, and so reports whether the data was saved."""

    def __init__(self, file: File, compressor: Any) -> None:
        self._compressor, self.name, self.mode = compressor, file.name, file.mode
        self._wrap(file)

    def writable(self) -> bool:
        return True

    def write(self, data: ReadableBuffer, /) -> int:
        self._compressor.write(data)
        return memoryview(data).nbytes

    def tell(self) -> int:
        return int(self._compressor.tell())

    def flush(self) -> None:
        self._compressor.flush()

    def close(self) -> None:
        if self._file is not None and not self.closed:
            with contextlib.closing(self._file), contextlib.closing(self._compressor):
                super().close()
