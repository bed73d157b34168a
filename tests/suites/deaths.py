"""Databases and git on a mount whose server is killed again and again. Each program notes outside the mount what it
was told is committed, and another mount must have all of that. Without --may-fail, no program may see an error.

A program ends after its first error and is started again, as a service would be.
"""

import argparse
import ctypes
import ctypes.util
import itertools
import multiprocessing
import os
import signal
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

ROWS = 500
# A server that has served for less than a second counts towards the end of its mount.
KILLS_EVERY_S = 1.3
PATIENCE_S = 200


def run(*words: object, text: str = "") -> str:
    done = subprocess.run(list(map(str, words)), input=text, text=True, capture_output=True, cwd="/", check=False)
    if done.returncode != 0:
        raise OSError(f"{words}: {done.stderr}")
    return done.stdout


class Sqlite:
    """Each commit also moves 1 between two rows, so that checkpoints overwrite pages."""

    writers = 2

    def __init__(self, mode: str):
        self.mode = mode

    def prepare(self, home: Path) -> None:
        with closing(sqlite3.connect(home / "db")) as db:
            db.executescript(f"""pragma journal_mode={self.mode}; create table done(id primary key);
                create table t(id integer primary key, n, pad); insert into t with recursive ids(id) as
                (select 0 union all select id + 1 from ids limit {ROWS}) select id, 0, randomblob(500) from ids""")

    def commit(self, home: Path, ids: Iterator[int]) -> Iterator[int]:
        with closing(sqlite3.connect(home / "db", timeout=PATIENCE_S, isolation_level=None)) as db:
            db.executescript("pragma synchronous=full; pragma wal_autocheckpoint=20")
            for number in ids:
                db.executescript(f"""begin immediate; insert into done values({number});
                    update t set n = n + 1, pad = randomblob(500) where id = {number * 7 % ROWS};
                    update t set n = n - 1 where id = {number * 31 % ROWS}; commit""")
                yield number

    def found(self, home: Path) -> set[int]:
        with closing(sqlite3.connect(home / "db", timeout=PATIENCE_S)) as db:
            assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
            done = {number for (number,) in db.execute("select id from done")}
            wanted = [0] * ROWS
            for number in done:
                wanted[number * 7 % ROWS] += 1
                wanted[number * 31 % ROWS] -= 1
            assert [n for (n,) in db.execute("select n from t order by id")] == wanted, "an update is lost"
            return done


class Git:
    writers = 1

    def git(self, home: Path, *words: str) -> str:
        settings = ["user.name=a", "user.email=a@example.org", "core.fsync=all", "gc.auto=100", "gc.autoDetach=false"]
        return run("git", "-C", home, *(word for setting in settings for word in ("-c", setting)), *words)

    def prepare(self, home: Path) -> None:
        self.git(home, "init", "-q")

    def commit(self, home: Path, ids: Iterator[int]) -> Iterator[int]:
        for lock in (home / ".git").rglob("*.lock"):
            lock.unlink()
        for number in ids:
            (home / f"f{number % 7}").write_text(f"{number}\n" * (number % 40 * 500 + 1))
            self.git(home, "add", ".")
            self.git(home, "commit", "-qm", str(number))
            yield number

    def found(self, home: Path) -> set[int]:
        self.git(home, "fsck", "--strict")
        return {int(line) for line in self.git(home, "log", "--format=%s").split()}


class Rocksdb:
    """Its memtable is small, so that it flushes and compacts all the time."""

    writers = 1

    def call(self, name: str, *args: object, fails: bool = False) -> ctypes.c_void_p:
        function, error = getattr(self.library, f"rocksdb_{name}"), ctypes.c_char_p()
        function.restype = ctypes.c_void_p
        result = function(*args, *([ctypes.byref(error)] if fails else []))
        if error.value:
            raise OSError(error.value.decode())
        return ctypes.c_void_p(result)

    def prepare(self, home: Path) -> None:
        self.library = ctypes.CDLL(ctypes.util.find_library("rocksdb") or sys.exit("install librocksdb-dev"))

    def open(self, home: Path) -> ctypes.c_void_p:
        options = self.call("options_create")
        self.call("options_set_create_if_missing", options, 1)
        self.call("options_set_write_buffer_size", options, ctypes.c_size_t(256 << 10))
        return self.call("open", options, bytes(home), fails=True)

    def commit(self, home: Path, ids: Iterator[int]) -> Iterator[int]:
        db, how = self.open(home), self.call("writeoptions_create")
        self.call("writeoptions_set_sync", how, 1)
        for number in ids:
            key, value = b"%d" % number, os.urandom(2000)
            self.call("put", db, how, key, ctypes.c_size_t(len(key)), value, ctypes.c_size_t(len(value)), fails=True)
            yield number
        self.call("close", db)

    def found(self, home: Path) -> set[int]:
        db, found, size = self.open(home), set(), ctypes.c_size_t()
        keys = self.call("create_iterator", db, self.call("readoptions_create"))
        self.call("iter_seek_to_first", keys)
        while self.library.rocksdb_iter_valid(keys) & 1:
            found.add(int(ctypes.string_at(self.call("iter_key", keys, ctypes.byref(size)), size.value)))
            self.call("iter_next", keys)
        self.call("iter_get_error", keys, fails=True)
        self.call("iter_destroy", keys)
        self.call("close", db)
        return found


class Postgres:
    """It is stopped without a checkpoint, so the other mount recovers from the log."""

    writers = 1

    def words(self, program: str, *words: object) -> list[str]:
        path = max(Path("/usr/lib/postgresql").glob(f"*/bin/{program}"))
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]
        return [*user, "env", f"PGHOST={self.sockets.name}", "PGDATABASE=postgres", *map(str, [path, *words])]

    def start(self, home: Path) -> None:
        options = f"-h '' -k {self.sockets.name} -c shared_buffers=1MB -c checkpoint_timeout=30"
        log = f"{self.sockets.name}/log"
        run(*self.words("pg_ctl", "start", "-w", "-t", PATIENCE_S, "-D", home, "-l", log, "-o", options))

    def stop(self, home: Path, mode: str) -> None:
        run(*self.words("pg_ctl", "stop", "-w", "-t", PATIENCE_S, "-m", mode, "-D", home))

    def prepare(self, home: Path) -> None:
        self.sockets = tempfile.TemporaryDirectory()
        run("chown", "postgres", home, self.sockets.name)
        run(*self.words("initdb", "-D", home, "--data-checksums", "--auth=trust", "--no-locale"))
        table = "create extension amcheck; create table done(id bigint primary key, pad text)"
        run(*self.words("postgres", "--single", "-D", home, "postgres"), text=table)

    def commit(self, home: Path, ids: Iterator[int]) -> Iterator[int]:
        self.start(home)
        try:
            words, pipe = self.words("psql", "-XAtq", "-v", "ON_ERROR_STOP=1"), subprocess.PIPE
            with subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True, cwd="/") as psql:
                for number in ids:
                    insert = f"insert into done values({number}, repeat(md5('{number}'), 50)); select {number};"
                    print(insert, "checkpoint;" * (number % 500 < 4), file=psql.stdin, flush=True)
                    yield int(psql.stdout.readline())
        finally:
            self.stop(home, "immediate")

    def found(self, home: Path) -> set[int]:
        self.start(home)
        try:
            run(*self.words("pg_amcheck", "--heapallindexed", "postgres"))
            return set(map(int, run(*self.words("psql", "-XAtqc", "select id from done")).split()))
        finally:
            self.stop(home, "fast")


PROGRAMS = {
    "sqlite-wal": Sqlite("wal"),
    "sqlite-journal": Sqlite("delete"),
    "git": Git(),
    "rocksdb": Rocksdb(),
    "postgres": Postgres(),
}


class Writer:
    """One process at a time. Each life has numbers of its own."""

    lives = itertools.count(1)

    def __init__(self, name: str, home: Path, acked: Path, stop: Path):
        self.name, self.home, self.acked, self.stop, self.errors = name, home, acked, stop, 0
        acked.touch()
        self.start()

    def start(self) -> None:
        self.process = multiprocessing.Process(target=self.write, args=(next(self.lives) * 10**7,), daemon=True)
        self.process.start()

    def write(self, first: int) -> None:
        ids = itertools.takewhile(lambda _: not self.stop.exists(), itertools.count(first))
        with self.acked.open("a", buffering=1) as acked:
            for number in PROGRAMS[self.name].commit(self.home, ids):
                print(number, file=acked)
                time.sleep(0.01)

    def look(self) -> None:
        if self.process.exitcode not in (None, 0):
            self.errors += 1
            self.start()


def wait_until(is_done: Callable[[], bool], writers: list[Writer], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not is_done():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        for writer in writers:
            writer.look()
        time.sleep(0.05)


def kill(mount: Path, writers: list[Writer]) -> None:
    """Each program has committed something since the last kill."""
    sizes = {writer.name: acked_bytes(writers, writer.name) for writer in writers}
    server = os.getxattr(mount, "system.holdfast.daemon")
    time.sleep(KILLS_EVERY_S)
    wait_until(lambda: all(acked_bytes(writers, name) > size for name, size in sizes.items()), writers, "commits")
    os.kill(int(server), signal.SIGKILL)
    wait_until(lambda: os.getxattr(mount, "system.holdfast.daemon") != server, writers, "the next server")


def acked_bytes(writers: list[Writer], name: str) -> int:
    return sum(writer.acked.stat().st_size for writer in writers if writer.name == name)


def main(local: Path) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dir", type=Path, help="a new directory on the mount that is killed")
    parser.add_argument("seen", type=Path, help="the same directory on another mount")
    parser.add_argument("kills", type=int)
    parser.add_argument("programs", nargs="+", choices=PROGRAMS)
    parser.add_argument("--may-fail", action="store_true", help="for --writeback, where others want the directories")
    args, writers = parser.parse_args(), []
    for name in args.programs:
        (args.dir / name).mkdir(parents=True)
        PROGRAMS[name].prepare(args.dir / name)
    run("sync", args.dir)
    for name in args.programs:
        for number in range(PROGRAMS[name].writers):
            writers.append(Writer(name, args.dir / name, local / f"{name}.{number}", local / "stop"))
    mount = next(above for above in args.dir.parents if above.is_mount())
    try:
        for _ in range(args.kills):
            kill(mount, writers)
    finally:
        (local / "stop").touch()
        wait_until(lambda: all(writer.process.exitcode == 0 for writer in writers), writers, "the end")
    for name in args.programs:
        own = [writer for writer in writers if writer.name == name]
        acked = {int(line) for writer in own for line in writer.acked.read_text().split()}
        missing, errors = acked - PROGRAMS[name].found(args.seen / name), sum(writer.errors for writer in own)
        print(f"{name}: {args.kills} kills, {len(acked)} commits, {len(missing)} missing, {errors} errors", flush=True)
        assert not missing and (args.may_fail or errors == 0), sorted(missing)[:10]


multiprocessing.set_start_method("fork")
with tempfile.TemporaryDirectory() as scratch:
    main(Path(scratch))
