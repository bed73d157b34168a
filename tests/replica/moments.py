"""A seed draws work on a volume and on a local disk, with clones, compaction and failovers, beside SQLite.

Afterwards, the mount of a random moment must equal the local disk after one of the operations around that time, and
its database must be whole. Every tenth moment is compared with a restore, too.

HOLDFAST_SEED is the seed, and HOLDFAST_ROUNDS the number of moments and of seconds. The programs come from PATH.
"""

import contextlib
import hashlib
import os
import random
import re
import shutil
import sqlite3
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

from judge import free_addresses

# A state is saved after about two seconds. A failover on a busy machine adds to that.
LAG_MAX_S = 45
FILES_MAX = 60
MODEL = Path("model")
TREE = Path("live/tree")


def run(*words):
    return subprocess.run(words, check=True, text=True, stdout=subprocess.PIPE).stdout


@contextlib.contextmanager
def mounted(volume, point, *flags):
    Path(point).mkdir(exist_ok=True)
    said = run("holdfast", "mount", volume, point, "-d", "--log", f"{point}.log", *flags)
    try:
        yield said
    finally:
        run("holdfast", "umount", point)


def start(*words):
    with open("processes.log", "a") as log:
        return subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *words], stdout=log, stderr=log)


class Cluster:
    def __init__(self):
        addresses = free_addresses(3)
        os.environ["HOLDFAST_CLUSTER"] = ",".join(addresses)
        self.peers = ",".join(f"{number}={address}" for number, address in enumerate(addresses, 1))
        self.nodes = {number: self.start(number) for number in "123"}
        run("holdfast", "cluster", "wait")

    def start(self, number):
        flags = ["--id", number, "--peers", self.peers, "--data-dir", f"node{number}", "--admin-listen", "off"]
        return start("metad", *flags, *(["--init"] if number == "1" else []))

    def kill_leader(self):
        run("holdfast", "cluster", "wait")
        number = re.search(r"(?mi)^\W*(\d)\s.*\bleader\b", run("holdfast", "cluster", "status"))[1]
        self.nodes[number].kill()
        self.nodes[number].wait()
        self.nodes[number] = self.start(number)


def digest(top):
    found = hashlib.sha1()
    for path in sorted(top.rglob("*")):
        stat = path.lstat()
        xattrs = [(name, os.getxattr(path, name)) for name in sorted(os.listxattr(path))]
        found.update(repr((path.relative_to(top), stat.st_mode, xattrs)).encode())
        if path.is_file():
            found.update(repr((stat.st_nlink, stat.st_size)).encode() + path.read_bytes())
    return found.digest()


def write(path, offset, data):
    with open(path, "r+b", buffering=0) as file:
        os.pwrite(file.fileno(), data, offset)


def clone(source, target):
    run(*(["cp", "-a"] if source.is_relative_to(MODEL) else ["holdfast", "clone"]), source, target)


def operation(dice, number):
    """One atomic change, as a function of the top of a tree."""
    paths = [path.relative_to(MODEL) for path in sorted(MODEL.rglob("*"))]
    files = [path for path in paths if (MODEL / path).is_file()]
    directory = dice.choice([path for path in paths if path not in files])
    new = directory / f"n{number}"
    if len(files) < 3:
        return lambda top: (top / new).touch()
    file, other = dice.sample(files, 2)
    data = dice.randbytes(dice.choice([9, 3_000, 70_000]))
    offset = dice.choice([0, dice.randrange(100_000)])
    mode = dice.randrange(0o1000)
    changes = [lambda top: write(top / file, offset, data)] * 8 + [
        lambda top: os.truncate(top / file, offset),
        lambda top: (top / file).chmod(mode),
        lambda top: os.setxattr(top / file, "user.tag", data[:20]),
        lambda top: (top / file).rename(top / new),
        lambda top: (top / file).rename(top / other),
        lambda top: (top / file).unlink(),
    ]
    if len(files) < FILES_MAX:
        changes += [lambda top: (top / new).touch()] * 2 + [lambda top: os.link(top / file, top / new)]
    if len(files) < FILES_MAX and dice.random() < 0.3:
        changes.append(lambda top: clone(top / directory, top / new.name))
    return dice.choice(changes)


def transfer(is_over):
    """Each transaction keeps the sum at 0."""
    with contextlib.closing(sqlite3.connect("live/sqlite/db")) as database:
        while not is_over.wait(0.02):
            database.executescript(
                "begin; insert into t values (1, randomblob(300)); update t set x = x - 1 where rowid = 1; commit"
            )


def work(cluster, dice, seconds):
    """Returns each state of the local disk, with the time before the volume got it."""
    states = [(time.time(), digest(MODEL))]
    end = time.time() + seconds
    while time.time() < end:
        change = operation(dice, len(states))
        change(MODEL)
        states.append((time.time(), digest(MODEL)))
        change(TREE)
        if len(states) % 60 == 5:
            run("holdfast", "compact", TREE)
        if len(states) % 150 == 10:
            cluster.kill_leader()
        time.sleep(0.1)
    return states


def check(moment, states, restores):
    at = datetime.fromtimestamp(moment, UTC).isoformat()
    with mounted("vol", "then", "--at", at, "--storage", "file", "--bucket", "bucket") as said:
        earlier = [state for began, state in states if began <= moment - LAG_MAX_S]
        near = [state for began, state in states if moment - LAG_MAX_S < began <= moment + 1]
        found = digest(Path("then/tree"))
        assert found in earlier[-2:] + near, f"{at} is no state of that time"
        shutil.rmtree("copy", ignore_errors=True)
        shutil.copytree("then/sqlite", "copy")
        assert run("sqlite3", "copy/db", "pragma integrity_check; select sum(x) from t") == "ok\n0\n", at
        if restores:
            # A failover leaves a gap in the backups, and a restore refuses the times in it.
            saved = re.search(r"as it was at (\S+)", said)[1]
            run("holdfast", "restore", "vol", "--as", "drill", "--at", saved)
            with mounted("drill", "drill"):
                assert not run("rsync", "--dry-run", "--checksum", "--delete", "-iaHAX", "then/", "drill/"), at
            run("holdfast", "destroy", "drill", "--confirm", "drill")
    return found


def main():
    dice = random.Random(int(os.environ.get("HOLDFAST_SEED", "0")))
    rounds = int(os.environ.get("HOLDFAST_ROUNDS", "4"))
    os.environ.pop("HOLDFAST_META", None)
    cluster = Cluster()
    run("holdfast", "format", "vol", "--storage", "file", "--no-sync", "--bucket", "bucket", "--trash-days", "0")
    with mounted("vol", "live"), ThreadPoolExecutor() as threads:
        for directory in (MODEL / "first", TREE / "first", Path("live/sqlite")):
            directory.mkdir(parents=True)
        run("sqlite3", "live/sqlite/db", "create table t(x, pad); insert into t values (0, '')")
        follower = start("holdfast", "backup", "vol", "--follow")
        while not run("holdfast", "backup", "vol", "--list"):
            time.sleep(0.2)
        is_over = threading.Event()
        writer = threads.submit(transfer, is_over)
        try:
            states = work(cluster, dice, rounds)
        finally:
            is_over.set()
        writer.result()
        follower.terminate()
        follower.wait()
    moments = [dice.randint(int(states[0][0]), int(states[-1][0])) for _ in range(rounds)]
    seen = {check(moment, states, number % 10 == 0) for number, moment in enumerate(moments)}
    print(f"{len(states)} operations, {rounds} moments, {len(seen)} different states")


if __name__ == "__main__":
    main()
