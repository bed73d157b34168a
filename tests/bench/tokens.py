#!/usr/bin/env python3
"""Measures the mount of a token beside a direct mount, on three nodes with TLS and two proxies.

    tests/bench/tokens.py BIN_DIR [--tokens 100000] [--mounts 200] [--rounds 5] [--local] [--only-crowd]

Needs root and a release build, with the examples many_tokens and far_store. The store is that of the cold reads. With
`--local` it is a directory, so that nothing hides the processor time of the proxy and of TLS.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from cold import FarStore
from systems import ACCESS_KEY, ROOT, SECRET_KEY, drop_caches, run, wait_until

PORTS = (19470, 19471)
MIB = 1 << 20
FILES = 1200


def seconds(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def start_cluster(stack: ExitStack, base: Path, programs: Path) -> None:
    for words in (["authority"], ["node", "127.0.0.1"], ["admin", "admin"], ["proxy", "127.0.0.1"]):
        run("holdfast", "cert", *words, cwd=base)
    for prefix, name in (("HOLDFAST_TLS", "admin"), ("HOLDFAST_METAD_TLS", "127.0.0.1")):
        files = {"CA": "ca.pem", "CERT": f"{name}.pem", "KEY": f"{name}.key"}
        os.environ.update({f"{prefix}_{kind}": str(base / file) for kind, file in files.items()})
    os.environ.update(HOLDFAST_BIN_DIR=str(programs), DEMO_DIR=str(base / "demo"), TOUR="0")
    stack.callback(run, ROOT / "deploy/demo.sh", "stop")
    run(ROOT / "deploy/demo.sh", "start")
    demo = run("bash", "-c", '. "$DEMO_DIR/env" && printf %s "$HOLDFAST_META"')
    os.environ["HOLDFAST_META"] = demo.rsplit("/", 1)[0] + "/jobs"


def mount_volume(stack: ExitStack, base: Path, is_local: bool) -> None:
    """Makes the volume, and mounts all of it."""
    if is_local:
        run("holdfast", "format", "--storage", "file", "--bucket", base / "objects")
    else:
        keys = {"HOLDFAST_ACCESS_KEY": ACCESS_KEY, "HOLDFAST_SECRET_KEY": SECRET_KEY}
        bucket = f"http://{FarStore(20).address}/holdfast"
        run("holdfast", "format", "--storage", "s3", "--bucket", bucket, env=os.environ | keys)
    (base / "whole").mkdir()
    run("holdfast", "mount", base / "whole", "-d")
    stack.callback(run, "holdfast", "umount", base / "whole")


@contextmanager
def proxies(base: Path) -> Iterator[list[subprocess.Popen[bytes]]]:
    """New processes, so their caches are cold."""
    with ExitStack() as stack:
        processes = []
        for port in PORTS:
            log = base / f"proxy{port}.log"
            command = ["holdfast", "proxy", "--listen", f"127.0.0.1:{port}"]
            command += ["--tls-cert", f"{base}/proxy@127.0.0.1.pem", "--tls-key", f"{base}/proxy@127.0.0.1.key"]
            output = stack.enter_context(log.open("wb"))
            process = subprocess.Popen(command, stderr=output, env=os.environ | {"HOLDFAST_LOG": "info"})
            stack.callback(process.wait)
            stack.callback(process.terminate)
            processes.append(process)
            wait_until("a proxy", partial(lambda log: " serving" in log.read_text(), log))
        yield processes


@contextmanager
def mounted(base: Path, job: str, by_token: bool, *flags: str) -> Iterator[Path]:
    """Mounts the directory `job` of the volume."""
    directory = base / "whole" / job
    directory.mkdir(exist_ok=True)
    point = Path(tempfile.mkdtemp(dir=base))
    if by_token:
        token = point.with_suffix(".token")
        token.write_text(run("holdfast", "token", "create", directory, "--for", "1h", "--capacity", "10GiB"))
        run("holdfast", "mount", "--token-file", token, point, "-d", *flags)
    else:
        run("holdfast", "mount", point, "-d", "-o", f"subdir=/{job}", *flags)
    try:
        yield point
    finally:
        run("holdfast", "umount", point)


def read(path: Path) -> None:
    with path.open("rb", buffering=0) as file:
        while file.read(MIB):
            pass


def start_up(base: Path, by_token: bool, number: int) -> float:
    began = time.monotonic()
    with mounted(base, f"start-{by_token}-{number}", by_token):
        return time.monotonic() - began


def cold_read(base: Path, by_token: bool, _: int) -> float:
    with mounted(base, "large", by_token) as point:
        drop_caches()
        return seconds(partial(read, point / "file"))


def untar(base: Path, by_token: bool, number: int) -> float:
    with mounted(base, f"tar-{by_token}-{number}", by_token, "--writeback") as point:
        return seconds(lambda: run("sh", "-c", f"tar xf {base}/tree.tar && sync .", cwd=point))


def prepare(base: Path) -> None:
    (base / "whole/large").mkdir()
    run("dd", "if=/dev/urandom", f"of={base}/whole/large/file", "bs=1M", "count=1024", "conv=fsync")
    for number in range(FILES):
        path = base / f"tree/{number // 20}/{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(number * 25))
    run("tar", "cf", "tree.tar", "tree", cwd=base)


def compare(base: Path, name: str, work: Callable[[Path, bool, int], float], rounds: int) -> None:
    times: dict[bool, list[float]] = {False: [], True: []}
    for number in range(rounds):
        with proxies(base):
            for by_token, taken in times.items():
                taken.append(work(base, by_token, number))
    direct, token = map(statistics.median, times.values())
    print(f"{name}: {token:.2f} s, direct {direct:.2f} s, ratio {token / direct:.2f}", flush=True)


def processor_ticks(process: subprocess.Popen[bytes]) -> int:
    fields = Path(f"/proc/{process.pid}/stat").read_text().split()
    return int(fields[13]) + int(fields[14])


def longest_pause(base: Path) -> float:
    """Of a synced write and its read, while the proxy that is in use is killed. An error ends the benchmark."""
    pauses: list[float] = []
    with proxies(base) as processes, mounted(base, "killed", True) as point:
        killer = threading.Timer(2, lambda: max(processes, key=processor_ticks).kill())
        killer.start()
        while sum(pauses) < 6:
            command = "dd if=/dev/zero of=file bs=1M count=1 conv=fsync && cmp -n 1M file /dev/zero"
            pauses.append(seconds(partial(run, "sh", "-c", command, cwd=point)))
        killer.join()
    return max(pauses)


def peak_mib(process: subprocess.Popen[bytes]) -> int:
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) // 1024


def memory(base: Path, count: int) -> list[int]:
    """One mount is frozen amid a large read. The others then write 4 MiB each, and read 16."""

    def work(point: Path) -> None:
        (point / point.name).write_bytes(os.urandom(4 * MIB))
        run("dd", f"if={point}/file", "of=/dev/null", "bs=1M", "count=16", f"skip={hash(point) % 1000}")

    with proxies(base) as processes, ExitStack() as stack:
        flags = ("--cache-size", "16MiB", "--read-ahead", "16MiB")
        points = [stack.enter_context(mounted(base, "large", True, *flags)) for _ in range(count - 1)]
        frozen = stack.enter_context(mounted(base, "large", True))
        server = json.loads((frozen / ".jfs.config").read_text())["Pid"]
        reader = subprocess.Popen(["cat", frozen / "file"], stdout=subprocess.DEVNULL)
        time.sleep(0.3)
        os.kill(server, signal.SIGSTOP)
        try:
            with ThreadPoolExecutor(50) as threads:
                list(threads.map(work, points))
        finally:
            os.kill(server, signal.SIGCONT)
        if reader.wait() != 0:
            raise SystemExit("the reader of the frozen mount has failed")
        return [peak_mib(process) for process in processes]


def timed_calls(path: Path) -> list[float]:
    """Writes and syncs a GiB, and reads another one that the mount has not cached."""
    data = os.urandom(MIB)
    with path.open("wb", buffering=0) as file:
        calls = [seconds(partial(file.write, data)) for _ in range(1024)]
        calls.append(seconds(partial(os.fsync, file)))
    with (path.parent / "input").open("rb", buffering=0) as file:
        return calls + [seconds(partial(file.read, MIB)) for _ in range(1024)]


def crowd(base: Path, count: int) -> str:
    """So many tokens work through one proxy at once."""
    jobs = [f"crowd-{number}" for number in range(count)]
    with proxies(base) as processes, ExitStack() as stack:
        processes[1].terminate()
        processes[1].wait()
        for job in jobs:
            (base / "whole" / job).mkdir()
            run("holdfast", "clone", base / "whole/large/file", base / "whole" / job / "input")
        points = [stack.enter_context(mounted(base, job, True)) for job in jobs]
        began = time.monotonic()
        with ThreadPoolExecutor(count) as threads:
            longest = max(map(max, threads.map(timed_calls, [point / "output" for point in points])))
        return f"{time.monotonic() - began:.1f} s, longest call {longest:.2f} s, proxy {peak_mib(processes[0])} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("programs", type=lambda text: Path(text).resolve())
    parser.add_argument("--tokens", type=int, default=100_000)
    parser.add_argument("--mounts", type=int, default=200)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--local", action="store_true")
    parser.add_argument("--only-crowd", action="store_true")
    args = parser.parse_args()
    os.environ["BIN"] = str(args.programs)
    os.environ["PATH"] = f"{args.programs}:{os.environ['PATH']}"
    with ExitStack() as stack:
        base = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=ROOT / "target")))
        start_cluster(stack, base, args.programs)
        mount_volume(stack, base, args.local)
        prepare(base)
        print(f"eight tokens each write and read a GiB: {crowd(base, 8)}", flush=True)
        if args.only_crowd:
            return
        run(args.programs / "examples/many_tokens", args.tokens)
        compare(base, f"create and mount, beside {args.tokens} tokens", start_up, args.rounds)
        compare(base, "a cold GiB", cold_read, args.rounds)
        compare(base, f"tar and sync of {FILES} files, with --writeback", untar, args.rounds)
        print(f"longest call while a proxy is killed: {longest_pause(base):.2f} s", flush=True)
        print(f"peak MiB of the proxies, with {args.mounts} mounts: {memory(base, args.mounts)}")


if __name__ == "__main__":
    main()
