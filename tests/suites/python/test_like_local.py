"""The same random calls on a volume and on a local disk give the same results, errors and trees.

HOLDFAST_SEED names the first seed, and HOLDFAST_SEEDS their number. The runs share one volume, from several threads.
"""

import errno
import functools
import glob
import os
import random
import shutil
import stat
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pytest

FIRST = int(os.environ.get("HOLDFAST_SEED", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("HOLDFAST_SEEDS", "3")))
STEPS = 120
QUERIES = ["exists", "lexists", "isfile", "isdir", "info", "cat", "cat_file", "tail"]
NAMES = ["run1", "run[1]", "run?", "r*", "a b#%41", os.fsdecode(b"caf\xe9")]
# `LocalFileSystem.copy` takes names for patterns, too. So the local disk has harmless characters in their places.
PLAIN = str.maketrans("[]?*", "()!+")


def outcome(call, *arguments, **options):
    try:
        return call(*arguments, **options)
    except (OSError, ValueError) as error:
        return error


class Side:
    """A directory, with the ways to spell it."""

    def __init__(self, protocol, tops, system, inner, letters):
        self.protocol, self.tops, self.system, self.inner = protocol, tops, system, inner
        self.letters = letters
        # Names that match each other, if they are taken for patterns.
        for name in NAMES[:4]:
            system.makedirs(f"{inner}/{self.spelt(name)}")

    def call(self, name, paths, spellings, options):
        fs, paths = fsspec.filesystem(self.protocol, auto_mkdir=True), list(map(self.spelt, paths))
        if name in ("link", "symlink"):
            first = os.path.basename(paths[0]) if name == "symlink" else f"{self.inner}/{paths[0]}"
            return getattr(self.system, name)(first, f"{self.inner}/{paths[1]}")
        # The local ones take no URL.
        if name in ("chmod", "lexists"):
            spellings = [0, 0]
        urls = [f"{self.tops[spelling]}/{path}" for path, spelling in zip(paths, spellings, strict=False)]
        if name == "write":
            with fs.open(urls[0], options["mode"]) as file:
                return file.write(options["value"] if "b" in options["mode"] else options["value"].hex())
        if name == "glob":
            urls = [f"{self.tops[spellings[0]]}/{options['pattern']}"]
        result = getattr(fs, name)(*urls, **({} if name == "glob" else options))
        if name == "info":
            size = result["type"] == "file" and result["size"]
            return result["type"], size, result["mode"] & 0o777, result["uid"], result["islink"]
        if isinstance(result, list):
            return sorted(path.rpartition(self.inner)[2].translate(PLAIN) for path in result)
        return result

    def spelt(self, path):
        return path.translate(self.letters)


@functools.lru_cache(1000)
def content_of(volume, path, kind, _ino, _version):
    return volume.read(path) if kind == "file" else volume.readlink(path).translate(PLAIN)


def our_tree(volume, top, below=""):
    tree = {}
    for name, about in volume.scandir(f"{top}/{below}").items():
        path, content = f"{top}/{below}{name}", None
        if about.type == "directory":
            tree |= our_tree(volume, top, f"{below}{name}/")
        else:
            content = about.nlink, content_of(volume, path, about.type, about.ino, about.version)
        tree[below + name] = about.type, about.mode, about.uid, about.gid, content
    return tree


def local_tree(top):
    tree = {}
    for path in top.rglob("*"):
        about = path.lstat()
        kind = {stat.S_IFDIR: "directory", stat.S_IFREG: "file", stat.S_IFLNK: "symlink"}[stat.S_IFMT(about.st_mode)]
        content = None
        if kind != "directory":
            content = about.st_nlink, path.read_bytes() if kind == "file" else os.readlink(path)
        tree[str(path.relative_to(top))] = kind, stat.S_IMODE(about.st_mode), about.st_uid, about.st_gid, content
    return tree


def draw(dice, tree):
    def new():
        above = dice.choice(["", "", *(f"{path}/" for path in tree if tree[path][0] != "file" or dice.random() < 0.1)])
        return above + "/".join(dice.choices(NAMES, k=dice.choice([1, 1, 1, 1, 2])))

    def some(known):
        return dice.choice(list(tree)) if tree and dice.random() < known else new()

    path, value, flag = some(0.85), dice.randbytes(dice.randrange(1, 20)), dice.random() < 0.7
    target = dice.choice([new(), new(), some(1), path, f"{path}/", os.path.dirname(path)])
    return dice.choice(
        [
            *[("mv", [path, target], {"recursive": True})] * 2,
            *[("copy", [path, target], {"recursive": flag})] * 2,
            *[("rm", [path], {"recursive": flag})] * 2,
            *[("pipe_file", [some(0.4)], {"value": value})] * 2,
            ("write", [some(0.5)], {"value": value, "mode": dice.choice(["wb", "ab", "xb", "r+b", "w", "a"])}),
            ("touch", [some(0.5)], {"truncate": flag}),
            ("mkdir", [new()], {"create_parents": flag}),
            ("makedirs", [new()], {"exist_ok": flag}),
            ("chmod", [path], {"mode": dice.choice([0o700, 0o750, 0o500])}),
            (dice.choice(["link", "symlink"]), [path, new()], {}),
            (dice.choice(["rmdir", "rm_file"]), [path], {}),
            *[(dice.choice(QUERIES), [path], {})] * 2,
            ("ls", [path], {"detail": False}),
            ("find", [path], {"withdirs": flag, "maxdepth": dice.choice([None, 1, 2])}),
            ("glob", [path], {"pattern": dice.choice(["*", "**/run?", "*/r*", "run[0-9]/**"])}),
        ]
    )


def is_left_out(name, paths, options, top):
    """The differences that docs/use/python.md lists, and the calls that a local disk cannot judge."""
    first, last = (f"{top}/{path.translate(PLAIN)}" for path in (paths[0], paths[-1]))
    if name in ("rm", "mv", "copy", "cat") and not os.path.lexists(first):
        is_pattern = glob.has_magic(paths[0].replace("[", "") if name in ("rm", "mv") else paths[0])
        # It makes the directories above the target before it misses the source.
        return is_pattern or name in ("mv", "copy")
    inside = f"{last}/{os.path.basename(first)}"
    if name == "mv" and os.path.lexists(inside) and not os.path.samestat(os.lstat(first), os.lstat(inside)):
        return True
    return {
        "pipe_file": os.path.isfile(first) and os.stat(first).st_nlink > 1,
        # Trees would be removed in part, in the order of a listing.
        "chmod": options.get("mode") == 0o500 and os.path.isdir(first),
        "link": os.path.islink(first),
        # `shutil.move` copies after any refusal, and follows links when it compares.
        "mv": os.path.islink(first) and os.path.exists(last),
        "copy": not os.path.exists(first),
    }.get(name, False)


def is_alike(name, ours, local):
    if not isinstance(local, Exception) or not isinstance(ours, OSError):
        return ours == local
    if isinstance(local, shutil.Error | ValueError):
        return ours.errno in (errno.EINVAL, errno.EEXIST, errno.EISDIR, errno.EACCES)
    # Python's `makedirs` reports whichever of its steps has met something else than a directory.
    in_the_way = {errno.EEXIST, errno.ENOTDIR, errno.ENOENT, errno.ELOOP}
    makes_parents = name in ("mv", "copy", "pipe_file", "write", "touch", "mkdir", "makedirs")
    return type(ours) is type(local) or (makes_parents and {ours.errno, local.errno} <= in_the_way)


def compare(seed, root, place, top, threads):
    dice, meta, inner = random.Random(seed), os.environ["HOLDFAST_META"], f"{place}/{seed}"
    urls = [meta.removeprefix("holdfast://"), meta, f"holdfast:///{meta.rpartition('/')[2]}"]
    ours = Side("holdfast", [url + inner for url in urls], root, inner, {})
    local = Side("file", [top, f"file://{top}", top], os, str(top), PLAIN)
    tree = our_tree(root, inner)
    for step in range(STEPS):
        name, paths, options = draw(dice, tree)
        if is_left_out(name, paths, options, top) or (name == "copy" and len(tree) > 25):
            continue
        call = name, paths, dice.choices(range(3), k=2), options
        results = [threads.submit(outcome, side.call, *call).result() for side in (ours, local)]
        where = f"HOLDFAST_SEED={seed}, step {step}: {call} gave {results}"
        assert is_alike(name, *results), where
        if name not in (*QUERIES, "ls", "find", "glob"):
            tree = our_tree(root, inner)
        assert {path.translate(PLAIN): about for path, about in tree.items()} == local_tree(top), where


def test_a_filesystem_behaves_as_the_local_one(root, place, tmp_path, monkeypatch):
    monkeypatch.setenv("HOLDFAST_CLUSTER", os.environ["HOLDFAST_META"].removeprefix("holdfast://").rpartition("/")[0])
    with ThreadPoolExecutor(3) as threads, ThreadPoolExecutor(3) as runs:
        done = [runs.submit(compare, seed, root, place, tmp_path / str(seed), threads) for seed in SEEDS]
    failures = [repr(run.exception())[:900] for run in done if run.exception()]
    assert not failures, "\n".join(failures)


@pytest.mark.parametrize("mode", ["rb", "r+b", "wb", "w+b", "ab", "a+b", "r", "w", "a", "w+"])
def test_a_file_behaves_as_a_local_one(volume, other, tmp_path, mode):
    dice, is_binary = random.Random(f"{FIRST} {mode}"), "b" in mode
    volume.write("file", old := b"old\r\nlines\n" * 999)
    (tmp_path / "file").write_bytes(old)
    options = {"buffering": 0} if is_binary else {"encoding": "utf-8"}
    with open(tmp_path / "file", mode, **options) as local, volume.open("file", mode) as ours:
        for step in range(STEPS):
            size, offset = dice.choice([0, 1, 100, 70_000]), dice.choice([-1, 0, dice.randrange(200_000)])
            data = dice.randbytes(size) if is_binary else dice.randbytes(size).hex("\n", 40)
            calls = [("write", data), ("writelines", [data, data]), ("read",), ("tell",), ("flush",)]
            calls += [("seek", 0), ("seek", 0, os.SEEK_END)]
            if is_binary or mode == "r":
                calls += [("read", size), ("readline",), ("readline", size + 1)]
            if is_binary:
                calls += [("seek", offset, dice.randrange(3)), ("truncate", offset), ("truncate",)]
            name, *arguments = ("close",) if step == STEPS - 15 else dice.choice(calls)
            # The buffer of `open` takes an append to be where the position was.
            if (mode, name) != ("a", "seek"):
                results = [outcome(getattr(file, name), *arguments) for file in (ours, local)]
                one, two = (type(result) if isinstance(result, Exception) else result for result in results)
                assert one == two, f"HOLDFAST_SEED={FIRST}, step {step}: {name}"
    assert other.read("file") == (tmp_path / "file").read_bytes()


def test_threads_that_share_a_file_lose_no_line(volume):
    lines = [b"%04d\n" % number for number in range(500)]
    with volume.open("file", "w+b") as file, ThreadPoolExecutor(8) as threads:
        assert set(threads.map(file.write, lines)) == {5}
        file.seek(0)
        assert sorted(threads.map(lambda _: file.readline(), lines)) == lines
