"""The changes of a volume, as an iterator."""

from collections import deque
from typing import Self

from . import _core
from .records import Change


class Watch:
    """The changes below a path, each once and in order. `Volume.watch` makes it."""

    def __init__(self, core: _core.Watch, timeout: float | None, volume: object) -> None:
        self._core, self._timeout, self._volume = core, timeout, volume
        self._waiting: deque[Change] = deque()
        self._cursor = core.cursor()

    @property
    def cursor(self) -> str:
        """The place behind the last change that was returned. Another watch can begin there."""
        return self._cursor if self._waiting else self._core.cursor()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        if not self._waiting:
            self._waiting.extend(map(Change._make, self._core.next(self._timeout)))
        if not self._waiting:
            raise StopIteration
        change = self._waiting.popleft()
        self._cursor = change.cursor
        return change
