"""Appends and renames on a mount while its process is replaced, and measures the pauses. For remount.sh.

usage: remount.py remount|kill DIR FILE     runs while FILE exists
"""

import errno
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

how, top, running = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])


def appends() -> str:
    """No line is there twice or out of order, and each one is there whose close has succeeded."""
    log, saved, count = top / "log", set(), 0
    while running.exists():
        count += 1
        try:
            with open(log, "ab", buffering=0) as file:
                file.write(b"%d\n" % count)
            saved.add(count)
        except OSError as error:
            assert how == "kill" and error.errno == errno.EIO, error
        # Each of these fails if it happens twice.
        os.mkdir(top / "made")
        os.rename(top / "made", top / "moved")
        os.rmdir(top / "moved")
    lines = [int(line) for line in log.read_text().splitlines()]
    assert lines == sorted(set(lines)), "a line is there twice, or out of order"
    assert saved <= set(lines), f"lost in silence: {sorted(saved - set(lines))[:10]}"
    return f"appends and renames: {count}, with EIO at close: {count - len(saved)}"


def pauses() -> str:
    """How long a small read takes during which another process begins to serve."""
    small, found, last = top / "small", [], None
    small.write_text("small")
    while running.exists():
        began = time.monotonic()
        assert small.read_text() == "small"
        pid = os.getxattr(top, "system.holdfast.daemon")
        if last not in (None, pid):
            found.append(time.monotonic() - began)
        last = pid
        time.sleep(0.002)
    return f"pauses: {len(found)}, p50 {statistics.median(found):.3f} s, longest {max(found):.3f} s"


with ThreadPoolExecutor() as pool:
    for result in [pool.submit(appends), pool.submit(pauses)]:
        print(result.result())
