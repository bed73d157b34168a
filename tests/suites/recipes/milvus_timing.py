"""Seconds from the call of flush to the first search on a cold query node, with the object store 20 ms away.

Each round has a new collection, so the query node and its mount have seen none of the files.
"""

import atexit
import copy
import os
import statistics
import tempfile
import time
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


def one_round(name):
    collection = new_collection(name)
    ids = numpy.arange(len(VECTORS))
    insert(collection, ids)
    began = time.monotonic()
    collection.flush(timeout=TIMEOUT_S)
    utility.wait_for_index_building_complete(name, timeout=TIMEOUT_S)
    indexed = time.monotonic()
    collection.load(timeout=TIMEOUT_S)
    search(collection, VECTORS[:1])
    ended = time.monotonic()
    compare_with_brute_force(collection, ids)
    collection.release(timeout=TIMEOUT_S)
    return {"flush and index": indexed - began, "load and search": ended - indexed, "all": ended - began}


def measure(writer):
    atexit.register(writer.end)
    reader = second_mount(writer)
    atexit.register(reader.unmount)
    with Cluster(printed("milvus", "localStorage:")) as cluster:
        cluster.start(writer.mount_point)
        cluster.start_node("query", reader.mount_point)
        cluster.wait_for_query_nodes(1)
        rounds = [one_round(f"round{number}") for number in range(ROUNDS)]
    for step in rounds[0]:
        times = sorted(one[step] for one in rounds)
        print(f"{writer.name}, {step}: median {statistics.median(times):.1f} s, {times[0]:.1f} to {times[-1]:.1f}")


print(find_juicefs(BASE))
start_redis(BASE)
atexit.register(stop_redis)
store = FarStore(delay_ms=20)
for system in (Holdfast, JuiceFS):
    measure(system(BASE, store, "milvus"))
