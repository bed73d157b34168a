"""Copies many files side by side. fsspec copies one after the other, and so waits for the cluster at each."""

import itertools
import posixpath
import threading
from collections.abc import Callable
from typing import Any, NamedTuple

_THREADS_MAX = 64


class Pair(NamedTuple):
    source: Any
    target: Any


class Plan:
    """Stands in for a filesystem in fsspec's `get`, `put` and `copy`, and notes the files in place of copying them."""

    def __init__(self, filesystem: Any) -> None:
        self._filesystem = filesystem
        self.pairs: list[Pair] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._filesystem, name)

    def _note(self, source: Any, target: Any, **_: Any) -> None:
        self.pairs.append(Pair(source, target))

    get_file = put_file = cp_file = _note


def run(pairs: list[Pair], copy: Callable[[Pair], None]) -> None:
    """A directory is done before its entries begin. After an error no further pair begins."""
    for stage in _stages(pairs):
        _run_together(stage, copy)


def _stages(pairs: list[Pair]) -> list[list[Pair]]:
    """The pairs of one stage do not depend on each other."""
    if not all(isinstance(path, str) for pair in pairs for path in pair):
        return [[pair] for pair in pairs]
    targets = {_normal(pair.target) for pair in pairs}
    # The order decides if a file is written twice, or is both read and written.
    if len(targets) < len(pairs) or not targets.isdisjoint(_normal(pair.source) for pair in pairs):
        return [[pair] for pair in pairs]
    return [list(stage) for _, stage in itertools.groupby(sorted(pairs, key=_depth), _depth)]


def _normal(path: str) -> str:
    """Without the nodes of a URL, which two paths of one volume may spell differently."""
    _, is_url, rest = path.partition("://")
    return posixpath.normpath((rest if is_url else path).partition("/")[2])


def _depth(pair: Pair) -> int:
    return _normal(pair.target).count("/")


def _run_together(pairs: list[Pair], copy: Callable[[Pair], None]) -> None:
    if len(pairs) == 1:
        return copy(pairs[0])
    waiting = pairs[::-1]
    errors: list[BaseException] = []
    lock = threading.Lock()

    def take() -> Pair | None:
        with lock:
            return waiting.pop() if waiting and not errors else None

    def work() -> None:
        try:
            while pair := take():
                copy(pair)
        except BaseException as error:  # noqa: BLE001
            errors.append(error)

    # Not a ThreadPoolExecutor, which refuses work in an `atexit` handler.
    threads = [threading.Thread(target=work, daemon=True) for _ in pairs[:_THREADS_MAX]]
    try:
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    except BaseException as interruption:
        errors.append(interruption)
        raise
    if errors:
        raise errors[0]
    return None
