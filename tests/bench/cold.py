"""Cold reads from a distant store: what a job on a GPU machine asks of a filesystem, without the GPU."""
import atexit
import json
import mmap
import os
import random
import shutil
import socket
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Callable
from multiprocessing import Pool
from pathlib import Path

from systems import Holdfast, JuiceFS, run, say, wait_until

MIB = 1 << 20
PORT = 19100
MB_A_SECOND = 90
# The tensors of one layer, in the order in which a loader takes them, with their bytes.
TENSORS = {"q": 8 * MIB, "k": 2 * MIB, "v": 2 * MIB, "o": 8 * MIB, "gate": 22 * MIB, "up": 22 * MIB, "down": 22 * MIB,
           "norm": 16 << 10}
SIZES = {f"layers.{layer}.{name}": size for layer in range(12) for name, size in TENSORS.items()}
HEADER_BYTES = 9000
MODELS = ["model-1", "model-2"]
PICTURES = [f"pictures/{number // 500:02}/{number:05}.jpg" for number in range(6000)]


class FarStore:
    """tests/examples/far_store.rs. Its objects are in memory, so that dropping the kernel's pages leaves them."""

    def __init__(self, delay_ms: int) -> None:
        self.address, self.directory = f"127.0.0.1:{PORT}", Path(f"/dev/shm/holdfast-far-store-{os.getpid()}")
        program = Path(os.environ["BIN"]) / "examples" / "far_store"
        self.process = subprocess.Popen([program, self.address, self.directory, str(delay_ms), str(MB_A_SECOND)])
        atexit.register(self.stop)
        wait_until("the distant store", self.listens)

    def listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", PORT)) == 0

    def sent_bytes(self) -> int:
        """Since the last call."""
        with urllib.request.urlopen(f"http://{self.address}/_counts") as answer:
            return int(json.load(answer)["bytes"])

    def curl_seconds(self) -> float:
        """The time for all objects, 64 at once."""
        names = [path.relative_to(self.directory) for path in self.directory.glob("*/**/*") if path.is_file()]
        urls = "".join(f'url = "http://{self.address}/{name}"\noutput = "/dev/null"\n' for name in names)
        begun = time.monotonic()
        run("curl", "--fail", "--parallel", "--parallel-immediate", "--parallel-max", 64, "--config", "-", input=urls)
        return time.monotonic() - begun

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)


def write(path: Path, size: int) -> int:
    path.parent.mkdir(parents=True, exist_ok=True)
    piece = memoryview(os.urandom(min(size, 16 * MIB)))
    with open(path, "wb", buffering=0) as file:
        file.writelines(piece[: size - at] for at in range(0, size, len(piece)))
        os.fsync(file.fileno())
    return size


def read(path: Path) -> int:
    with open(path, "rb", buffering=0) as file:
        room, size = bytearray(MIB), 0
        while more := file.readinto(room):
            size += more
        return size


def load(top: Path, rank: int = 0, ranks: int = 1, is_backward: bool = False) -> int:
    """Copies a share of each tensor out of a mapping, by layers. In the file they lie in the order of their names."""
    starts, at, size, step = {}, HEADER_BYTES, 0, 64 << 10
    for name in sorted(SIZES):
        starts[name], at = at, at + SIZES[name]
    for model in MODELS:
        with open(top / model, "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped:
            size += len(mapped[:HEADER_BYTES])
            for name, whole in SIZES.items():
                start, end = (starts[name] + whole * share // ranks for share in (rank, rank + 1))
                pieces = range(start, end, step)
                size += sum(len(mapped[at : min(at + step, end)]) for at in (pieces[::-1] if is_backward else pieces))
    return size


def cat(top: Path) -> int:
    subprocess.run(["cat", top / MODELS[0]], stdout=subprocess.DEVNULL, check=True)
    return HEADER_BYTES + sum(SIZES.values())


def shards(top: Path) -> int:
    with Pool(4) as pool:
        return sum(pool.starmap(load, [(top, rank, 4) for rank in range(4)]))


def columns(top: Path) -> int:
    with open(top / MODELS[0], "rb", buffering=0) as file:
        return sum(len(os.pread(file.fileno(), MIB, at)) for at in range(0, sum(SIZES.values()), 8 * MIB))


def epoch(top: Path) -> int:
    with Pool(8) as pool:
        return sum(pool.map(read, [top / name for name in random.Random(1).sample(PICTURES, len(PICTURES))], 32))


WORKS: dict[str, Callable[[Path], int]] = {
    "cat: 1 GiB": cat,
    "stream: 2 GiB in order": lambda top: sum(read(top / model) for model in MODELS),
    "model: through mmap, by layers": load,
    "backwards: each tensor from its end": lambda top: load(top, is_backward=True),
    "shards: four processes": shards,
    "columns: every eighth MiB": columns,
    "walk: 1 500 small files in order": lambda top: sum(read(top / name) for name in PICTURES[:1500]),
    "epoch: 6 000 shuffled, 8 workers, cache on disk": epoch,
    "checkpoint: 1 GiB written and synced": lambda top: write(top / "checkpoint", 1024 * MIB),
}


def processor_seconds(mount_point: Path) -> float:
    """Of all processes of a mount, so far."""
    stats = [Path(f"/proc/{pid}/stat").read_text() for pid in run("pgrep", "-f", mount_point).split()]
    return sum(int(ticks) for stat in stats for ticks in stat.rpartition(")")[2].split()[11:13]) / 100


def once(system: Holdfast | JuiceFS, store: FarStore, name: str, cache: Path) -> tuple[float, float, float]:
    """Seconds, fetched bytes for each one that the work has used, and the mount's processor time for a GiB."""
    if isinstance(system, Holdfast):
        system.options = ["--cache-dir", str(cache)] if "cache on disk" in name else []
    system.mount_anew()
    store.sent_bytes()
    spent, begun = processor_seconds(system.mount_point), time.monotonic()
    size = WORKS[name](system.mount_point)
    seconds, spent = time.monotonic() - begun, processor_seconds(system.mount_point) - spent
    (system.mount_point / "checkpoint").unlink(missing_ok=True)
    system.mount_anew()
    shutil.rmtree(cache, ignore_errors=True)
    return seconds, store.sent_bytes() / size, spent / size * 1024 * MIB


def measure(base: Path, delay_ms: int, rounds: int, words: list[str]) -> dict[str, dict[str, str]]:
    """A column for each system whose name has one of the words."""
    table: dict[str, dict[str, str]] = {}
    kinds: list[type[Holdfast | JuiceFS]] = [Holdfast, JuiceFS]
    for kind in (kind for kind in kinds if any(word in kind.name.lower() for word in words)):
        store = FarStore(delay_ms)
        system = kind(base, store, "cold")
        for model in MODELS:
            write(system.mount_point / model, HEADER_BYTES + sum(SIZES.values()))
        curl = statistics.median(store.curl_seconds() for _ in range(rounds))
        column = table[kind.name] = {"curl: the objects of the 2 GiB, 64 at once": f"{curl:.2f} s"}
        with Pool(32) as pool:
            pool.starmap(write, [(system.mount_point / name, 110 << 10) for name in PICTURES], 50)
        for name in WORKS:
            say(f"cold: {kind.name}: {name}")
            runs = [once(system, store, name, base / "cold-cache") for _ in range(rounds)]
            seconds, fetched, spent = map(statistics.median, zip(*runs, strict=True))
            column[name] = f"{seconds:.2f} s" + (f", {fetched:.2f} x bytes" if fetched > 0.1 else "")
            if name.startswith(("stream", "checkpoint")):
                column[f"{name.partition(':')[0]}: processor time of the mount for a GiB"] = f"{spent:.2f} s"
        system.end()
        store.stop()
    return table
