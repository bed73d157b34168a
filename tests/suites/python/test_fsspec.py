"""The tests that fsspec has for every filesystem, and what they leave out."""

import os
import pickle
import posixpath
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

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


def test_threads_share_one_volume(url):
    with ThreadPoolExecutor(1) as thread:
        ours, theirs = fsspec.filesystem("holdfast"), thread.submit(fsspec.filesystem, "holdfast").result()
    assert ours.locate(url).volume is theirs.locate(url).volume


def test_a_range_in_brackets_is_a_pattern_also_for_a_removal(url):
    fs, path = fsspec.url_to_fs(url)
    fs.pipe({f"{path}/part-{number}": b"" for number in range(3)})
    fs.rm(f"{path}/part-[0-1]")
    assert fs.find(path) == [f"{path}/part-2"]


def test_patterns_work_below_a_name_that_looks_like_one(url, tmp_path):
    fs, path = fsspec.url_to_fs(url)
    fs.pipe({f"{path}/{run}/{name}": run.encode() for run in ("r1", "r[1]") for name in ("a.x", "b.y", "c.z", "d/e")})
    fs.get(f"{path}/r[1]", str(tmp_path), recursive=True)
    fs.put(f"{tmp_path}/r[1]/*.y", f"{path}/put")
    fs.rm(f"{path}/r[1]/*.y")
    ino = fs.info(f"{path}/r[1]/a.x")["ino"]
    fs.mv(f"{path}/r[1]/*", f"{path}/r[1]/", recursive=True)
    fs.mv(f"{path}/r[1]/*", f"{path}/r[1]/d", recursive=True)
    fs.mv([f"{path}/r[1]/d/a.x"], f"{path}/new")
    fs.mv(f"{path}/r[1]", f"{path}/flat", recursive=True, maxdepth=1)
    found = {name.removeprefix(path): data for name, data in fs.cat(fs.find(path)).items()}
    moved = [name for name, data in found.items() if data == b"r[1]"]
    assert moved == ["/new/a.x", "/put/b.y", "/r[1]/d/c.z", "/r[1]/d/e"] and len(found) == 8
    assert fs.info(f"{path}/new/a.x")["ino"] == ino


TREE = ["new/a", "new/day/b", "new/only/c", "table/a", "table/day/b", "table/day/old", "table/new/a", "table/new/z"]


@pytest.mark.parametrize(
    ("source", "target"),
    [
        *[("new/", target) for target in ("table", "table/", "fresh/", "fresh")],
        *[(source, "table/") for source in ("new", "new/a", "new/*", "new/**/b", ["new/a", "new/day/b"])],
        ("table/new/", "table"),
    ],
)
def test_a_move_renames_files_to_where_a_copy_would_put_them(url, source, target):
    def tree_after(move, top):
        fs.pipe({f"{top}/{name}": name.encode() for name in TREE})
        inodes = {info["ino"] for info in fs.find(top, detail=True).values()}
        sources = f"{top}/{source}" if isinstance(source, str) else [f"{top}/{one}" for one in source]
        move(fs, sources, f"{top}/{target}", recursive=True)
        found = fs.find(top, withdirs=True, detail=True)
        is_renamed = all(info["ino"] in inodes for info in found.values() if info["type"] == "file")
        return {name.removeprefix(top): fs.isfile(name) and fs.cat(name) for name in found}, is_renamed

    fs, path = fsspec.url_to_fs(url)
    copied, _ = tree_after(fsspec.AbstractFileSystem.mv, f"{path}/copied")
    assert tree_after(type(fs).mv, f"{path}/moved") == (copied, True)


def test_a_move_never_replaces_what_it_moves(url, volume):
    fs, path = fsspec.url_to_fs(url)
    fs.pipe(files := {f"{path}/{name}": name.encode() for name in ("d/x", "d/d/x", "e/x/y", "e/a", "f/x")})
    volume.symlink("d/d", "inner")
    volume.symlink("d/x", "x")
    moves = [("d/", "d/d"), ("d/", "inner"), ("d/", ""), ("d/*", ""), ("d/d", ""), ("e/", "d"), ("d/", "e"), ("x", "d")]
    moves += [(["d/x", "f/x"], "g"), (["d/x", "f/*"], "f"), (["d/x", "d/d/x"], "d/d")]
    for source, target in moves:
        sources = f"{path}/{source}" if isinstance(source, str) else [f"{path}/{one}" for one in source]
        with pytest.raises(OSError, match=r"within|directory|exists|own file"):
            fs.mv(sources, f"{path}/{target}", recursive=True)
        assert fs.cat(list(files)) == files, (source, target)
    with pytest.raises(OSError, match="within"):
        fs.mv(f"{path}/d/", f"{path}/d/d", recursive=True, maxdepth=2)
    with pytest.raises(FileExistsError):
        fs.mv([f"{path}/d/x", f"{path}/f/x"], [f"{url}/f/x", f"{url}/d/x"])


@pytest.mark.parametrize("elsewhere", ["-other", "/limited"])
def test_a_move_to_another_volume_or_quota_keeps_modes_and_links(url, place, volume, elsewhere):
    fs, target = fsspec.filesystem("holdfast"), os.environ["HOLDFAST_META"] + elsewhere + place
    fs.pipe_file(f"{url}/tree/inner/file", b"data")
    volume.chmod("tree/inner/file", 0o600)
    volume.symlink("inner/file", "tree/link")
    fs.mv(f"{url}/tree", target, recursive=True)
    info = fs.info(f"{target}/link")
    assert (info["islink"], info["mode"], fs.cat(f"{target}/link"), volume.listdir()) == (True, 0o600, b"data", [])


def test_a_file_is_not_copied_onto_itself_through_a_mount(url, place):
    fs, local = fsspec.filesystem("holdfast"), f"{os.environ['MOUNT']}{place}/file"
    fs.pipe_file(f"{url}/file", b"data")
    for call in (lambda: fs.get(f"{url}/file", local), lambda: fs.put(local, f"{url}/file")):
        with pytest.raises(OSError, match="same file"):
            call()
    assert fs.cat(f"{url}/file") == b"data"


def test_a_transaction_takes_touched_and_unclosed_files(url, volume):
    fs = fsspec.filesystem("holdfast")
    with fs.transaction:
        fs.touch(f"{url}/touched")
        (file := fs.open(f"{url}/open", "w")).write("text")
    assert file.closed and volume.read_many(["touched", "open"]) == [b"", b"text"]


def test_the_block_cache_keeps_a_file(url, volume, tmp_path):
    volume.write("file", b"data")
    for _ in range(2):
        with fsspec.open(f"blockcache::{url}/file", blockcache={"cache_storage": str(tmp_path)}) as file:
            assert file.read() == b"data"
    assert b"data" in [path.read_bytes() for path in tmp_path.iterdir()]


def test_an_outage_is_no_empty_directory(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        node, admin = (f"127.0.0.1:{free.getsockname()[1]}" for free in (one, other))
    flags = f"--id 1 --listen {node} --peers 1={node} --admin-listen {admin} --data-dir {tmp_path}/node --init"
    with subprocess.Popen(["metad", *flags.split()]) as metad:
        try:
            url = f"holdfast://{node}/away"
            subprocess.run(["holdfast", "format", url, "--storage", "file", "--bucket", tmp_path / "data"], check=True)
            fsspec.filesystem("holdfast", skip_instance_cache=True).pipe_file(f"{url}/table/rows", b"data")
            fs = fsspec.filesystem("holdfast", timeout=2, connect_timeout=60)
            calls = [fs.glob, fs.find, fs.du, fs.isfile, fs.isdir, fs.lexists, lambda path: list(fs.walk(path))]
            calls += [lambda path: fs.glob(f"{path}/*"), lambda path: fs.cat([f"{path}/rows"], on_error="omit")]
            with fs.locate(url).volume, ThreadPoolExecutor(len(calls)) as threads:
                metad.send_signal(signal.SIGSTOP)
                os.waitpid(metad.pid, os.WUNTRACED)
                begun = [threads.submit(call, f"{url}/table") for call in calls]
                errors = [type(call.exception()) for call in begun]
                metad.send_signal(signal.SIGCONT)
            assert errors == [TimeoutError] * len(calls)
        finally:
            metad.kill()


def test_the_files_of_a_tree_are_transferred_side_by_side(url, tmp_path, monkeypatch):
    fs, names = fsspec.filesystem("holdfast", skip_instance_cache=True), [f"d{n % 2}/e/file{n}" for n in range(8)]
    for name in names:
        (tmp_path / "tree" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "tree" / name).write_text(name)
    meeting = threading.Barrier(len(names), timeout=60)

    def after_meeting(transfer):
        def wrapped(source, *more, **options):
            if "/e/file" in source:
                meeting.wait()
            transfer(source, *more, **options)

        return wrapped

    for method in ("put_file", "cp_file", "get_file"):
        monkeypatch.setattr(fs, method, after_meeting(getattr(fs, method)))
    progress = fsspec.Callback()
    fs.put(str(tmp_path / "tree"), f"{url}/put", recursive=True, callback=progress)
    fs.copy(f"{url}/put", f"{url}/copied", recursive=True)
    fs.get(f"{url}/copied", str(tmp_path / "got"), recursive=True)
    assert [(tmp_path / "got" / name).read_text() for name in names] == names
    assert progress.value == progress.size == len(names) + 5


def test_copies_that_depend_on_each_other_keep_their_order_and_an_error_is_raised(url):
    fs, chain = fsspec.filesystem("holdfast"), [f"{url}/{n}" for n in range(20)]
    fs.pipe(chain[0], b"first")
    fs.copy(chain[:-1], chain[1:])
    assert fs.cat(chain[-1]) == b"first"
    with pytest.raises(FileNotFoundError):
        fs.copy([chain[0], f"{url}/absent"], [f"{url}/one", f"{url}/other"])
