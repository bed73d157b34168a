"""Signals in an outage: signals.py MOUNT OTHER_MOUNT NODE_PID. It stops that node for a while."""

import fcntl
import os
import resource
import signal
import subprocess
import sys
import time
import traceback
from pathlib import Path

HERE, THERE = map(Path, sys.argv[1:3])
NODE = int(sys.argv[3])
HANGS_AFTER = 40


def start(call, path):
    """Forks a process that opens a file, and makes the call when the outage has begun."""
    if pid := os.fork():
        os.waitpid(pid, os.WUNTRACED)
        return pid
    try:
        signal.signal(signal.SIGUSR1, lambda *_: None)
        for number in signal.SIGINT, signal.SIGQUIT:
            signal.signal(number, signal.SIG_DFL)
        fd = os.open(path, os.O_RDWR)
        if call in (syncs, sleeps):
            os.write(fd, b"new")
        path.with_name("new").exists()
        path.stat()
        os.kill(os.getpid(), signal.SIGSTOP)
        call(path, fd)
        os._exit(0)
    finally:
        traceback.print_exc()
        os._exit(1)


def syncs(_, fd):
    os.fsync(fd)


def writes(_, fd):
    os.pwrite(fd, b"more", 3)
    sleeps()


def sleeps(*_):
    time.sleep(600)


def times_out(_, fd):
    assert subprocess.run(["flock", "-w", "1", str(fd)], pass_fds=[fd], check=False).returncode == 1


def exit_code(name, pid):
    deadline = time.monotonic() + HANGS_AFTER
    while (ended := os.waitpid(pid, os.WNOHANG))[0] == 0:
        assert time.monotonic() < deadline, f"{name} hangs"
        time.sleep(0.02)
    return os.waitstatus_to_exitcode(ended[1])


def contents(top):
    return {name: (top / name).read_bytes() for name in ("file", "new") if (top / name).is_file()}


KILLED = {
    "list": lambda path, _: os.listdir(path.parent),
    "stat": lambda path, _: path.with_name("other").stat(),
    "open": lambda path, _: path.read_bytes(),
    "create": lambda path, _: path.with_name("new").write_bytes(b""),
    "rename": lambda path, _: path.rename(path.with_name("new")),
    "unlink": lambda path, _: path.unlink(),
    "shrink": lambda _, fd: os.ftruncate(fd, 1),
    "grow": lambda _, fd: os.ftruncate(fd, 9),
    "write": writes,
    "fsync": syncs,
    "exit": sleeps,
    "try": lambda _, fd: fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB),
    "flock": lambda *_: fcntl.flock(shared, fcntl.LOCK_EX),
}
# Their changes may have reached the stopped node, so they end only with its answer.
SENDERS = {"create", "rename", "unlink", "shrink", "grow", "write", "fsync", "exit"}
# Python does not repeat mkdir after EINTR.
CALLS = KILLED | {"timeout": times_out, "survivor": lambda path, _: path.with_name("new").mkdir()}

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
for name in CALLS:
    (HERE / name).mkdir()
    (HERE / name / "file").write_bytes(b"old")
shared = os.open(HERE / "flock/file", os.O_RDONLY)
pids = {name: start(call, HERE / name / "file") for name, call in CALLS.items()}
os.kill(NODE, signal.SIGSTOP)
try:
    # The leases end.
    time.sleep(2)
    for number in signal.SIGCONT, signal.SIGUSR1:
        for pid in pids.values():
            os.kill(pid, number)
        time.sleep(1)
    fatal = dict(zip(KILLED, [signal.SIGKILL, signal.SIGQUIT, signal.SIGINT] * len(KILLED), strict=False))
    began = time.monotonic()
    for name, number in fatal.items():
        os.kill(pids[name], number)
    for name in fatal.keys() - SENDERS:
        assert exit_code(name, pids[name]) == -fatal[name], name
    print(f"all have ended after {time.monotonic() - began:.2f} s")
    assert exit_code("timeout", pids["timeout"]) == 0
finally:
    os.kill(NODE, signal.SIGCONT)
for name in SENDERS:
    assert exit_code(name, pids[name]) == -fatal[name], name
assert exit_code("survivor", pids["survivor"]) == 0

for name in "try", "flock", "timeout":
    with (THERE / name / "file").open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        fcntl.lockf(file, fcntl.LOCK_EX)
deadline = time.monotonic() + HANGS_AFTER
while differing := [name for name in CALLS if contents(HERE / name) != contents(THERE / name)]:
    assert time.monotonic() < deadline, differing
    time.sleep(0.2)
assert contents(THERE / "exit") == contents(THERE / "fsync") == {"file": b"new"}
assert list(contents(THERE / "rename").values()) == [b"old"]
