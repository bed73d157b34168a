"""Seconds from the call of flush to the first search on a cold query node, with the object store 20 ms away.

Each round has a new collection, so the query node and its mount have seen none of the files. Most of the time
is spent inside Milvus, so the access logs of both mounts show how long it waits for files.
"""

import atexit
import copy
import os
import re
import statistics
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import numpy
from cold import FarStore
from common import printed
from milvus_cluster import TIMEOUT_S, VECTORS, Cluster, compare_with_brute_force, insert, new_collection, search
from pymilvus import utility
from systems import Holdfast, JuiceFS, find_juicefs, start_redis, stop_redis

ROUNDS = int(os.environ.get("HOLDFAST_ROUNDS", "5"))
BASE = Path("/var/cache")


def second_mount(writer):
    reader = copy.copy(writer)
    reader.mount_point = Path(tempfile.mkdtemp(dir="/mnt"))
    reader.cache = Path(tempfile.mkdtemp(dir=BASE))
    reader.options = ["--read-only"]
    reader.mount()
    return reader


@contextmanager
def access_log(system):
    """Yields a function that returns the seconds of all file calls since it was last called."""
    with tempfile.NamedTemporaryFile(dir=BASE) as log, open(log.name) as unread:
        copier = subprocess.Popen(["cat", system.mount_point / ".accesslog"], stdout=log)

        def seconds():
            # A mount may hold its lines back for a second.
            time.sleep(1.2)
            return sum(map(float, re.findall(r"<([\d.]+)>$", unread.read(), re.MULTILINE)))

        try:
            yield seconds
        finally:
            copier.kill()
            copier.wait()


def one_round(name, writer_seconds, reader_seconds):
    collection = new_collection(name)
    ids = numpy.arange(len(VECTORS))
    insert(collection, ids)
    # Earlier calls do not count.
    writer_seconds()
    reader_seconds()
    began = time.monotonic()
    collection.flush(timeout=TIMEOUT_S)
    utility.wait_for_index_building_complete(name, timeout=TIMEOUT_S)
    indexed = time.monotonic()
    collection.load(timeout=TIMEOUT_S)
    search(collection, VECTORS[:1])
    ended = time.monotonic()
    figures = {
        "flush and index": indexed - began,
        "load and search": ended - indexed,
        "all": ended - began,
        "file calls of the writer": writer_seconds(),
        "file calls of the query node": reader_seconds(),
    }
    compare_with_brute_force(collection, ids)
    collection.release(timeout=TIMEOUT_S)
    return figures


def measure(writer):
    atexit.register(writer.end)
    reader = second_mount(writer)
    atexit.register(reader.unmount)
    with Cluster(printed("use/milvus", "localStorage:")) as cluster:
        cluster.start(writer.mount_point)
        cluster.start_node("query", reader.mount_point)
        cluster.wait_for_query_nodes(1)
        with access_log(writer) as writer_seconds, access_log(reader) as reader_seconds:
            rounds = [one_round(f"round{number}", writer_seconds, reader_seconds) for number in range(ROUNDS)]
    for step in rounds[0]:
        times = sorted(one[step] for one in rounds)
        print(f"{writer.name}, {step}: median {statistics.median(times):.2f} s, {times[0]:.2f} to {times[-1]:.2f}")


print(find_juicefs(BASE))
start_redis(BASE)
atexit.register(stop_redis)
store = FarStore(delay_ms=20)
for system in (Holdfast, JuiceFS):
    measure(system(BASE, store, "milvus"))
