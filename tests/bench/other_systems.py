"""Starts and mounts MooseFS, CephFS, GlusterFS and SeaweedFS, with their default durability and caches.

Each `start_` function takes an empty directory, and returns the mount point. Nothing here stops a server or limits its
addresses, so it may only run below isolated.sh.
"""

import socket
import subprocess
import sys
import uuid
from collections.abc import Callable
from pathlib import Path

from systems import run, wait_until

HOST = "holdfast-bench"
START_SECONDS = 120


class Servers:
    """The processes of one filesystem. Each has a log in the directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.mount_point = directory / "mnt"
        self.mount_point.mkdir()
        self.processes: dict[Path, subprocess.Popen[bytes]] = {}

    def start(self, name: str, *command: str | Path) -> None:
        log = self.directory / f"{name}.out"
        with log.open("wb") as output:
            self.processes[log] = subprocess.Popen(command, cwd=self.directory, stdout=output, stderr=output)

    def wait_until(self, what: str, is_true: Callable[[], bool]) -> None:
        def check() -> bool:
            for log, process in self.processes.items():
                if process.poll() is not None:
                    sys.exit(f"{process.args[0]} ended with status {process.returncode}; its log is {log}")
            return is_true()

        wait_until(what, check, START_SECONDS)

    def wait_for_port(self, port: int) -> None:
        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((HOST, port)) == 0

        self.wait_until(f"port {port} of {self.directory.name}", listens)

    def wait_for_mount(self) -> Path:
        """Returns when the mount can store data, which is later than it appears."""
        write = ["dd", "if=/dev/zero", f"of={self.mount_point}/ready", "bs=4k", "count=1", "conv=fsync"]
        self.wait_until(str(self.mount_point), self.mount_point.is_mount)
        self.wait_until(f"a write in {self.mount_point}", lambda: succeeds(*write))
        return self.mount_point


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def write_settings(path: Path, settings: dict[str, object], header: str = "") -> Path:
    path.write_text(header + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    return path


def start_moosefs(directory: Path) -> Path:
    """One master and three chunk servers. A file has two copies."""
    servers = Servers(directory)
    as_root = {"WORKING_USER": "root", "WORKING_GROUP": "root"}
    master = directory / "master"
    master.mkdir()
    (master / "metadata.mfs").write_text("MFSM NEW")
    (master / "exports").write_text("* / rw,alldirs,admin,maproot=0:0\n")
    settings = as_root | {"DATA_PATH": master, "EXPORTS_FILENAME": master / "exports"}
    servers.start("master", "mfsmaster", "-f", "-c", write_settings(master / "settings", settings))
    servers.wait_for_port(9421)
    for port in (9501, 9502, 9503):
        state = directory / f"chunks-{port}"
        (state / "disk").mkdir(parents=True)
        (state / "disks").write_text(f"{state}/disk\n")
        settings = as_root | {
            "DATA_PATH": state,
            "HDD_CONF_FILENAME": state / "disks",
            "MASTER_HOST": HOST,
            "CSSERV_LISTEN_PORT": port,
        }
        servers.start(state.name, "mfschunkserver", "-f", "-c", write_settings(state / "settings", settings))
        servers.wait_for_port(port)
    servers.start("mount", "mfsmount", servers.mount_point, "-f", "-H", HOST)
    return servers.wait_for_mount()


def ceph_settings(directory: Path, cluster: str, address: str) -> dict[str, object]:
    return {
        "fsid": cluster,
        "mon host": f"v2:{address}:3300",
        "public addr": address,
        "ms bind msgr1": "false",
        "ms mon client mode": "crc",
        "auth cluster required": "none",
        "auth service required": "none",
        "auth client required": "none",
        "run dir": "/run",
        "crash dir": directory,
        "log file": directory / "$name.log",
        "mon cluster log file": directory / "cluster.log",
        "mon data": directory / "mon",
        "mds data": directory / "mds",
        "osd data": directory / "osd$id",
        "mon data avail crit": 1,
        "bluestore block size": 5 << 30,
        # The three copies may be on one host.
        "osd crush chooseleaf type": 0,
        "osd pool default pg num": 8,
        "osd pool default pg autoscale mode": "off",
    }


def start_cephfs(directory: Path) -> Path:
    """One monitor, one MDS and three OSDs. No manager runs, which is the daemon that can send telemetry."""
    servers = Servers(directory)
    cluster = str(uuid.uuid4())
    address = socket.gethostbyname(HOST)
    settings = write_settings(directory / "ceph.conf", ceph_settings(directory, cluster, address), "[global]\n")
    conf = f"--conf={settings}"

    def ceph(*words: str) -> str:
        return run("ceph", conf, f"--connect-timeout={START_SECONDS}", *words)

    run("monmaptool", conf, "--create", "--addv", "a", f"[v2:{address}:3300]", "--fsid", cluster, directory / "monmap")
    run("ceph-mon", conf, "--mkfs", "-i", "a", "--monmap", directory / "monmap")
    servers.start("mon", "ceph-mon", conf, "-f", "-i", "a")
    servers.wait_for_port(3300)
    for number in "012":
        osd = str(uuid.uuid4())
        (directory / f"osd{number}").mkdir()
        ceph("osd", "new", osd, number)
        run("ceph-osd", conf, "-i", number, "--mkfs", "--osd-uuid", osd)
        servers.start(f"osd{number}", "ceph-osd", conf, "-f", "-i", number)
    servers.wait_until("three OSDs", lambda: " 3 up" in ceph("osd", "stat"))
    ceph("osd", "pool", "create", "metadata")
    ceph("osd", "pool", "create", "data")
    ceph("fs", "new", "bench", "metadata", "data")
    (directory / "mds").mkdir()
    servers.start("mds", "ceph-mds", conf, "-f", "-i", "a")
    servers.wait_until("an active MDS", lambda: "up:active" in ceph("mds", "stat"))
    servers.start("mount", "ceph-fuse", conf, "-f", servers.mount_point)
    return servers.wait_for_mount()


def start_glusterfs(directory: Path) -> Path:
    """A volume with three replicas."""
    servers = Servers(directory)
    Path("/run/gluster").mkdir()
    Path("/var/log/glusterfs").mkdir()
    servers.start("glusterd", "glusterd", "--no-daemon")
    servers.wait_until("glusterd", lambda: succeeds("gluster", "--mode=script", "volume", "list"))
    bricks = [f"{HOST}:{directory}/brick{number}" for number in range(3)]
    # Without `force`, it refuses replicas on one host.
    run("gluster", "--mode=script", "volume", "create", "bench", "replica", 3, *bricks, "force")
    run("gluster", "--mode=script", "volume", "start", "bench")
    run("mount", "-t", "glusterfs", f"{HOST}:/bench", servers.mount_point)
    return servers.wait_for_mount()


def start_seaweedfs(directory: Path) -> Path:
    """A master, a volume server and a filer in one process."""
    servers = Servers(directory)
    (directory / "data").mkdir()
    (directory / "cache").mkdir()
    options = ["-filer", "-master.telemetry=false", "-master.volumeSizeLimitMB=1024", "-volume.max=20"]
    servers.start("server", "weed", "server", f"-ip={HOST}", f"-dir={directory}/data", *options)
    servers.wait_for_port(8888)
    options = [f"-cacheDir={directory}/cache", "-localSocket=/run/seaweedfs-mount.sock"]
    servers.start("mount", "weed", "mount", f"-filer={HOST}:8888", f"-dir={servers.mount_point}", *options)
    return servers.wait_for_mount()
