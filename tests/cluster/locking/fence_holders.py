"""Who is fenced when a daemon loses its lock: fence_holders.py HOLDFAST META MOUNT_POINT. It evicts that mount."""

import contextlib
import ctypes
import errno
import fcntl
import json
import mmap
import os
import socket
import subprocess
import sys
import time
import traceback
from pathlib import Path

HOLDFAST, META, MOUNT_POINT = sys.argv[1:]
PR_SET_CHILD_SUBREAPER = 36


class Program:
    """A process that runs functions of this file on request. Its attributes are the state of that process."""

    def __init__(self):
        self.outside, inside = socket.socketpair(type=socket.SOCK_SEQPACKET)
        if os.fork() == 0:
            self.outside.close()
            self.serve(inside)
        inside.close()

    def serve(self, requests):
        try:
            while name := requests.recv(99).decode():
                try:
                    result = globals()[name](self)
                except OSError as error:
                    result = errno.errorcode[error.errno]
                requests.send(json.dumps(result).encode())
        except Exception:  # noqa: BLE001 (a forked child must reach _exit)
            traceback.print_exc()
        os._exit(0)

    def expect(self, wanted, *functions):
        for function in functions:
            result = self.ask(function)
            assert result == wanted, f"{function.__name__}: {result}"

    def does(self, *functions):
        self.expect(None, *functions)

    def ask(self, function):
        self.outside.send(function.__name__.encode())
        return json.loads(self.outside.recv(99))


def pid(_):
    return os.getpid()


def open_lock(program):
    program.lock = os.open("lock", os.O_RDWR | os.O_CREAT)


def lock(program):
    fcntl.flock(program.lock, fcntl.LOCK_EX)


def open_again(program):
    program.again = os.open("lock", os.O_RDWR)
    program.duplicate = os.dup(program.again)


def close_again(program):
    os.close(program.again)
    os.close(program.duplicate)


def lock_shared(program):
    fcntl.flock(program.lock, fcntl.LOCK_SH)


def unlock(program):
    fcntl.flock(program.lock, fcntl.LOCK_UN)


def close_lock(program):
    os.close(program.lock)


def send_lock(program):
    socket.send_fds(sending, [b"x"], [program.lock])


def receive_lock(program):
    program.lock = socket.recv_fds(receiving, 1, 1)[1][0]


def daemonize(_):
    if os.fork():
        os._exit(0)


def change(_):
    os.utime(".")


def change_in_child(_):
    # The child inherits no descriptor.
    touch = subprocess.run(["touch", "."], check=False, stderr=subprocess.DEVNULL)
    return "EIO" if touch.returncode else None


def create_data(program):
    program.data = Path(f"data-{time.monotonic_ns()}")
    with program.data.open("wb") as file:
        file.truncate(4096)
        os.fsync(file.fileno())


def map_data(program):
    with program.data.open("r+b") as file:
        program.mapping = mmap.mmap(file.fileno(), 0)


def store(program):
    program.mapping[0] += 1
    program.mapping.flush()


def store_lazily(program):
    program.mapping[0] = 7


def unmap_and_read(program):
    with contextlib.suppress(OSError):
        program.mapping.close()
    return program.data.read_bytes()[0]


def holdfast(*words):
    return subprocess.run([HOLDFAST, *words], check=True, stdout=subprocess.PIPE, cwd="/").stdout


def status(key):
    return [entry for entry in json.loads(holdfast("status", META))[key] if entry["mountpoint"] == MOUNT_POINT]


def wait_until_fenced(*programs, locks=1):
    wanted = {(program.ask(pid), "lock") for program in programs}
    metric = f"holdfast_mount_lost_locks {locks if programs else 0}\n"
    deadline = time.monotonic() + 120
    while True:
        listed = {(entry["pid"], entry["file"]) for entry in status("fenced")}
        if listed == wanted and metric in Path(".jfs.stats").read_text():
            return
        assert time.monotonic() < deadline, f"{listed} in place of {wanted}"
        time.sleep(0.3)


os.chdir(MOUNT_POINT)
# Orphans get the parent of the bystanders, as in a container.
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
sending, receiving = socket.socketpair()
daemon, receiver, bystander, successor, visitor = (Program() for _ in range(5))
daemon.does(open_lock, lock, send_lock, create_data, map_data, daemonize)
receiver.does(receive_lock, open_again, create_data)
bystander.does(create_data, map_data, daemonize)

holdfast("cluster", "evict", META, str(status("sessions")[0]["session"]))
wait_until_fenced(daemon, receiver)
receiver.does(map_data)
receiver.expect("EIO", store, change, change_in_child)
daemon.expect("EIO", change)
bystander.does(change, change_in_child, store)
successor.does(open_lock, change, lock, change_in_child)
visitor.does(open_again, change, close_again)
assert "holdfast_mount_lock_losses_total 1\n" in Path(".jfs.stats").read_text()

holdfast("remount", MOUNT_POINT)
daemon.expect("EIO", store, change)
bystander.does(change, store)
successor.does(change)
receiver.does(close_again, close_lock, change)
daemon.does(close_lock, change)
wait_until_fenced()

# In whichever way a fence ends, the stores under it never reach their file.
successor.does(close_lock)
lifts = {daemon: close_lock, receiver: unlock, visitor: lock_shared}
for program in lifts:
    program.does(open_lock, lock_shared, create_data, map_data)
holdfast("cluster", "evict", META, str(status("sessions")[0]["session"]))
wait_until_fenced(*lifts, locks=3)
for program, lift in lifts.items():
    program.expect("EIO", lock, change)
    program.does(store_lazily, lift, change)
    program.expect(0, unmap_and_read)
visitor.does(close_lock)
receiver.does(close_lock)
