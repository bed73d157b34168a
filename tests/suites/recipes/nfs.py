"""Ganesha serves /mnt/export to clients of libnfs, and /mnt/other is a second mount. file_servers.sh makes both."""

import ctypes
import fcntl
import json
import os
import subprocess
import tempfile
import unittest
import uuid
from pathlib import Path

from common import listens, printed, shell, wait_for

LIBNFS = ctypes.CDLL("libnfs.so.13")
LIBNFS.nfs_init_context.restype = ctypes.c_void_p
LIBNFS.nfs_get_error.restype = ctypes.c_char_p
# enum nfs4_lock_op
TRY_LOCK = 1
UNLOCK = 2
# The place of the size among the 17 numbers of struct nfs_stat_64.
SIZE = 7
OTHER = Path("/mnt/other")


class NfsFile:
    """An open file of a new NFS client."""

    def __init__(self, name):
        self.context = ctypes.c_void_p(LIBNFS.nfs_init_context())
        self.handle = ctypes.c_void_p()
        self.call("nfs_set_version", 4)
        LIBNFS.nfs4_set_client_name(self.context, uuid.uuid4().hex.encode())
        self.call("nfs_mount", b"127.0.0.1", b"/data")
        self.call("nfs_open", f"/{name}".encode(), os.O_RDWR, ctypes.byref(self.handle))

    def call(self, function, *arguments):
        result = getattr(LIBNFS, function)(self.context, *arguments)
        if result < 0:
            raise OSError(-result, f"{function}: {LIBNFS.nfs_get_error(self.context)}")

    def size(self):
        stat = (ctypes.c_uint64 * 17)()
        self.call("nfs_fstat64", self.handle, stat)
        return stat[SIZE]

    def append(self, data):
        self.call("nfs_pwrite", self.handle, ctypes.c_uint64(self.size()), ctypes.c_uint64(len(data)), data)
        self.call("nfs_fsync", self.handle)

    def lockf(self, operation):
        self.call("nfs_lockf", self.handle, operation, ctypes.c_uint64(1000))


def new_file(name):
    (OTHER / name).write_text("first\n")
    (OTHER / name).chmod(0o666)
    return NfsFile(name)


class BesideAnotherMount(unittest.TestCase):
    def setUp(self):
        config = printed("use/nfs-smb", "EXPORT").replace("192.0.2.0/24", "127.0.0.0/8")
        # No test waits 90 s for the clients of the one before.
        Path("/etc/ganesha/ganesha.conf").write_text(config.replace("NFSV4 {", "NFSV4 { Graceless = true;"))
        self.server = subprocess.Popen(["ganesha.nfsd", "-F", "-L", "/var/log/ganesha.log"])
        wait_for("Ganesha", lambda: listens(2049) or self.server.poll() is not None)

    def tearDown(self):
        self.server.kill()
        self.server.wait()

    def test_appends_under_a_lock_keep_those_of_the_other_mount(self):
        file = new_file("log")
        self.assertEqual(file.size(), 6)
        with (OTHER / "log").open("a") as other:
            fcntl.lockf(other, fcntl.LOCK_EX)
            self.assertRaises(OSError, NfsFile("log").lockf, TRY_LOCK)
            other.write("mount\n")
        file.lockf(TRY_LOCK)
        shell(os.environ["KILL_LEADER"])
        file.append(b"nfs\n")
        file.lockf(UNLOCK)
        self.assertEqual((OTHER / "log").read_text(), "first\nmount\nnfs\n")

    def test_a_replaced_file_is_seen_at_once(self):
        new_file("current")
        new_file("next").append(b"next\n")
        (OTHER / "next").rename(OTHER / "current")
        self.assertEqual(NfsFile("current").size(), 11)

    def test_a_lost_lock_stops_only_changes_of_its_file(self):
        locked = new_file("locked")
        locked.lockf(TRY_LOCK)
        sessions = json.loads(shell("holdfast status data --json"))["sessions"]
        (session,) = (one["session"] for one in sessions if one["mountpoint"] == "/mnt/export")
        shell(f"holdfast cluster evict data {session}")
        touch_and_read_log = "touch /mnt/export || true; cat /var/log/holdfast-data.log"
        wait_for("the loss", lambda: "lock lost" in shell(touch_and_read_log))
        self.assertRaises(OSError, locked.append, b"late\n")
        new_file("unrelated").append(b"new\n")
        self.assertEqual((OTHER / "locked").read_text(), "first\n")
        self.assertEqual((OTHER / "unrelated").read_text(), "first\nnew\n")

    def test_handles_survive_a_mount_with_another_device_number(self):
        file = new_file("kept")
        device = os.stat("/mnt/export").st_dev
        self.tearDown()
        while os.stat("/mnt/export").st_dev == device:
            shell(f"holdfast umount /mnt/export; mount -t tmpfs tmpfs {tempfile.mkdtemp(dir='/run')}")
            shell(printed("use/nfs-smb", "holdfast mount"))
        self.setUp()
        # libnfs does not reconnect by itself.
        file.context = NfsFile("kept").context
        self.assertEqual(file.size(), 6)


unittest.main()
