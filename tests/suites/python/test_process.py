"""The package inside a process: threads, signals, forks, panics and the end."""

import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import holdfast
import pytest


def test_other_threads_run_while_a_call_waits(volume, other):
    with volume.open("lock", "wb") as holder, other.open("lock", "r+b") as waiter:
        assert holder.lock() and not waiter.lock(wait=False)
        threading.Timer(0.3, holder.unlock).start()
        assert waiter.lock()


@pytest.mark.parametrize("wait", ["lock", "watch"])
def test_ctrl_c_ends_a_wait(volume, other, wait):
    with volume.open("lock", "wb") as holder, other.open("lock", "r+b") as waiter:
        holder.lock()
        watch = other.watch()
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        threading.Timer(0.3, os.kill, (os.getpid(), signal.SIGINT)).start()
        with pytest.raises(KeyboardInterrupt):
            waiter.lock() if wait == "lock" else next(watch)
        signal.signal(signal.SIGINT, previous)
        volume.mkdir("later")
        assert next(watch).path == "/later"
        # The interrupted wait does not take the lock later on.
        holder.unlock()
        assert holder.lock()


def test_a_panic_is_an_exception(volume):
    with pytest.raises(RuntimeError, match="a bug in Holdfast"):
        holdfast._core.panic()
    assert volume.listdir() == []


def test_threads_share_a_volume(volume):
    def work(number):
        volume.write(str(number), b"%d" % number * 1000)
        return volume.read(str(number))

    with ThreadPoolExecutor(16) as pool:
        assert list(pool.map(work, range(64))) == [b"%d" % number * 1000 for number in range(64)]


def work_in_child(volume, source, number):
    volume.write(f"copy-{number}", source.pread(1 << 20, number << 20))


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_workers_use_the_parents_volume_and_file(volume, method):
    volume.write("source", data := os.urandom(4 << 20))
    context = multiprocessing.get_context(method)
    with volume.open("source") as source:
        workers = [context.Process(target=work_in_child, args=(volume, source, number)) for number in range(4)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
        assert [worker.exitcode for worker in workers] == [0] * 4
        assert b"".join(volume.read_many(f"copy-{number}" for number in range(4))) == source.read() == data


def test_forks_while_another_thread_writes(volume):
    volume.write("source", data := os.urandom(1 << 20))
    done = threading.Event()

    def write():
        while not done.is_set():
            volume.write("busy", data)

    def read():
        assert volume.read("source") == data

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            for _ in range(15):
                child = multiprocessing.get_context("fork").Process(target=read, daemon=True)
                child.start()
                child.join(60)
                assert child.exitcode == 0
        finally:
            done.set()
        writer.result()


def test_a_child_neither_writes_nor_closes_the_parents_file(volume, other):
    def child():
        with pytest.raises(OSError):
            file.write(b"child")
        file.close()

    with volume.open("file", "wb") as file:
        file.write(b"one ")
        with pytest.raises(TypeError):
            pickle.dumps(file)
        process = multiprocessing.get_context("fork").Process(target=child)
        process.start()
        process.join()
        file.write(b"two")
    assert process.exitcode == 0 and other.read("file") == b"one two"


@pytest.mark.parametrize("end, status", [("file.close(); os.kill(os.getpid(), 9)", -9), ("", 0)])
def test_data_outlives_the_program(volume, place, end, status):
    program = f"import holdfast, os; file = holdfast.Volume().open('{place}/file', 'wb'); file.write(b'x' * 9999999)"
    assert subprocess.run([sys.executable, "-c", f"{program}; {end}"], check=False).returncode == status
    assert volume.read("file") == b"x" * 9999999
