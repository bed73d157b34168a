"""Passes the log of the compiled part on to the logger `holdfast`."""

import logging
import socket
import threading

from . import _core

logger = logging.getLogger("holdfast")

_LINE_BYTES_MAX = 1 << 16
# How long the end of the program waits for a handler that hangs.
_LAST_LINES_SECONDS = 5


class Relay:
    """One for each process. Its thread runs the handlers, so that they cannot delay the volume's own threads."""

    def __init__(self) -> None:
        self._receiver, self._sender = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._receiver.settimeout(None)
        self._thread = threading.Thread(target=self._run, name="holdfast-log", daemon=True)
        try:
            self._thread.start()
        except RuntimeError:
            logger.debug("the program is ending, so its log comes at the very end")

    def connect(self) -> None:
        _core.log_to(self._sender.fileno(), logger.isEnabledFor(logging.DEBUG))

    def _run(self) -> None:
        while packet := self._receiver.recv(_LINE_BYTES_MAX):
            logger.log(packet[0], "%s", packet[1:].decode(errors="replace"))

    def end(self) -> None:
        _core.log_to(-1, False)
        self._sender.shutdown(socket.SHUT_WR)
        self._thread.join(_LAST_LINES_SECONDS) if self._thread.ident else self._run()
        self._sender.close()
        self._receiver.close()
