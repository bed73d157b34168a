"""Saves files just while `holdfast undo` changes them: undo_race.py UNDONE_MOUNT WRITERS_MOUNT. None may be lost."""

import random
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

FILE_COUNT = 60


def race(kind, mode):
    top, of_writers = (Path(mount, f"{kind}-{Path(sys.argv[2]).name}") for mount in sys.argv[1:3])
    names = [str(number) for number in range(FILE_COUNT)]
    top.mkdir()
    for name in names if kind != "newer" else []:
        (top / name).write_text("good\n")
    subprocess.run(["holdfast", "clone", "--read-only", top, f"{top}-then"], check=True)
    for name in names:
        (top / name).write_text("a mistake\n")
    subprocess.run(["holdfast", "backup"], check=True)

    def save(name):
        time.sleep(random.random() / 8)
        began = time.monotonic()
        with open(of_writers / name, mode) as file:
            file.write("work\n")
        return time.monotonic() - began

    command = ["holdfast", "undo", top, "--at", f"{top}-then", "--yes"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as undo, ThreadPoolExecutor(FILE_COUNT) as pool:
        assert undo.stdout.readline().startswith(b"To undo this")
        durations = dict(zip(names, pool.map(save, names), strict=True))
        undo.communicate()
    # Undo watches a removed file only for a moment.
    checked = [top / name for name in names if kind != "newer" or durations[name] < 0.25]
    lost = [path.name for path in checked if not path.exists() or "work" not in path.read_text()]
    assert not lost, f"{kind}: {lost}"


race("appended", "a")
race("overwritten", "w")
race("newer", "w")
