"""A past moment, with and without the cluster."""

import errno
import os
import pickle
import subprocess
import time
import uuid

import holdfast
import pytest


def test_a_past_moment_is_read_only_and_the_same_for_workers(tmp_path):
    name = f"past-{uuid.uuid4().hex[:8]}"
    meta = f"{os.environ['HOLDFAST_META'].rpartition('/')[0]}/{name}"
    subprocess.run(["holdfast", "format", meta, "--storage", "file", "--bucket", tmp_path], check=True)

    def save(content):
        with holdfast.Volume(meta) as live:
            assert live.time is None
            live.write("file", content)
        subprocess.run(["holdfast", "backup", meta], check=True)

    save(b"old")
    with holdfast.Volume(name, at="latest", storage="file", bucket=tmp_path) as past:
        # States are named in whole seconds.
        time.sleep(1)
        save(b"new")
        with pickle.loads(pickle.dumps(past)) as worker, holdfast.Volume(meta, at=past.time) as asking:
            assert [volume.read("file") for volume in (past, worker, asking)] == [b"old"] * 3
        with pytest.raises(OSError, match=os.strerror(errno.EROFS)):
            past.write("file", b"")
    with pytest.raises(ValueError, match="needs the option at"):
        holdfast.Volume(name, storage="file", bucket=tmp_path)
