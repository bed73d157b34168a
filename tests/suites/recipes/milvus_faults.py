"""milvus_faults.py mounts|gateway: searches stay exact through flushes, a compaction and failovers of metad."""

import os
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy
from common import printed, shell
from milvus_cluster import TIMEOUT_S, VECTORS, Cluster, compare_with_brute_force, insert, new_collection
from pymilvus import utility

HAS_GATEWAY = sys.argv[1] == "gateway"
# Below the writer's mount. On S3, Milvus puts its objects under the prefix `files`.
INSERT_LOGS = Path("/mnt/vectors", "files" if HAS_GATEWAY else "", "insert_log")


def start_query_node(cluster, name):
    storage = tempfile.mkdtemp(dir="/mnt")
    if not HAS_GATEWAY:
        mount = printed("use/milvus", "--read-only").replace("/mnt/vectors", storage)
        shell(mount.replace("/var/cache/holdfast", f"/var/cache/{name}"))
    cluster.start_node(name, storage)


def segment_directories():
    return set(INSERT_LOGS.glob("*/*/*"))


def with_failover(work):
    """Kills the leader when Milvus begins to write its next segment."""
    known = segment_directories()
    deadline = time.monotonic() + TIMEOUT_S
    with ThreadPoolExecutor() as pool:
        running = pool.submit(work)
        while segment_directories() <= known and time.monotonic() < deadline:
            time.sleep(0.05)
        print(shell(os.environ["KILL_LEADER"]), end="", flush=True)
        running.result()
    assert segment_directories() - known, "Milvus has written no segment"


def loaded_rows():
    """Counts the rows that all query nodes have from files, and not from the message queue."""
    return sum(segment.num_rows * len(segment.nodeIds) for segment in utility.get_query_segment_info("test"))


def add(cluster, collection, new):
    def insert_and_flush():
        insert(collection, new)
        collection.flush(timeout=TIMEOUT_S)

    with_failover(insert_and_flush)
    ids = numpy.arange(new[-1] + 1)
    cluster.wait_for("the new segments", lambda: loaded_rows() == 2 * len(ids))
    compare_with_brute_force(collection, ids)


def delete_and_compact(cluster, collection, ids):
    left = ids[ids % 10 != 0]
    collection.delete(f"id in {ids[::10].tolist()}", timeout=TIMEOUT_S)
    collection.flush(timeout=TIMEOUT_S)
    old = [path for path in INSERT_LOGS.rglob("*") if path.is_file()]
    with_failover(lambda: collection.compact(timeout=TIMEOUT_S))
    cluster.wait_for("the compacted segment", lambda: len(utility.get_query_segment_info("test")) == 1)
    compare_with_brute_force(collection, left)
    cluster.wait_for("the removal of old files", lambda: not any(path.exists() for path in old))
    return left


shell(printed("use/milvus", "holdfast mount"))
with Cluster(printed("use/milvus", "minio:" if HAS_GATEWAY else "localStorage:")) as cluster:
    if HAS_GATEWAY:
        cluster.spawn("gateway", "bash", "-c", printed("use/milvus", "holdfast gateway"))
    cluster.start(tempfile.mkdtemp(dir="/mnt") if HAS_GATEWAY else "/mnt/vectors")
    start_query_node(cluster, "query1")
    start_query_node(cluster, "query2")
    cluster.wait_for_query_nodes(2)
    collection = new_collection("test")
    collection.load(replica_number=2, timeout=TIMEOUT_S)
    all_ids = numpy.arange(len(VECTORS))
    for batch in numpy.array_split(all_ids, 3):
        add(cluster, collection, batch)
    left_ids = delete_and_compact(cluster, collection, all_ids)

    collection.release(timeout=TIMEOUT_S)
    cluster.kill("query1")
    cluster.kill("query2")
    cluster.wait_for_query_nodes(0)
    start_query_node(cluster, "query3")
    cluster.wait_for_query_nodes(1)
    collection.load(timeout=TIMEOUT_S)
    compare_with_brute_force(collection, left_ids)
