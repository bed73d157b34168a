"""Redis, PostgreSQL and a logger work while a job fills and empties their disk. The same is demanded of ext4."""

import errno
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path


def places(scene):
    """Where the services and the job see the disk."""
    if scene.name == "ext4":
        disk, image = scene.top / "disk", scene.top / "image"
        disk.mkdir()
        scene.run("mkfs.ext4", "-q", "-m0", image, "160M")
        scene.run("mount", "-o", "loop", image, disk)
        scene.callback(scene.run, "umount", "-l", disk)
        return disk, disk
    here, there = scene.mount("services") / "d", scene.mount("job") / "d"
    there.mkdir()
    limit = ["config", scene.meta] if scene.name == "volume" else ["quota", "set", scene.meta, "/d"]
    scene.run("holdfast", *limit, "--capacity", "128MiB")
    return here, there


def until(is_so, what):
    deadline = time.monotonic() + 120
    while not is_so():
        assert time.monotonic() < deadline, what
        time.sleep(0.1)


def output(*words, **options):
    return subprocess.run(words, capture_output=True, text=True, check=False, **options).stdout.strip()


class Logger:
    def __init__(self, scene, place):
        self.log, self.accepted = os.open(place / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND), b""

    def step(self):
        line = f"{len(self.accepted):999}\n".encode()
        try:
            self.accepted += line[: os.write(self.log, line)]
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            return False
        os.close(os.dup(self.log))
        return True

    def has_all(self, elsewhere, count):
        os.close(self.log)
        return (elsewhere / "log").read_bytes() == self.accepted


class Redis:
    def __init__(self, scene, place):
        self.scene, self.socket = scene, scene.top / "redis"
        self.start(place)

    def start(self, place):
        flags = ["--port", "0", "--unixsocket", self.socket, "--appendonly", "yes", "--save", "", "--dir", place]
        self.server = self.scene.start("redis-server", *flags, "--logfile", self.scene.log("redis"))
        until(lambda: self.ask("ping") == "PONG", "Redis starts")

    def ask(self, *words):
        return output("redis-cli", "-s", self.socket, *words)

    def step(self):
        return self.ask("rpush", "list", "x" * 1000).isdigit()

    def has_all(self, elsewhere, count):
        self.server.terminate()
        assert self.server.wait() == 0
        self.start(elsewhere)
        return self.ask("llen", "list") == str(count)


class Postgres:
    def __init__(self, scene, place):
        self.scene, self.socket = scene, scene.top / "postgres"
        path = f"{max(Path('/usr/lib/postgresql').glob('*/bin'))}:/usr/bin"
        self.user = {"user": "postgres", "cwd": "/", "env": {"PATH": path, "PGHOST": str(self.socket)}}
        scene.run("install", "-d", "-o", "postgres", "-m", "700", self.socket, place / "pg")
        scene.run("initdb", "-D", place / "pg", "--data-checksums", "--auth=trust", "--no-sync", **self.user)
        self.start(place)
        self.ask("create table t (pad text)")
        # Without room for a new segment of its log, it ends on every filesystem.
        self.ask("select pg_switch_wal()")
        self.ask("checkpoint")

    def start(self, place):
        with self.scene.log("postgres").open("a") as log:
            flags = ["-D", place / "pg", "-h", "", "-k", self.socket, "-c", "restart_after_crash=off"]
            self.server = self.scene.start("postgres", *flags, stderr=log, **self.user)
        until(lambda: self.ask("select 1") == "1", "PostgreSQL starts")

    def ask(self, statement):
        return output("psql", "-XAtc", statement, **self.user)

    def step(self):
        return self.ask("insert into t values (repeat('x', 1900))") == "INSERT 0 1"

    def has_all(self, elsewhere, count):
        self.server.terminate()
        assert self.server.wait() == 0
        self.start(elsewhere)
        return self.ask("select count(*) from t") == str(count)


def run(scene):
    here, there = places(scene)
    services, stop = [kind(scene, here) for kind in (Postgres, Redis, Logger)], threading.Event()
    outcomes = [[] for _ in services]

    def work(service, outcomes):
        while not stop.wait(0.1):
            outcomes.append(service.step())

    with ThreadPoolExecutor() as pool:
        workers = pool.map(work, services, outcomes)
        try:
            for _ in range(int(os.environ.get("ROUNDS", "50"))):
                output("dd", "if=/dev/zero", f"of={there}/huge", "bs=1M")
                time.sleep(1.5)
                (there / "huge").unlink()
                for own, begun in [(own, len(own)) for own in outcomes]:
                    until(lambda own=own, begun=begun: any(own[begun + 1 :]), "each service goes on")
        finally:
            stop.set()
            list(workers)
    for service, own in zip(services, outcomes, strict=True):
        print(f"{type(service).__name__}: {sum(own)} done, {len(own) - sum(own)} refused")
        assert service.has_all(there, sum(own))
    assert not all(map(all, outcomes)), "the disk was never full"
