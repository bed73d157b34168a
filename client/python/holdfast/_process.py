"""What belongs to one process: its sessions, its log, and their end. A fork inherits none of them."""

import atexit
import contextlib
import multiprocessing.util
import os
import threading
import weakref
from collections.abc import Callable
from typing import Any

from . import _core, _wrappers
from ._log import Relay, logger
from .file import File


class Session:
    """An open volume, with the files that must be saved before it is closed."""

    def __init__(self, meta: str | None, options: dict[str, Any]) -> None:
        current.prepare()
        self.pid, self.core = os.getpid(), _core.Volume(meta, options)
        self.writers: weakref.WeakValueDictionary[int, File] = weakref.WeakValueDictionary()
        current.sessions.add(self)

    def save_files(self) -> None:
        files = [file for reference in self.writers.valuerefs() if (file := reference()) and not file.closed]
        # A failure of one file does not stop the others.
        with contextlib.ExitStack() as each:
            for file in files:
                file._is_given_up = True
                each.callback(file.close)
            _wrappers.drain(files)

    def close(self) -> None:
        if self in current.sessions:
            try:
                self.save_files()
            finally:
                self.close_volume()

    def close_volume(self) -> None:
        current.sessions.discard(self)
        self.core.close()


class _AfterHandlers:
    """`atexit` drops its handlers when the last one has run. So `end` comes after them, whatever their order is."""

    def __init__(self, end: Callable[[], None]) -> None:
        self._end = end

    def __call__(self) -> None:
        pass

    def __del__(self) -> None:
        self._end()


class Process:
    def __init__(self) -> None:
        self.opening = threading.RLock()
        self.sessions: set[Session] = set()
        self._pid = os.getpid()
        self._relay: Relay | None = None

    def prepare(self) -> None:
        if self._relay is None:
            self._relay = Relay()
            atexit.register(_AfterHandlers(self._end))
            if multiprocessing.parent_process() is not None:
                # A forked worker ends without `atexit`. Its other threads may still be at work then.
                multiprocessing.util.Finalize(None, self._each, (Session.close,), exitpriority=-1)
        self._relay.connect()

    def _each(self, step: Callable[[Session], None]) -> None:
        for session in list(self.sessions):
            try:
                step(session)
            except (OSError, ValueError, RuntimeError) as error:
                logger.error("cannot save the open files at the end of the program: %s", error)
                _core.fail_at_exit()

    def _end(self) -> None:
        if self._pid != os.getpid() or self._relay is None:
            return
        # Only daemon threads are left. They may find their files closed, which is no error of theirs.
        threading.excepthook = lambda _: None
        try:
            # Before they stop, because one may hold the lock of a buffer.
            self._each(Session.save_files)
        finally:
            _core.stop_other_threads()
        self._each(Session.close_volume)
        self._relay.end()


current = Process()


def _after_fork() -> None:
    global current
    current = Process()


os.register_at_fork(after_in_child=_after_fork)
