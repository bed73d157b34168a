"""An SMB client and the mount /mnt/other use one file. file_servers.sh starts the server."""

import fcntl
import unittest
import uuid
from pathlib import Path

from smbprotocol import open as smb
from smbprotocol.connection import Connection
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect


class BesideAnotherMount(unittest.TestCase):
    def setUp(self):
        connection = Connection(uuid.uuid4(), "127.0.0.1")
        connection.connect()
        self.addCleanup(connection.disconnect)
        session = Session(connection, "root", "secret")
        session.connect()
        share = TreeConnect(session, r"\\127.0.0.1\data")
        share.connect()
        self.other = Path("/mnt/other", self.id())
        self.other.write_bytes(b"old")
        self.file = smb.Open(share, self.other.name)
        create, _ = self.open_request()
        reply = connection.send(create, session.session_id, share.tree_connect_id)
        self.opened = smb.SMB2CreateResponse()
        self.opened.unpack(connection.receive(reply)["data"].get_value())
        self.file.file_id = self.opened["file_id"].get_value()

    def open_request(self):
        return self.file.create(
            smb.ImpersonationLevel.Impersonation,
            smb.FilePipePrinterAccessMask.GENERIC_ALL,
            smb.FileAttributes.FILE_ATTRIBUTE_NORMAL,
            smb.ShareAccess.FILE_SHARE_READ,
            smb.CreateDisposition.FILE_OPEN,
            smb.CreateOptions.FILE_NON_DIRECTORY_FILE,
            oplock_level=smb.RequestedOplockLevel.SMB2_OPLOCK_LEVEL_BATCH,
            send=False,
        )

    def test_the_client_may_cache_nothing(self):
        self.assertEqual(self.opened["oplock_level"].get_value(), smb.RequestedOplockLevel.SMB2_OPLOCK_LEVEL_NONE)

    def test_a_lock_shows_the_newest_bytes_and_excludes_the_other_mount(self):
        self.assertEqual(self.file.read(0, 100), b"old")
        self.other.write_bytes(b"newer")
        lock = smb.SMB2LockElement()
        lock["length"] = 100
        lock["flags"] = smb.LockFlags.SMB2_LOCKFLAG_EXCLUSIVE_LOCK
        self.file.lock([lock])
        self.assertEqual(self.file.read(0, 100), b"newer")
        with self.other.open("a") as other, self.assertRaises(BlockingIOError):
            fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)


unittest.main()
