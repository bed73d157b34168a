"""The tests that fsspec has for every filesystem, and what they leave out."""

import os
import pickle
import posixpath

import fsspec
import pytest
from fsspec.tests import abstract


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self):
        return fsspec.filesystem("holdfast")

    @pytest.fixture
    def fs_join(self):
        return posixpath.join

    @pytest.fixture
    def fs_path(self, url):
        return url.removeprefix("holdfast://")


class TestCopy(abstract.AbstractCopyTests, Fixtures):
    pass


class TestGet(abstract.AbstractGetTests, Fixtures):
    pass


class TestPut(abstract.AbstractPutTests, Fixtures):
    pass


class TestOpen(abstract.AbstractOpenTests, Fixtures):
    pass


class TestPipe(abstract.AbstractPipeTests, Fixtures):
    pass


def test_a_url_needs_no_import_and_no_hosts(url, place, monkeypatch):
    with fsspec.open(f"{url}/a/b.txt.gz", "wt", compression="infer") as file:
        file.write("Grüße\n")
    cluster, _, name = os.environ["HOLDFAST_META"].removeprefix("holdfast://").rpartition("/")
    monkeypatch.setenv("HOLDFAST_CLUSTER", cluster)
    with fsspec.open(f"holdfast:///{name}{place}/a/b.txt.gz", "rt", compression="infer") as file:
        assert file.read() == "Grüße\n"


def test_listings_and_keys_follow_another_client(url, other):
    fs, path = fsspec.url_to_fs(url)
    assert fs.ls(path) == []
    other.write("a", b"one")
    assert [(one["name"], one["size"]) for one in fs.ls(path)] == [(f"{path}/a", 3)]
    key = fs.ukey(f"{path}/a")
    other.write("a", b"two")
    assert fs.cat(f"{path}/a") == b"two" and fs.ukey(f"{path}/a") != key


def test_many_files_and_ranges_in_one_call(url):
    fs, path = fsspec.url_to_fs(url)
    files = {f"{path}/{number}": b"%010d" % number for number in range(30)}
    fs.pipe(files)
    assert fs.cat(f"{path}/*") == files
    read = fs.cat_ranges([f"{path}/17", f"{path}/none", f"{path}/29"], [8, 0, -3], [None, 1, -1])
    assert read[0] == b"17" and isinstance(read[1], FileNotFoundError) and read[2] == b"02"


def test_a_transaction_shows_its_files_at_its_end_or_never(url, other):
    fs, path = fsspec.url_to_fs(url)
    with fs.transaction:
        with fs.open(f"{path}/kept", "wb") as file:
            file.write(b"data")
        assert other.listdir() == []
    with pytest.raises(KeyError), fs.transaction:
        with fs.open(f"{path}/dropped", "wb") as file:
            file.write(b"data")
        raise KeyError
    assert other.listdir() == ["kept"] and other.read("kept") == b"data"


def test_a_filesystem_can_be_pickled(url):
    fs, path = fsspec.url_to_fs(url, read_ahead=1 << 20)
    fs.pipe_file(f"{path}/a", b"data")
    assert pickle.loads(pickle.dumps(fs)).cat_file(f"{path}/a") == b"data"
