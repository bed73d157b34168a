"""Files with what the transactions and the block cache of fsspec expect of them."""

from typing import Any

from . import _wrappers
from .file import File


class Staged(File):
    """A file of a transaction. It stays open and without a name until the commit."""

    _is_complete = False

    def close(self) -> None:
        if self.closed:
            return
        self._is_complete = True
        self.discard() if self._has_failed() else self.sync()

    def _dealloc_warn(self, _: object) -> None:
        """The transaction decides, also if a wrapper of the file was dropped."""

    def commit(self) -> None:
        if not self._is_complete:
            _wrappers.drain([self])
        super().close()


class Cacheable(File):
    """`blockcache::` gives it a `cache`, through which it then reads."""

    blocksize = 4 << 20
    cache: Any = None
    path = ""

    @property
    def closed(self) -> bool:
        return self._core is None

    @closed.setter
    def closed(self, _: bool) -> None:
        """The cache sets it after the close."""

    def _fetch_range(self, start: int, end: int) -> bytes:
        return super().pread(end - start, start)

    def pread(self, size: int, offset: int) -> bytes:
        if self.cache is None or self.closed:
            return super().pread(size, offset)
        return bytes(self.cache._fetch(offset, min(offset + size, self.cache.size)))
