"""What peers.py measures: each function works in a directory of a mounted system, and returns figures by row."""
import itertools
import json
import os
import random
import shutil
import sqlite3
import statistics
import subprocess
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

from systems import ROOT, run

PAGE = 4096
SECONDS = 5
SETTLE_SECONDS = 3


def milliseconds(took):
    took = sorted(took)
    return f"{took[len(took) // 2] * 1e3:.1f} / {took[len(took) * 99 // 100] * 1e3:.1f}"


def timed(call):
    begun = time.monotonic()
    call()
    return time.monotonic() - begun


def for_a_while(call, seconds=SECONDS):
    """How long each call took."""
    end = time.monotonic() + seconds
    took = []
    while time.monotonic() < end:
        took.append(timed(call))
    return took


# ---- single operations -----------------------------------------------------------------------------------------------

def operations(system, _, count):
    """Operations a second by 1 / 4 / 16 workers, by `holdfast bench`."""
    rows = {}
    found = json.loads(run("holdfast", "bench", system.mount_point, "--size", 0, "--small-files", count, "--json"))
    for row in found["results"]:
        rows.setdefault(row["test"] + ", a second", []).append(f"{row['ops_per_second']:.0f}")
    return {name: " / ".join(rates) for name, rates in rows.items()}


def large_file(systems: list[Any], rounds: int) -> list[dict[str, str]]:
    """MiB/s for 1 GiB on each system. They take turns, and no read finds the store's files in the kernel's cache."""
    flags = ["--size", "1GiB", "--small-files", 1, "--procs", 1, "--drop-caches", "--json"]
    rates: list[dict[str, list[float]]] = [{} for _ in systems]
    for _ in range(rounds):
        for system, rows in zip(systems, rates):
            time.sleep(SETTLE_SECONDS)
            os.sync()
            for row in json.loads(run("holdfast", "bench", system.mount_point, *flags))["results"]:
                if row.get("mib_per_second"):
                    rows.setdefault(row["test"] + ", MiB/s: median (range)", []).append(row["mib_per_second"])
    return [{name: median_and_range(values) for name, values in rows.items()} for rows in rates]


def median_and_range(values: list[float]) -> str:
    return f"{statistics.median(values):.0f} ({min(values):.0f} to {max(values):.0f})"


# ---- everyday work ---------------------------------------------------------------------------------------------------

def everyday(systems: list[Any], rounds: int, package_rounds: int) -> list[dict[str, str]]:
    """Medians of `everyday_round` for each system. They take turns, because the speed of a machine drifts."""
    took: list[dict[str, list[float]]] = [{} for _ in systems]
    for number in range(rounds):
        for system, rows in zip(systems, took):
            # The system before may still upload or delete objects.
            time.sleep(SETTLE_SECONDS)
            os.sync()
            for name, seconds in everyday_round(system, number < package_rounds).items():
                rows.setdefault(name, []).append(seconds)
    return [{name: f"{statistics.median(seconds):.2f}" for name, seconds in rows.items()} for rows in took]


def everyday_round(system: Any, has_packages: bool) -> dict[str, float]:
    """Seconds for work on the 1 200 small files, for git, and for tools that write many files."""
    place = system.mount_point / "everyday"
    sources, archive = tree_of_files()
    packages, npm = (packages_of_pandas(), packages_of_npm()) if has_packages else (None, None)
    took = {}

    def row(name, command):
        took[f"{name}, s"] = timed(lambda: run("sh", "-c", command, cwd=place))

    place.mkdir()
    row("tar xf", f"tar xf {archive}")
    row("cp -r", "cp -r tree copy")
    row("ls -lR", "ls -lR tree")
    row("du", "du -s tree")
    row("diff -r with a local copy", f"diff -r tree {sources}")
    row("rm -rf", "rm -rf copy")
    row("git clone", f"git clone --quiet --no-local file://{ROOT} clone")
    run("git", "status", cwd=place / "clone")
    row("git status, warm", "git -C clone status")
    if packages:
        row("pip install pandas", f"pip install --quiet --no-index --find-links {packages} --target site pandas")
    if npm:
        (place / "many").mkdir()
        for name in ("package.json", "package-lock.json"):
            shutil.copy(npm / name, place / "many")
        row("npm install of 398 packages", f"cd many && npm ci --prefer-offline --cache {npm}/cache {NPM_FLAGS}")
    make_crate(place / "small")
    row("cargo build of a small crate", "cd small && cargo build --quiet")
    shutil.rmtree(place)
    return took


def make_crate(place):
    """A program with a workspace of its own, because one of the directories above has another."""
    (place / "src").mkdir(parents=True)
    (place / "src/main.rs").write_text('fn main() { println!("{:?}", std::env::args()); }\n')
    (place / "Cargo.toml").write_text('[package]\nname = "small"\nedition = "2024"\n[workspace]\n')


def packages_of_pandas():
    """A local directory with pandas and what it needs, so that no network counts."""
    packages = Path(os.environ["PEERS_DIR"]) / "packages"
    if not packages.exists():
        run("pip", "download", "--quiet", "--only-binary", ":all:", "--dest", packages, "pandas")
    return packages


NPM_FLAGS = "--ignore-scripts --no-audit --no-fund --loglevel error"


def packages_of_npm():
    """A local directory with a list of packages and a cache of them. None: this machine has no npm."""
    if not shutil.which("npm"):
        return None
    place = Path(os.environ["PEERS_DIR"]) / "npm"
    if not (place / "package-lock.json").exists():
        place.mkdir(exist_ok=True)
        wanted = {"webpack": "^5", "webpack-cli": "^5", "eslint": "^8", "jest": "^29"}
        (place / "package.json").write_text(json.dumps({"name": "many", "private": True, "dependencies": wanted}))
        run("npm", "install", "--cache", place / "cache", *NPM_FLAGS.split(), cwd=place)
    return place


def tree_of_files():
    """A local directory with 1 200 files of 1 to 30 KiB, and its archive."""
    base = Path(os.environ["PEERS_DIR"])
    tree, archive = base / "tree", base / "tree.tar"
    if not archive.exists():
        dice = random.Random(1)
        for index in range(1200):
            path = tree / f"directory{index // 30}" / f"file{index}"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(dice.randbytes(dice.randrange(1 << 10, 30 << 10)))
        run("tar", "cf", archive, "-C", base, "tree")
    return tree, archive


# ---- small data ------------------------------------------------------------------------------------------------------

def synced_appends(system, _):
    with open(system.mount_point / "log", "wb", buffering=0) as log:
        def append():
            log.write(os.urandom(PAGE))
            os.fsync(log.fileno())
        return {"4 KiB appended and synced, ms, p50 / p99": milliseconds(for_a_while(append))}


def make_files(directory, first, count):
    for index in range(first, first + count):
        with open(f"{directory}/{index:06}", "wb") as file:
            file.write(index.to_bytes(8, "little") * (PAGE // 8))


def one_writer(system, _):
    place = system.mount_point / "one"
    place.mkdir()
    numbers = itertools.count()
    took = for_a_while(lambda: make_files(place, next(numbers), 1))
    return {"create + write 4 KiB + close by one process, a second": f"{1 / statistics.mean(took):.0f}"}


def one_creator(system: Any, _: object) -> dict[str, str]:
    place = system.mount_point / "empty"
    place.mkdir()
    numbers = itertools.count()
    took = for_a_while(lambda: os.close(os.open(f"{place}/{next(numbers)}", os.O_CREAT | os.O_WRONLY)), seconds=2)
    return {"create + close by one process, a second": f"{1 / statistics.mean(took):.0f}"}


def many_files(system, store, count):
    """What many files of 4 KiB cost, made by 16 processes and then read in order on a new mount."""
    place = system.mount_point / "many"
    place.mkdir()
    share = int(count * system.share_of_files) // 16
    thousands = share * 16 / 1000
    before = store.counts()
    with ProcessPoolExecutor(16) as pool:
        made = timed(lambda: list(pool.map(make_files, [place] * 16, range(0, share * 16, share), [share] * 16)))
    # Holdfast writes objects later.
    puts = settled(store).get("PutObject", 0) - before.get("PutObject", 0)
    system.mount_anew()
    before = store.counts().get("GetObject", 0)

    def read():
        for index in range(share * 16):
            if (place / f"{index:06}").read_bytes()[:8] != index.to_bytes(8, "little"):
                raise SystemExit(f"{place}/{index:06} is not what was written")

    took = timed(read)
    gets = store.counts().get("GetObject", 0) - before
    return {
        "small files that were made": f"{share * 16}",
        "for 1000 of them: s, by 16 processes": f"{made / thousands:.1f}",
        "for 1000 of them: PUTs": f"{puts / thousands:.1f}",
        "for 1000 of them: s, read in order on a new mount": f"{took / thousands:.1f}",
        "for 1000 of them: GETs": f"{gets / thousands:.1f}",
    }


def settled(store):
    """The counts of the store after 20 s without a PUT."""
    counts, since = store.counts(), time.monotonic()
    while time.monotonic() < since + 20:
        new = store.counts()
        if new.get("PutObject") != counts.get("PutObject"):
            counts, since = new, time.monotonic()
    return counts


def random_reads(system, store, size_mib):
    """What a random read of 4 KiB fetches from a big file, on a new mount."""
    path = system.mount_point / "big"
    block = os.urandom(1 << 20)
    with open(path, "wb", buffering=0) as file:
        for index in range(size_mib):
            file.write(index.to_bytes(8, "little") + block[8:])
    system.mount_anew()
    before = store.counts().get("GetObject bytes", 0)
    dice = random.Random(2)
    file = os.open(path, os.O_RDONLY)
    took = for_a_while(lambda: os.pread(file, PAGE, dice.randrange(size_mib << 8) * PAGE), 10)
    os.close(file)
    fetched = (store.counts().get("GetObject bytes", 0) - before) / len(took) / 1024
    path.unlink()
    name = f"random 4 KiB reads of {size_mib} MiB, cold"
    return {f"{name}, ms, p50 / p99": milliseconds(took), f"{name}, KiB fetched for each": f"{fetched:.0f}"}


def names_beside_a_storm(system, _):
    """How long it takes to create an empty file while 8 processes write small files."""
    place = system.mount_point / "storm"
    place.mkdir()
    writers = []
    for index in range(8):
        (place / str(index)).mkdir()
        code = f"import sys; sys.path.insert(0, {str(Path(__file__).parent)!r}); import work; "
        writers.append(subprocess.Popen(["python3", "-c", code + f"work.make_files('{place}/{index}', 0, 10**6)"]))
    time.sleep(2)
    numbers = itertools.count()
    took = for_a_while(lambda: (place / f"empty{next(numbers)}").touch(), 10)
    for writer in writers:
        writer.kill()
        writer.wait()
    return {"create beside 8 writers of small files, ms, p50 / p99": milliseconds(took)}


# ---- databases -------------------------------------------------------------------------------------------------------

def sqlite(system, _):
    rows = {}
    for mode, synchronous in (("WAL", "NORMAL"), ("WAL", "FULL"), ("DELETE", "FULL")):
        path = system.mount_point / f"{mode}-{synchronous}.db"
        database = sqlite3.connect(path, isolation_level=None)
        database.execute(f"PRAGMA journal_mode = {mode}")
        database.execute(f"PRAGMA synchronous = {synchronous}")
        database.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, value INTEGER)")
        database.execute("INSERT INTO t VALUES (1, 0)")
        took = for_a_while(lambda: database.execute("UPDATE t SET value = value + 1 WHERE id = 1"))
        database.close()
        rows[f"SQLite, {mode}, synchronous={synchronous}: updates a second"] = f"{1 / statistics.mean(took):.0f}"
    return rows


def pgbench(system, _, seconds):
    """Transactions a second of PostgreSQL with four clients."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    data = system.mount_point / "postgres"
    data.mkdir(mode=0o700)
    shutil.chown(data, "postgres", "postgres")
    options = f"-c listen_addresses= -c unix_socket_directories=/tmp -p {54000 + os.getpid() % 1000}"

    def as_postgres(*command):
        port = str(54000 + os.getpid() % 1000)
        environment = {**os.environ, "PGHOST": "/tmp", "PGPORT": port, "PGDATABASE": "postgres"}
        return run("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", *command,
                   env=environment, cwd="/tmp")

    as_postgres(programs / "initdb", "-D", data, "--auth=trust", "--no-locale", "-E", "UTF8")
    as_postgres(programs / "pg_ctl", "-D", data, "-w", "-t", "300", "-l", "/dev/null", "-o", options, "start")
    as_postgres(programs / "pgbench", "-i", "-q", "-s", "5")
    told = as_postgres(programs / "pgbench", "-c", "4", "-j", "2", "-T", str(seconds))
    as_postgres(programs / "pg_ctl", "-D", data, "-w", "-t", "300", "-m", "fast", "stop")
    shutil.rmtree(data)
    rate = next(line.split()[2] for line in told.splitlines() if line.startswith("tps"))
    return {f"pgbench, 4 clients, {seconds} s: transactions a second": f"{float(rate):.0f}"}
