"""The processes of a Milvus cluster on one machine, and a collection whose searches are exact."""

import lzma
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import milvus
import numpy
import yaml
from common import listens, wait_for
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, MilvusException, connections, utility

TOOLS = Path(os.environ["MILVUS_TOOLS"])
PACKAGE = Path(milvus.__file__).parent / "data"
SERVER = TOOLS / "server"
VECTORS = numpy.random.default_rng(1).random((int(os.environ.get("VECTORS", "100000")), 128), "f")
LISTS = 8
TIMEOUT_S = 600
WRITER_ROLES = ["rootcoord", "querycoord", "datacoord", "datanode", "indexnode", "proxy"]
KAFKA = """
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:9093
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093
log.dirs=kafka
log.cleaner.enable=false
message.max.bytes=20000000
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
"""
# The services around Milvus, less idle work, and an early removal of old files.
SETTINGS = """
etcd: {endpoints: "127.0.0.1:2379", use: {embed: false}}
mq: {type: kafka}
kafka: {brokerList: "127.0.0.1:9092"}
localStorage: {path: /mnt/vectors/}
common: {session: {ttl: 20}}
grpc: {client: {dialTimeout: 5000}}
rootCoord: {ip: 127.0.0.1, dmlChannelNum: 1}
proxy: {ip: 127.0.0.1, timeTickInterval: 500}
queryCoord: {ip: 127.0.0.1}
queryNode: {ip: 127.0.0.1, segcore: {interimIndex: {enableIndex: false}}}
dataCoord: {ip: 127.0.0.1, gc: {interval: 5, dropTolerance: 10}}
dataNode: {ip: 127.0.0.1}
indexNode: {ip: 127.0.0.1}
"""


def unpack_server():
    if SERVER.exists():
        return
    new = Path(tempfile.mkdtemp(dir=TOOLS))
    for packed in (PACKAGE / "bin").glob("*.lzma"):
        (new / packed.stem).write_bytes(lzma.decompress(packed.read_bytes()))
    (new / "milvus").chmod(0o755)
    new.rename(SERVER)


def merge(config, changes):
    for key, value in changes.items():
        if isinstance(value, dict):
            merge(config.setdefault(key, {}), value)
        else:
            config[key] = value


class Cluster:
    """Logs are in /var/log, which the suite has made private."""

    def __init__(self, storage_settings):
        self.home = Path(tempfile.mkdtemp(dir="/var/cache"))
        self.processes = {}
        self.nodes_count = 0
        template = (PACKAGE / "config.yaml.template").read_text()
        # Each {{ name: default }} becomes its default.
        self.config = yaml.safe_load(re.sub(r"\{\{[^:}]*:? ?([^}]*?) *\}\}", r"\1", template))
        del self.config["pulsar"]
        merge(self.config, yaml.safe_load(SETTINGS))
        merge(self.config, yaml.safe_load(storage_settings))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        connections.disconnect("default")
        for name in list(self.processes):
            self.kill(name)
        shutil.rmtree(self.home)

    def spawn(self, name, *command, **variables):
        env = dict(os.environ, AWS_EC2_METADATA_DISABLED="true", **variables)
        with open(f"/var/log/{name}.log", "a") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, env=env, cwd=self.home, process_group=0)
        self.processes[name] = process

    def kill(self, name):
        process = self.processes.pop(name)
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def wait_for(self, what, condition):
        def is_met():
            for name, process in self.processes.items():
                assert process.poll() is None, f"{name} has ended"
            try:
                return condition()
            except MilvusException:
                return False

        wait_for(what, is_met)

    def start(self, storage):
        """Starts everything but query nodes."""
        unpack_server()
        self.spawn("etcd", "etcd")
        (self.home / "kafka.conf").write_text(KAFKA)
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx500m", "-cp", f"{TOOLS}/kafka/*"]
        self.spawn("kafka", *java, "kafka.tools.StorageTool", "format", "-t", "A" * 21 + "g", "-c", "kafka.conf")
        self.processes["kafka"].wait()
        self.spawn("kafka", *java, "kafka.Kafka", "kafka.conf")
        self.wait_for("Kafka", lambda: listens(9092))
        self.start_node("writer", storage, "mixture " + " ".join(f"-{role}=true" for role in WRITER_ROLES))
        self.wait_for("the proxy", lambda: listens(19530))
        self.wait_for("Milvus", lambda: connections.connect(host="127.0.0.1") or utility.list_collections() == [])

    def start_node(self, name, storage, role="querynode"):
        """The node sees `storage` as /mnt/vectors, as on a machine of its own."""
        self.nodes_count += 1
        self.config["queryNode"]["port"] = 21200 + self.nodes_count
        home = self.home / name
        home.mkdir()
        (home / "milvus.yaml").write_text(yaml.safe_dump(self.config))
        (home / "glog.conf").write_text("--logtostdout=true\n")
        server = f"LD_LIBRARY_PATH={SERVER} exec {SERVER}/milvus run {role} -alias={name}"
        self.spawn(
            name,
            *["unshare", "--mount", "sh", "-c", f"mount --bind {storage} /mnt/vectors && {server}"],
            MILVUSCONF=home,
            MILVUS_RUN_DIR=home,
            METRICS_PORT=str(9100 + self.nodes_count),
            OMP_WAIT_POLICY="passive",
            OPENBLAS_NUM_THREADS="1",
        )

    def wait_for_query_nodes(self, count):
        group = "__default_resource_group"
        self.wait_for("query nodes", lambda: utility.describe_resource_group(group).num_available_node == count)


def new_collection(name):
    fields = [FieldSchema("id", DataType.INT64, is_primary=True), FieldSchema("vector", DataType.FLOAT_VECTOR, dim=128)]
    collection = Collection(name, CollectionSchema(fields), consistency_level="Strong", shards_num=1)
    collection.set_properties({"collection.autocompaction.enabled": "false"})
    index = {"index_type": "IVF_FLAT", "metric_type": "L2", "params": {"nlist": LISTS}}
    collection.create_index("vector", index, timeout=TIMEOUT_S)
    return collection


def insert(collection, ids):
    for batch in numpy.array_split(ids, len(ids) // 10_000 + 1):
        collection.insert([batch.tolist(), VECTORS[batch].tolist()], timeout=TIMEOUT_S)


def search(collection, queries):
    """IVF_FLAT is exact when it probes all lists."""
    exact = {"metric_type": "L2", "params": {"nprobe": LISTS}}
    return collection.search(queries.tolist(), "vector", exact, 10, output_fields=["vector"], timeout=TIMEOUT_S)


def compare_with_brute_force(collection, ids):
    queries = numpy.random.default_rng(len(ids)).random((20, 128), "f")
    stored = VECTORS[ids]
    for query, hits in zip(queries, search(collection, queries), strict=True):
        distances = ((stored - query) ** 2).sum(axis=1)
        assert set(hits.ids) == set(ids[distances.argsort()[:10]]), "a search differs from brute force"
        assert all(numpy.array_equal(hit.entity.get("vector"), VECTORS[hit.id]) for hit in hits), "a vector has changed"
    count = collection.query("", output_fields=["count(*)"], timeout=TIMEOUT_S)[0]["count(*)"]
    assert count == len(ids), f"{count} rows of {len(ids)}"
