#!/usr/bin/env python3
"""Times `holdfast export` beside rclone from a mount, from one S3 server to another. Needs root and rclone.

    cargo build --release --workspace --bins --example s3_server
    tests/bench/export.py [--large-mib 10240] [--small-files 100000]

It starts one node and both servers, and removes all that it has made.
"""
import argparse
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from systems import ACCESS_KEY, ROOT, SECRET_KEY, Holdfast, Store, run, say

MIB = 1 << 20
LARGE_FILES = 4
SMALL_BYTES = 4096
FILES_A_DIRECTORY = 1000


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--large-mib", type=int, default=10240, help=f"of {LARGE_FILES} files together")
    parser.add_argument("--small-files", type=int, default=100_000, help=f"of {SMALL_BYTES} bytes each")
    parser.add_argument("--delay-ms", type=int, default=20, help="of each request to either server")
    parser.add_argument("--transfers", type=int, default=64, help="files at a time, for both programs")
    parser.add_argument("--bin", type=Path, default=ROOT / "target/release", help="where the programs are")
    parser.add_argument("--dir", type=Path, default=ROOT / "target", help="needs room for twice the data")
    return parser.parse_args()


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def fill(top: Path, count: int, size: int) -> None:
    def write(number: int) -> None:
        path = top / str(number // FILES_A_DIRECTORY) / str(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as file:
            for done in range(0, size, MIB):
                file.write(os.urandom(min(MIB, size - done)))

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(write, range(count)))


def measure(target: Store, command: list[str]) -> str:
    """Seconds, seconds of processor time, peak memory, and requests to the target. The mount's share is left out."""
    before, began = target.counts(), time.monotonic()
    _, status, usage = os.wait4(subprocess.Popen(command, stdout=subprocess.DEVNULL).pid, 0)
    seconds = time.monotonic() - began
    if status != 0:
        sys.exit(f"{' '.join(command)} has failed")
    counts = {name: count - before.get(name, 0) for name, count in target.counts().items() if "bytes" not in name}
    requests = ", ".join(f"{count} {name}" for name, count in counts.items() if count)
    return f"{seconds:8.1f} s {usage.ru_utime + usage.ru_stime:8.1f} s CPU {usage.ru_maxrss >> 10:6} MiB   {requests}"


def compare(system: Holdfast, base: Path, tree: str, arguments: argparse.Namespace) -> None:
    for program in ("export", "rclone"):
        target = Store(base, free_port(), arguments.delay_ms)
        endpoint = f"http://{target.address}"
        if program == "export":
            command = ["holdfast", "export", system.meta, tree, "--storage", "s3", "--bucket", f"{endpoint}/holdfast"]
        else:
            command = ["rclone", "sync", "--config", "", "--checkers", str(arguments.transfers), "--s3-env-auth"]
            command += ["--s3-provider", "Other", "--s3-endpoint", endpoint, "--s3-list-version", "2"]
            command += ["--s3-no-check-bucket", str(system.mount_point / tree), ":s3:holdfast"]
        for turn in ("first", "again"):
            system.unmount()
            system.mount()
            figures = measure(target, [*command, "--transfers", str(arguments.transfers)])
            print(f"{tree:<6} {program:<7} {turn:<6} {figures}", flush=True)
        run("diff", "-r", system.mount_point / tree, target.directory / "holdfast")
        target.stop()
        shutil.rmtree(target.directory)


def main() -> None:
    arguments = parse_arguments()
    programs, address = arguments.bin.resolve(), f"127.0.0.1:{free_port()}"
    os.environ.update(BIN=str(programs), PATH=f"{programs}:{os.environ['PATH']}")
    os.environ.update(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY)
    os.environ.update(HOLDFAST_META=f"holdfast://{address}/", AWS_EC2_METADATA_DISABLED="true")
    print(f"{os.cpu_count()} cores; {run('rclone', 'version').splitlines()[0]}; stores {arguments.delay_ms} ms away; "
          f"large: {arguments.large_mib} MiB; small: {arguments.small_files} files", flush=True)
    with ExitStack() as stack:
        base = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-export-", dir=arguments.dir)))
        node = ["metad", "--id", "1", "--peers", f"1={address}", "--data-dir", base / "node", "--admin-listen", "off"]
        log = stack.enter_context((base / "node.log").open("wb"))
        stack.callback(stack.enter_context(subprocess.Popen([*node, "--init"], stdout=log, stderr=log)).kill)
        store = Store(base, free_port(), arguments.delay_ms)
        stack.callback(store.stop)
        system = Holdfast(base, store, "export")
        stack.callback(system.unmount)
        large = ("large", LARGE_FILES, arguments.large_mib * MIB // LARGE_FILES)
        for tree, count, size in (large, ("small", arguments.small_files, SMALL_BYTES)):
            if count and size:
                say(f"writing {count} files of {size} bytes")
                fill(system.mount_point / tree, count, size)
                compare(system, base, tree, arguments)


if __name__ == "__main__":
    main()
