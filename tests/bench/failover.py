"""How long programs wait when the leader fails, and whether they lose anything. Uses the nodes of the demo."""
import itertools
import json
import os
import signal
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from systems import Holdfast, run, start_demo, wait_until

ROUNDS = 20
WRITERS = 4
# Longer than any election, so the pause lies within it.
DOWN_S = 1.5
SIGNALS = {"killed": signal.SIGKILL, "stopped": signal.SIGSTOP, "ended": signal.SIGTERM}


def nodes() -> list[dict[str, object]]:
    return list(json.loads(run("holdfast", "cluster", "status", "--json"))["nodes"])


def write_until(directory: Path, stop: threading.Event) -> float:
    """Returns the longest time for one file."""
    directory.mkdir()
    longest = 0.0
    for number in itertools.count():
        begun = time.monotonic()
        with open(directory / "new", "xb", buffering=0) as file:
            file.write(str(number).encode())
            os.fsync(file.fileno())
        (directory / "new").rename(directory / str(number))
        longest = max(longest, time.monotonic() - begun)
        if stop.is_set():
            break
    if [(directory / str(at)).read_text() for at in range(number + 1)] != list(map(str, range(number + 1))):
        raise SystemExit(f"{directory} has lost a file that was synced")
    return longest


def pause(top: Path, how: signal.Signals) -> float:
    leader = next(node["id"] for node in nodes() if node.get("role") == "leader")
    pid = int(Path(os.environ["DEMO_DIR"], f"metad-{leader}/metad.pid").read_text())
    stop = threading.Event()
    top.mkdir()
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write_until, top / str(number), stop) for number in range(WRITERS)]
        try:
            time.sleep(0.2)
            os.kill(pid, how)
            time.sleep(DOWN_S)
        finally:
            stop.set()
            if how == signal.SIGSTOP:
                os.kill(pid, signal.SIGCONT)
    start_demo(Path(os.environ["DEMO_DIR"]))
    wait_until("three nodes that are level", lambda: all(node.get("lag") == 0 for node in nodes()))
    return max(writer.result() for writer in writers)


def failover(system: Holdfast, _: None) -> dict[str, str]:
    rows = {}
    for name, how in SIGNALS.items():
        found = [1000 * pause(system.mount_point / f"{name}-{number}", how) for number in range(ROUNDS)]
        row = f"leader {name} ({how.name}): ms, p50 / longest of {ROUNDS}"
        rows[row] = f"{statistics.median(found):.0f} / {max(found):.0f}"
    return rows
