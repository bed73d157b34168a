"""Real programs that read cold from the distant store of cold.py: their seconds, and the MiB that the store sends."""
import os
import shutil
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cold import MIB, FarStore
from systems import Holdfast, JuiceFS, run, say
from work import timed

PACKAGES = ["numpy", "pandas", "duckdb", "pymilvus", "milvus-lite"]
PACKING_S = 20

# Runs on the local disk. The files are then copied to each system.
MAKE = """
import duckdb, numpy, os, sqlite3, zipfile
dice = numpy.random.default_rng(1)
numpy.save("array.npy", dice.random((65536, 1024)))
columns = ", ".join(f"random() as c{number}" for number in range(16))
duckdb.sql(f"copy (select {columns} from range(4000000)) to 'table.parquet'")
os.mkdir("photos")
with zipfile.ZipFile("photos.zip", "w") as archive:
    for number in range(500):
        with open(f"photos/{number:03}.jpg", "wb") as photo:
            photo.write(dice.bytes(dice.integers(100_000, 500_000)))
        archive.write(photo.name)
with sqlite3.connect("rows.db") as rows:
    rows.execute("create table t (id integer primary key, text)")
    rows.executemany("insert into t values (?, ?)", ((number, dice.bytes(1000)) for number in range(250_000)))
"""
# Runs on each system.
INSERT = """
import numpy, pymilvus
client, dice = pymilvus.MilvusClient("vectors.db"), numpy.random.default_rng(1)
client.create_collection("c", dimension=1536)
for start in range(0, 10_000, 2000):
    client.insert("c", [{"id": start + at, "vector": row} for at, row in enumerate(dice.random((2000, 1536), "f"))])
client.flush("c")
client.close()
"""
SEARCH = """
import numpy, pymilvus
client, first = pymilvus.MilvusClient("vectors.db"), numpy.random.default_rng(1).random((1, 1536), "f")
client.load_collection("c")
assert len(client.search("c", first, limit=10)[0]) == 10
client.close()
"""
LOOK_UP = """
import random, sqlite3
rows = sqlite3.connect("rows.db")
for number in random.Random(1).sample(range(250_000), 100):
    assert rows.execute("select text from t where id = ?", (number,)).fetchone()
"""
SUM = "import duckdb; duckdb.sql(\"select sum(c3 * c11) from 'table.parquet'\").show()"
READERS = {
    "numpy.load with mmap: the sum of 512 MiB": ["python", "-c", "import numpy; numpy.load('array.npy', 'r').sum()"],
    "DuckDB: 2 of 16 columns of 490 MiB of Parquet": ["python", "-c", SUM],
    "tar c of 500 files, 143 MiB": ["sh", "-c", "tar c photos | wc -c"],
    "rsync of them": ["sh", "-c", 'rsync -r photos "$PEERS_DIR/copy" && rm -r "$PEERS_DIR/copy"'],
    "sha256sum * of them": ["sh", "-c", "sha256sum photos/*"],
    "a zip file of them, tested": ["python", "-m", "zipfile", "-t", "photos.zip"],
    "head -c 100 * of them": ["sh", "-c", "head -c 100 photos/* | wc -c"],
    "file * of them": ["sh", "-c", "file photos/*"],
    "import pandas": ["sh", "-c", "PYTHONPATH=site python -S -c 'import pandas'"],
    "SQLite: 100 rows of 250 MiB": ["python", "-c", LOOK_UP],
    "Milvus Lite: start and first search in 10 000 vectors": ["python", "-c", SEARCH],
}


class HoldfastPlain(Holdfast):
    name = "Holdfast, no read-ahead"
    options = ["--read-ahead", "0"]  # noqa: RUF012


def prepare(base: Path) -> tuple[Path, dict[str, str]]:
    """Makes the files on the local disk. Also returns the environment of the programs."""
    venv, files = base / "readers-venv", base / "readers-files"
    environment = {**os.environ, "PATH": f"{venv}/bin:{os.environ['PATH']}"}
    run(sys.executable, "-m", "venv", venv)
    run("pip", "install", "--quiet", *PACKAGES, env=environment)
    run("pip", "install", "--quiet", "--target", files / "site", "pandas", env=environment)
    shutil.rmtree(files / "site/pandas/tests", ignore_errors=True)
    run("python", "-c", MAKE, cwd=files, env=environment)
    return files, environment


def copy_tree(files: Path, top: Path) -> None:
    def copy(path: Path) -> None:
        target = top / path.relative_to(files)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(path, target)

    with ThreadPoolExecutor(32) as pool:
        list(pool.map(copy, sorted(path for path in files.rglob("*") if path.is_file())))


def await_packing(store: FarStore) -> None:
    """Returns when no small file waits in the metadata any more."""
    before = None
    while (objects := set(store.directory.rglob("*"))) != before:
        before = objects
        time.sleep(PACKING_S)


def measure(base: Path, delay_ms: int, rounds: int, words: list[str]) -> dict[str, dict[str, str]]:
    """A column for each system whose name has one of the words."""
    table: dict[str, dict[str, str]] = {}
    files, environment = prepare(base)
    kinds: list[type[Holdfast | JuiceFS]] = [Holdfast, HoldfastPlain, JuiceFS]
    for number, kind in enumerate(kind for kind in kinds if any(word in kind.name.lower() for word in words)):
        store = FarStore(delay_ms)
        system = kind(base, store, f"readers{number}")
        copy_tree(files, system.mount_point)
        run("python", "-c", INSERT, cwd=system.mount_point, env=environment)
        await_packing(store)
        column = table[kind.name] = {}
        for name, command in READERS.items():
            say(f"readers: {kind.name}: {name}")
            runs = []
            # The others take minutes for a round.
            for _ in range(rounds if kind is Holdfast else 1):
                system.mount_anew()
                store.sent_bytes()
                seconds = timed(partial(run, *command, cwd=system.mount_point, env=environment))
                # Prefetches that are still under way count too.
                time.sleep(0.5)
                runs.append((seconds, store.sent_bytes() / MIB))
            column[name] = "{:.1f} s, {:.0f} MiB".format(*map(statistics.median, zip(*runs, strict=True)))
        system.end()
        store.stop()
    return table
