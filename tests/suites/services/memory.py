"""Mounts, a gateway and a cache member under many readers and writers, each in a cgroup of its own."""

import base64
import contextlib
import os
import re
import socket
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fills import until

MIB = 1 << 20
DATA = os.urandom(MIB)


class Group:
    def __init__(self, scene, name, mib):
        own = re.search(r":memory:(.*)", Path("/proc/self/cgroup").read_text())
        self.name, self.peak = name, 0
        self.dir = Path(f"/sys/fs/cgroup/memory{own[1]}" if own else "/sys/fs/cgroup") / f"{name}-{os.getpid()}"
        self.dir.mkdir()
        (self.dir / ("memory.limit_in_bytes" if own else "memory.max")).write_text(f"{mib}M")
        self.events = self.dir / ("memory.oom_control" if own else "memory.events")
        scene.callback(self.dir.rmdir)
        scene.callback(until, lambda: not (self.dir / "cgroup.procs").read_text(), "its processes end")
        threading.Thread(target=self.measure, daemon=True).start()

    def enter(self):
        (self.dir / "cgroup.procs").write_text("0")

    def measure(self):
        with contextlib.suppress(OSError):
            while True:
                parts = re.findall(r"^(?:rss|anon|shmem) (\d+)", (self.dir / "memory.stat").read_text(), re.MULTILINE)
                self.peak = max(self.peak, sum(map(int, parts)) // MIB)
                time.sleep(0.05)

    def check(self, work):
        print(f"{self.name}, {work}: {self.peak} MiB", flush=True)
        assert "oom_kill 0" in self.events.read_text()
        assert self.peak <= 1024, "more than docs/operate/sizing.md says"
        self.peak = 0


def at_once(count, work):
    start = threading.Barrier(count)
    with ThreadPoolExecutor(count) as pool:
        list(pool.map(lambda _: work(start.wait()), range(count)))


def write_all(mount, count, mib):
    def write(number):
        with (mount / f"{mib}-{number}").open("wb") as file:
            file.writelines([DATA] * mib)

    at_once(count, write)


def read_all(mount, count, mib):
    def read(number):
        with (mount / f"{mib}-{number}").open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            assert all(file.read(MIB) == DATA for _ in range(mib))

    at_once(count, read)


def listening(scene, name, words):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    group, text = Group(scene, name, 256), f"127.0.0.1:{address[1]}"
    log = scene.enter_context(scene.log(name).open("w"))
    scene.start(*words(text), preexec_fn=group.enter, stdout=log, stderr=subprocess.STDOUT)
    until(lambda: socket.socket().connect_ex(address) == 0, f"the {name} listens")
    return group, text


def run(scene):
    for mib in 256, 4096:
        group = Group(scene, f"mount-in-{mib}", mib)
        mount = scene.mount(str(mib), preexec_fn=group.enter)
        for work, count, size in (write_all, 1500, 1), (write_all, 200, 6), (read_all, 200, 6):
            work(mount, count, size)
            group.check(f"{work.__name__} by {count}")
    # This would fit without the cache of names and attributes.
    scene.mount("greedy", "--cache-size", "100MiB", preexec_fn=Group(scene, "greedy", 256).enter)
    until(lambda: "do not fit into memory" in scene.log("greedy").read_text(), "a warning")
    assert "do not fit" not in scene.log("256").read_text()

    os.environ.update(HOLDFAST_GATEWAY_ACCESS_KEY="user", HOLDFAST_GATEWAY_SECRET_KEY="password")
    login = {"Authorization": f"Basic {base64.b64encode(b'user:password').decode()}"}
    group, address = listening(scene, "gateway", lambda address: ["holdfast", "webdav", scene.meta, address])

    def put_and_get(number):
        url = f"http://{address}/dav-{number}"
        urllib.request.urlopen(urllib.request.Request(url, DATA * 20, login, method="PUT")).close()
        assert urllib.request.urlopen(urllib.request.Request(url, None, login)).read() == DATA * 20

    at_once(32, put_and_get)
    group.check("32 clients")

    member = ["holdfast", "cache", "serve", scene.meta, "--cache-group", "g", "--cache-dir", scene.top / "cache"]
    group, _ = listening(scene, "member", lambda address: [*member, "--listen", address])
    read_all(scene.mount("reader", "--cache-group", "g"), 200, 6)
    group.check("200 readers")
