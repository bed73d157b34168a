"""The part `disk` of peers.py: the cache on disk, the stage, compression and encryption, beside JuiceFS's."""
import argparse
import json
import mmap
import os
import random
import shutil
import signal
import statistics
import subprocess
import sysconfig
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from systems import Holdfast, JuiceFS, Store, drop_caches, run, say, wait_until
from work import PAGE, timed

MIB = 1 << 20
Rows = dict[str, str]
STEPS = ["cache", "small", "faults", "stage", "million", "formats"]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--disk-steps", default=",".join(STEPS), help="steps of `disk` (default: %(default)s)")
    parser.add_argument("--stage-mib", type=int, default=2048, help="size of the burst in `disk` (default: 2048)")
    parser.add_argument("--format-mib", type=int, default=1024, help="file for formats and faults (default: 1024)")
    parser.add_argument("--cached-blocks", type=int, default=10**6, help="blocks at a start (default: 1000000)")


def content() -> bytes:
    """One MiB that shrinks to about a half."""
    dice = random.Random(1)
    return b"".join(dice.randbytes(512) * 2 for _ in range(1024))


def write(path: Path, mib: int, flags: int = 0) -> float:
    """MiB a second, with the close. Each MiB begins with its number."""
    block = mmap.mmap(-1, 4 * MIB)
    block[:] = content() * 4
    begun = time.monotonic()
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | flags)
    for number in range(mib):
        block[number % 4 * MIB:number % 4 * MIB + 8] = number.to_bytes(8, "little")
        if number % 4 == 3:
            os.write(file, block)
    if flags & os.O_DIRECT:
        os.fsync(file)
    os.close(file)
    return mib / (time.monotonic() - begun)


def read(path: Path, flags: int = 0) -> list[float]:
    """How long each MiB took."""
    block = mmap.mmap(-1, MIB, mmap.MAP_PRIVATE)
    with open(os.open(path, os.O_RDONLY | flags), "rb", buffering=0) as file:
        return [timed(lambda: file.readinto(block)) for _ in range(path.stat().st_size // MIB)]


def rate(took: list[float]) -> float:
    return len(took) / sum(took)


def is_whole(path: Path, mib: int) -> bool:
    rest = content()[8:]
    with open(path, "rb") as file:
        return all(file.read(MIB) == number.to_bytes(8, "little") + rest for number in range(mib))


def read_at_random(path: Path, count: int) -> str:
    dice, pages = random.Random(2), path.stat().st_size // PAGE
    with open(path, "rb", buffering=0) as file:
        took = sorted(timed(lambda: os.pread(file.fileno(), PAGE, dice.randrange(pages) * PAGE)) for _ in range(count))
    return f"{took[count // 2] * 1e3:.3f} / {took[count * 99 // 100] * 1e3:.3f}"


def size_of(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def pid_of(system: Holdfast) -> int:
    return int(json.loads((system.mount_point / ".jfs.config").read_text())["Pid"])


def remount(system: Holdfast | JuiceFS, *options: str) -> None:
    """Keeps the cache on disk. With options, these replace the old ones."""
    system.unmount()
    drop_caches()
    system.options = list(options) or system.options
    system.mount()


def bind(directory: Path, place: Path) -> int:
    """Shows a directory through FUSE. Returns the process that serves it."""
    place.mkdir()
    process = subprocess.Popen(["bindfs", "-f", directory, place])
    wait_until("bindfs", place.is_mount)
    return process.pid


class Bench:
    """Each step adds rows to the columns."""

    def __init__(self, base: Path, store: Store, sizes: argparse.Namespace) -> None:
        self.base, self.store, self.sizes = base, store, sizes
        self.ours: Rows = {}
        self.theirs: Rows = {}
        self.local: Rows = {}
        self.bound: Rows = {}

    def median(self, measure: Callable[[], float]) -> str:
        return f"{statistics.median(measure() for _ in range(self.sizes.rounds)):.0f}"

    def holdfast(self, volume: str, *options: str) -> Holdfast:
        system = Holdfast(self.base, self.store, volume)
        remount(system, "--cache-dir", str(self.base / f"cache-{volume}"), *options)
        return system

    def gets(self, what: str = "GetObject") -> int:
        return int(self.store.counts().get(what, 0))

    def read_again(self, rows: Rows, path: Path, forget: Callable[[], None]) -> None:
        def once(flags: int = 0) -> float:
            forget()
            return rate(read(path, flags))

        before = self.gets()
        rows[f"{self.sizes.big_mib} MiB read again after a remount, MiB/s"] = self.median(once)
        rows["the same with O_DIRECT"] = self.median(lambda: once(os.O_DIRECT))
        forget()
        rows["10000 random reads of 4 KiB of it, ms, p50 / p99"] = read_at_random(path, 10_000)
        rows["GETs for all these reads"] = str(self.gets() - before)

    def cache_of(self, rows: Rows, system: Holdfast | JuiceFS) -> None:
        path = system.mount_point / "big"
        write(path, self.sizes.big_mib)
        # Both leave out what the disk does not take at once.
        for _ in range(2):
            remount(system)
            read(path)
        self.read_again(rows, path, lambda: remount(system))
        system.end()

    def cache(self) -> None:
        self.cache_of(self.ours, self.holdfast("big"))
        self.cache_of(self.theirs, JuiceFS(self.base, self.store, "big"))
        plain, bound = self.base / "plain", self.base / "bound"
        plain.mkdir()
        write(plain / "big", self.sizes.big_mib, os.O_DIRECT)
        self.read_again(self.local, plain / "big", drop_caches)
        bind(plain, bound)
        self.read_again(self.bound, bound / "big", drop_caches)
        run("umount", bound)
        shutil.rmtree(plain)

    def small_of(self, rows: Rows, system: Holdfast | JuiceFS) -> None:
        count = max(1, int(self.sizes.files * system.share_of_files))
        paths = [system.mount_point / str(number // 1000) / str(number) for number in range(count)]
        for path in paths[::1000]:
            path.parent.mkdir()
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda path: path.write_bytes(os.urandom(PAGE)), paths))
            list(pool.map(Path.read_bytes, paths))
        remount(system)
        before = self.gets()
        took = timed(lambda: sum(len(path.read_bytes()) for path in paths))
        rows["small files read again: files / GETs / files a second"] = (
            f"{count} / {self.gets() - before} / {count / took:.0f}")
        system.unmount()

    def small(self) -> None:
        self.small_of(self.ours, self.holdfast("small", "--writeback"))
        self.small_of(self.theirs, JuiceFS(self.base, self.store, "small"))

    def faults(self) -> None:
        """The cache is on a loop device, which stops with the process that serves its image. No read may fail."""
        system = Holdfast(self.base, self.store, "faults")
        write(system.mount_point / "file", self.sizes.format_mib)
        (self.base / "images").mkdir()
        device = bind(self.base / "images", self.base / "device")
        rounds = [self.read_with_faults(system, device, number) for number in range(self.sizes.rounds)]
        for name in rounds[0]:
            speed = statistics.median(rate(took[name]) for took in rounds)
            slowest = statistics.median(max(took[name]) for took in rounds)
            self.ours[f"read, {name}: MiB/s / slowest, ms"] = f"{speed:.0f} / {slowest * 1e3:.0f}"
        system.end()
        run("umount", "--lazy", self.base / "device")

    def read_with_faults(self, system: Holdfast, device: int, number: int) -> dict[str, list[float]]:
        path, disk, image = system.mount_point / "file", self.base / f"faulty{number}", self.base / f"device/{number}"
        remount(system)
        took = {"no cache": read(path)}
        disk.mkdir()
        run("mkfs.ext4", "-q", "-m", "0", image, "256M")
        run("mount", "-o", "loop", image, disk)
        run("fallocate", "-l", shutil.disk_usage(disk).free - MIB, disk / "filler")
        remount(system, "--cache-dir", str(disk))
        took["cache disk full"] = read(path)
        (disk / "filler").unlink()
        remount(system)
        read(path)
        remount(system)
        os.kill(device, signal.SIGSTOP)
        thaw = threading.Timer(5, os.kill, [device, signal.SIGCONT])
        thaw.start()
        took["cache disk stops for 5 s"] = read(path)
        thaw.join()
        remount(system)
        os.truncate(image, 0)
        run("losetup", "--set-capacity", run("findmnt", "-no", "SOURCE", disk).strip())
        took["cache disk returns errors"] = read(path)
        system.options = []
        remount(system)
        run("umount", disk)
        took["no cache, once more"] = read(path)
        return took

    def stage(self) -> None:
        mib = self.sizes.stage_mib
        row = f"{mib} MiB written, store at 50 MB/s, MiB/s"
        self.local[row] = f"{write(self.base / 'burst', mib, os.O_DIRECT):.0f}"
        (self.base / "burst").unlink()
        options = ["--writeback", "--stage-size", "1T", "--upload-limit", "50000000", "--no-take-over"]
        system = self.holdfast("stage", *options)
        pid, path = pid_of(system), system.mount_point / "burst"
        self.ours[row] = f"{write(path, mib):.0f}"
        os.kill(pid, signal.SIGKILL)
        run("umount", "--lazy", system.mount_point)
        wait_until("the end of the mount", lambda: len(list(Path(f"/proc/{pid}/task").glob("*"))) <= 1)
        # The new mount uploads without the limit, and a third one reads from the store alone.
        system.options = [*system.options[:2], "--cache-partial-only"]
        system.mount()
        remount(system, "--stage-wait", "0")
        self.ours["all of it in the store after kill -9 and a new mount"] = "yes" if is_whole(path, mib) else "NO"
        # The session of the killed mount would keep `destroy` waiting.
        system.unmount()
        shutil.rmtree(next((self.store.directory / "holdfast").glob("stage-*")))
        other = JuiceFS(self.base, self.store, "stage")
        remount(other, "--writeback", "--upload-limit", "400")
        self.theirs[row] = f"{write(other.mount_point / 'burst', mib):.0f}"
        other.end()
        shutil.rmtree(other.cache)

    def million(self) -> None:
        """A mount opens no cached file at its start, so links to empty files stand for the blocks."""
        system = self.holdfast("million")
        write(system.mount_point / "file", 4)
        system.unmount()
        cache = next((self.base / "cache-million").iterdir())
        for shelf in range(256):
            place = cache / f"{shelf:02x}"
            place.mkdir(exist_ok=True)
            (place / f"{shelf}_0_1").touch()
            for number in range(shelf + 256, self.sizes.cached_blocks, 256):
                os.link(f"{place}/{shelf}_0_1", f"{place}/{number}_0_1")
        drop_caches()
        took = timed(system.mount) + sum(read(system.mount_point / "file"))
        # This block is cached after the mount has counted the others.
        (system.mount_point / "last").write_bytes(bytes(123_456))
        wait_until("the count of the cache", lambda: run("find", cache, "-name", "*_123456") != "")
        peak_kib = int(Path(f"/proc/{pid_of(system)}/status").read_text().split("VmHWM:")[1].split()[0])
        self.ours[f"{self.sizes.cached_blocks} cached blocks: first read after, s / peak memory, MiB"] = (
            f"{took:.2f} / {peak_kib >> 10}")
        system.end()

    def format_of(self, name: str, *options: str) -> None:
        system = Holdfast(self.base, self.store, name, options)
        path = system.mount_point / "file"
        if name == "zstd":
            self.text_tree(system)

        def once() -> float:
            remount(system)
            return rate(read(path))

        paths = (path.with_name("file" + "+" * number) for number in range(self.sizes.rounds))
        rates = f"{self.median(lambda: write(next(paths), self.sizes.format_mib))} / {self.median(once)}"
        remount(system)
        before = self.gets("GetObject bytes")
        read_at_random(path, 30)
        fetched = (self.gets("GetObject bytes") - before) / 30 / 1024
        self.ours[f"{name}: write / read, MiB/s / KiB for a random read"] = f"{rates} / {fetched:.0f}"
        system.end()

    def text_tree(self, system: Holdfast) -> None:
        """Headers of C and sources of Python. Bytes that are still in the metadata do not count."""
        sources = [*Path("/usr/include").rglob("*.h"), *Path(sysconfig.get_path("stdlib")).rglob("*.py")]
        remount(system, "--writeback")
        written = sum((system.mount_point / str(number)).write_bytes(source.read_bytes())
                      for number, source in enumerate(sources[:5000]) if source.is_file())

        def inline() -> int:
            return int(json.loads(run("holdfast", "status", system.meta))["inline_bytes"])

        wait_until("small files to be packed", lambda: inline() <= 8 * MIB)
        system.options = []
        remount(system)
        stored = size_of(next((self.store.directory / "holdfast").glob("zstd-*")))
        share = stored / (written - inline())
        self.ours[f"{written >> 20} MiB of sources with zstd: % in the bucket"] = f"{100 * share:.0f}"

    def formats(self) -> None:
        self.format_of("plain")
        self.format_of("zstd", "--compress", "zstd:1")
        key = self.base / "key"
        key.touch(mode=0o600)
        key.write_text(run("holdfast", "cert", "sealing-key"))
        os.environ["HOLDFAST_ENCRYPT_KEY"] = str(key)
        self.format_of("encrypted", "--encrypt-key", str(key))
        del os.environ["HOLDFAST_ENCRYPT_KEY"]


def measure(base: Path, arguments: argparse.Namespace) -> dict[str, Rows]:
    """The columns of the table."""
    store = Store(base, 19032, arguments.delay_ms)
    bench = Bench(base, store, arguments)
    for step in arguments.disk_steps.split(","):
        say(f"disk: {step} took {timed(getattr(bench, step)):.0f} s")
    store.stop()
    return {
        Holdfast.name: bench.ours,
        JuiceFS.name: bench.theirs,
        "local disk": bench.local,
        "through bindfs": bench.bound,
    }
