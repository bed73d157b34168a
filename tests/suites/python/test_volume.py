"""The calls of a volume. Where `os` has the same call, a local directory says what is right."""

import array
import errno
import io
import os
import socket

import holdfast
import pytest

FAILING = [
    ("stat", "none"),
    ("stat", "file/below"),
    ("stat", "loop"),
    ("stat", "n" * 256),
    ("mkdir", "file"),
    ("mkdir", "none/below"),
    ("makedirs", "full"),
    ("rmdir", "full"),
    ("rmdir", "file"),
    ("remove", "full"),
    ("remove", "none"),
    ("listdir", "file"),
    ("listdir", "closed"),
    ("readlink", "file"),
    ("rename", "file", "full"),
    ("rename", "full", "full/below"),
    ("link", "file", "loop"),
    ("symlink", "anywhere", "file"),
    ("chown", "file", 0, 0),
    ("getxattr", "file", "user.none"),
    ("open", "full", "rb"),
    ("open", "file", "xb"),
    ("open", "closed/new", "wb"),
]


def call(system, name, *arguments):
    return (open if (system, name) == (os, "open") else getattr(system, name))(*arguments)


def test_errors_are_those_of_os(volume, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for system in (os, volume):
        system.makedirs("full/inner")
        system.mkdir("closed")
        system.chmod("closed", 0)
        system.symlink("loop", "loop")
        call(system, "open", "file", "wb").close()
    for failing in FAILING:
        errors = []
        for system in (os, volume):
            with pytest.raises(OSError) as caught:
                call(system, *failing)
            errors.append((type(caught.value), caught.value.errno, caught.value.strerror))
        assert errors[0] == errors[1], failing
    with pytest.raises(FileNotFoundError, match="'none'"):
        volume.read("none")
    os.chmod("closed", 0o700)


def test_buffers_of_any_type(volume):
    numbers, read = array.array("d", range(1 << 20)), array.array("d", bytes(8 << 20))
    volume.write("numbers", numbers)
    with volume.open("numbers") as file:
        assert file.readinto(read) == 8 << 20 and read == numbers
        with pytest.raises(io.UnsupportedOperation):
            file.write(b"no")
        with pytest.raises((TypeError, BufferError)):
            file.readinto(b"constant")


def test_names_of_any_bytes_and_text(volume, other):
    name = os.fsdecode(b"caf\xe9\n")
    with volume.open(name, "w") as file:
        file.write("eins\nzwölf\n")
    assert other.listdir() == [name]
    with other.open(name, "r") as file:
        assert list(file) == ["eins\n", "zwölf\n"]
    with pytest.raises((ValueError, OSError)):
        volume.write("a\0b", b"")


def test_an_atomic_file_appears_whole_or_not_at_all(volume, other):
    volume.write("model", b"old")
    with volume.open("model", "wb", atomic=True) as file:
        file.write(b"new")
        file.sync()
        assert other.listdir() == ["model"] and other.read("model") == b"old"
    with pytest.raises(KeyError), volume.open("model", "wb", atomic=True) as file:
        file.write(b"half")
        raise KeyError
    with pytest.raises(FileExistsError), volume.open("model", "xb", atomic=True) as file:
        file.write(b"second")
    assert other.listdir() == ["model"] and other.read("model") == b"new"


def test_attributes(volume, other):
    volume.write("file", b"data")
    volume.chmod("file", 0o640)
    volume.utime("file", ns=(1, 2_000_000_003))
    volume.setxattr("file", "user.a", b"\0\xff")
    stat = other.scandir()["file"]
    assert (stat.type, stat.size, stat.mode, stat.uid) == ("file", 4, 0o640, os.getuid())
    assert (stat.atime_ns, stat.mtime_ns) == (1, 2_000_000_003)
    assert other.listxattr("file") == ["user.a"] and other.getxattr("file", "user.a") == b"\0\xff"
    other.removexattr("file", "user.a")
    assert volume.listxattr("file") == [] and volume.usage().free_bytes > 0


def test_clones_and_snapshots(volume):
    volume.makedirs("tree/inner")
    volume.write("tree/inner/file", b"before")
    assert volume.clone("tree", "clone") == volume.snapshot("tree", "snapshot") == 3
    volume.write("tree/inner/file", b"after")
    assert volume.read_many(["clone/inner/file", ("snapshot/inner/file", 2, -1)]) == [b"before", b"for"]
    with pytest.raises(OSError) as caught:
        volume.write("snapshot/inner/file", b"")
    assert caught.value.errno == errno.EROFS
    volume.rmtree("snapshot")
    assert volume.listdir() == ["clone", "tree"]


def test_a_watch_goes_on_at_its_cursor(volume, other):
    watch = volume.watch(timeout=10)
    other.write("a", b"data")
    other.rename("a", "b")
    first = next(watch)
    assert (first.change, first.path, watch.cursor) == ("created", "/a", first.cursor)
    rest = [(one.change, one.path, one.source) for one in other.watch(since=watch.cursor, timeout=0.5)]
    assert rest[-2:] == [("finished", "/a", None), ("renamed", "/b", "/a")]
    with pytest.raises(ValueError):
        volume.watch(since="yesterday")


def test_bad_options_are_named():
    with pytest.raises(TypeError, match="cache_grop"):
        holdfast.Volume(cache_grop="gpu")
    with pytest.raises(FileNotFoundError):
        holdfast.Volume(os.environ["HOLDFAST_META"] + "-none")
    with socket.socket() as unused, pytest.raises(TimeoutError):
        unused.bind(("127.0.0.1", 0))
        holdfast.Volume(f"holdfast://127.0.0.1:{unused.getsockname()[1]}/volume", connect_timeout=0.3)


def test_a_group_without_members_costs_no_read(volume, place):
    volume.write("file", data := os.urandom(1 << 20))
    with holdfast.Volume(subdir=place, cache_group="nobody", read_only=True) as reader:
        assert reader.read("file") == data


def test_the_name_of_a_replica_is_checked_when_the_volume_opens():
    with pytest.raises((OSError, ValueError), match="no replica"):
        holdfast.Volume(replica="typo")
