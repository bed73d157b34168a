"""Volumes for fsspec. A path is NODES/VOLUME/PATH, as that of S3 begins with a bucket.

fsspec's defaults are made for object stores. The model here is its `LocalFileSystem`, and docs/use/python.md lists
the differences.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import datetime
import errno
import itertools
import os
import posixpath
import threading
import weakref
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from fsspec import AbstractFileSystem
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.implementations.local import LocalFileSystem
from fsspec.utils import stringify_path

from . import _batch, _patterns, _process, _transfer
from ._fsspec_files import Cacheable, Staged
from ._log import logger
from ._transfer import Place
from ._wrappers import Compressed, Text
from .file import File, refusal
from .records import Stat
from .volume import Volume

_SCHEME = "holdfast://"
_PORT = 9460
_TYPES = {"file": "file", "directory": "directory", "symlink": "link", "special": "other"}
# The cluster has answered that a path leads to nothing for this user. After any other error, nobody knows.
_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.ESTALE, errno.EACCES)

# fsspec makes a filesystem for each thread. They share their volumes, and so the sessions and the caches.
_shared: weakref.WeakValueDictionary[str, Volume] = weakref.WeakValueDictionary()


class _Move(NamedTuple):
    source: str
    target: str
    depth: int | None


def _shared_volume(meta: str, options: dict[str, Any]) -> Volume:
    variables = sorted(pair for pair in os.environ.items() if pair[0].startswith("HOLDFAST_"))
    key = repr((meta, sorted(options.items()), variables, os.geteuid()))
    with _process.current.opening:
        if (volume := _shared.get(key)) is None or volume._is_closed:
            volume = _shared[key] = Volume(meta, **options)
        return volume


def _omit_absent(error: Exception) -> None:
    if not isinstance(error, OSError) or error.errno not in (*_ABSENT, errno.EISDIR):
        raise error
    if error.errno == errno.EACCES:
        logger.warning("left out: %s", error)


def _info(name: str, stat: Stat) -> dict[str, Any]:
    fields = {"size": stat.size, "mode": stat.mode, "uid": stat.uid, "gid": stat.gid, "ino": stat.ino}
    times = {"mtime": stat.mtime_ns / 1e9, "created": stat.birthtime_ns / 1e9, "version": stat.version}
    links = {"islink": stat.type == "symlink", "nlink": stat.nlink}
    return {"name": name, "type": _TYPES[stat.type], **links, **fields, **times}


def _transfer_all(pairs: list[_batch.Pair], transfer: Callable[..., None], callback: Any, options: Any) -> None:
    callback.set_size(len(pairs))
    counting = threading.Lock()

    def transfer_one(pair: _batch.Pair) -> None:
        with callback.branched(*pair) as child:
            transfer(*pair, callback=child, **options)
        with counting:
            callback.relative_update()

    _batch.run(pairs, transfer_one)


class HoldfastFileSystem(AbstractFileSystem):  # type: ignore[misc]
    """holdfast://host:port,host:port/volume/path. Without hosts, the cluster is that of HOLDFAST_CLUSTER.

    The options are those of `Volume`. With `auto_mkdir`, a write makes the directories above its file. Nothing is
    cached here: the volume has its own caches, which are never stale.
    """

    protocol = "holdfast"

    def __init__(self, auto_mkdir: bool = True, **options: Any) -> None:
        super().__init__(use_listings_cache=False)
        of_fsspec = ("use_listings_cache", "listings_expiry_time", "max_paths", "asynchronous")
        self.auto_mkdir = auto_mkdir
        self._options = {name: value for name, value in options.items() if name not in of_fsspec}
        self._volumes: dict[tuple[str, str], Volume] = {}

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return stringify_path(path).removeprefix(_SCHEME).rstrip("/")

    def locate(self, path: str) -> Place:
        """The volume of a URL, and the path in it."""
        nodes, _, rest = self._strip_protocol(path).partition("/")
        name, _, inner = rest.partition("/")
        if not name:
            raise FileNotFoundError(errno.ENOENT, "the path names no volume", path)
        if (nodes, name) not in self._volumes or self._volumes[nodes, name]._is_closed:
            hosts = (host if host.rpartition(":")[2].isdigit() else f"{host}:{_PORT}" for host in nodes.split(","))
            meta = f"{_SCHEME}{','.join(hosts)}/{name}" if nodes else name
            self._volumes[nodes, name] = _shared_volume(meta, self._options)
        return Place(self._volumes[nodes, name], f"/{inner}")

    def info(self, path: str, **_: Any) -> dict[str, Any]:
        (volume, inner), path = self.locate(path), self._strip_protocol(path)
        if (stat := volume.stat(inner, follow_symlinks=False)).type != "symlink":
            return _info(path, stat)
        return _info(path, volume.stat(inner)) | {"islink": True, "destination": volume.readlink(inner)}

    def _stat(self, path: str, follow_symlinks: bool = True) -> Stat | None:
        """A cluster that does not answer is an error, and no missing file. So is a volume that refuses this client."""
        try:
            volume, inner = self.locate(path)
        except FileNotFoundError:
            return None
        try:
            return volume.stat(inner, follow_symlinks=follow_symlinks)
        except OSError as error:
            if error.errno not in _ABSENT:
                raise
            return None

    def _type(self, path: str, follow_symlinks: bool = True) -> str | None:
        return stat.type if (stat := self._stat(path, follow_symlinks)) else None

    def exists(self, path: str, **_: Any) -> bool:
        return self._type(path) is not None

    def lexists(self, path: str, **_: Any) -> bool:
        return self._type(path, follow_symlinks=False) is not None

    def isfile(self, path: str) -> bool:
        return self._type(path) == "file"

    def isdir(self, path: str) -> bool:
        return self._type(path) == "directory"

    def islink(self, path: str) -> bool:
        return self._type(path, follow_symlinks=False) == "symlink"

    def _entry(self, name: str, stat: Stat) -> dict[str, Any]:
        """A link to a file counts as that file. No walk follows a link to a directory."""
        if stat.type == "symlink" and (target := self._stat(name)) and target.type == "file":
            return _info(name, target) | {"islink": True}
        return _info(name, stat)

    def walk(
        self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = "omit", **options: Any
    ) -> Any:
        # fsspec passes only the other options on to the directories below.
        on_error = options.setdefault("on_error_below", _omit_absent if on_error == "omit" else on_error)
        return super().walk(path, maxdepth, topdown, on_error, **options)

    def expand_path(self, path: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any) -> list[str]:
        return _patterns.expand(self, path, recursive, maxdepth)

    def ls(self, path: str, detail: bool = True, **_: Any) -> list[Any]:
        (volume, inner), path = self.locate(path), self._strip_protocol(path)
        try:
            if not detail:
                return [f"{path}/{name}" for name in volume.listdir(inner)]
            return [self._entry(f"{path}/{name}", stat) for name, stat in volume.scandir(inner).items()]
        except NotADirectoryError:
            info = self.info(path)
            return [info if detail else path]

    def mkdir(self, path: str, create_parents: bool = True, **_: Any) -> None:
        volume, inner = self.locate(path)
        volume.makedirs(inner) if create_parents else volume.mkdir(inner)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        volume, inner = self.locate(path)
        volume.makedirs(inner, exist_ok)

    def rmdir(self, path: str) -> None:
        volume, inner = self.locate(path)
        volume.rmdir(inner)

    def rm_file(self, path: str) -> None:
        volume, inner = self.locate(path)
        volume.remove(inner)

    def chmod(self, path: str, mode: int) -> None:
        volume, inner = self.locate(path)
        volume.chmod(inner, mode)

    def rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None) -> None:
        paths = self._strip_protocol(_patterns.listed(path))
        found = {match: one for one in paths for match in _patterns.matches(self, one, maxdepth, removes=True)}
        if paths and not found:
            raise refusal(errno.ENOENT, paths[0])
        # Entries go before their directories.
        for match, one in sorted(found.items(), reverse=True):
            if recursive:
                self._rm_tree(self.locate(match), _patterns.depth_below(match, one, maxdepth))
            else:
                self.rm_file(match)

    def _rm_tree(self, place: Place, depth: int | None) -> None:
        volume, inner = place
        if volume.stat(inner, follow_symlinks=False).type != "directory":
            volume.remove(inner)
        elif depth is None:
            volume.rmtree(inner)
        else:
            for name in volume.listdir(inner) if depth else ():
                self._rm_tree(place.below(name), depth - 1)
            if not volume.listdir(inner):
                volume.rmdir(inner)

    def _target(self, path: str) -> Place:
        volume, inner = place = self.locate(path)
        if self.auto_mkdir and not volume.exists(above := posixpath.dirname(inner)):
            volume.makedirs(above, exist_ok=True)
        return place

    def _open(self, path: str, mode: str = "rb", autocommit: bool = True, **options: Any) -> File:
        volume, inner = self.locate(path) if "r" in mode else self._target(path)
        if mode == "rb" and options.get("cache_type") == "none":
            file = Cacheable(volume, inner, mode)
            file.path, file.blocksize = path, options.get("block_size") or file.blocksize
            return file
        if autocommit or "r" in mode:
            return File(volume, inner, mode, options.get("atomic", False))
        return Staged(volume, inner, mode, atomic=True)

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: Any = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        if "r" in mode:
            return super().open(path, mode, block_size, cache_options, compression, **options)
        text = {name: options.pop(name) for name in ("encoding", "errors", "newline") if name in options}
        # An unknown one fails before the file is emptied.
        compression = get_compression(self._strip_protocol(path), compression)
        file = super().open(path, mode if "b" in mode else mode.replace("t", "") + "b", **options)
        binary = Compressed(file, compr[compression](file, mode=mode[0])) if compression else file
        return binary if "b" in mode else Text(file, binary, **text)

    def cp_file(self, path1: str, path2: str, **_: Any) -> None:
        if (kind := self._type(path1)) is None:
            # A recursive copy skips this error, so a missing permission must not look like it.
            self.locate(path1).volume.stat(self.locate(path1).path, follow_symlinks=False)
            raise refusal(errno.ENOENT, path1)
        if kind == "directory":
            self.makedirs(path2, exist_ok=True)
        else:
            _transfer.copy(self.locate(path1), self._target(path2))

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **options: Any,
    ) -> None:
        plan = _batch.Plan(self)
        pairs = _patterns.pairs((self, self), path1, path2, recursive, maxdepth)
        AbstractFileSystem.copy(plan, *pairs, recursive, maxdepth, on_error, **options)

        def copy_one(pair: _batch.Pair) -> None:
            AbstractFileSystem.copy(self, [pair.source], [pair.target], recursive, maxdepth, on_error, **options)

        _batch.run(plan.pairs, copy_one)

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        plan = _batch.Plan(self)
        pairs = _patterns.pairs((self, LocalFileSystem()), rpath, lpath, recursive, maxdepth)
        AbstractFileSystem.get(plan, *pairs, recursive, DEFAULT_CALLBACK, maxdepth, **options)
        _transfer_all(plan.pairs, self.get_file, callback, options)

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        plan = _batch.Plan(self)
        pairs = _patterns.pairs((LocalFileSystem(), self), lpath, rpath, recursive, maxdepth)
        AbstractFileSystem.put(plan, *pairs, recursive, DEFAULT_CALLBACK, maxdepth, **options)
        _transfer_all(plan.pairs, self.put_file, callback, options)

    def _refuse_same(self, path: str, local: Any) -> None:
        """The local path may lead to the same file through a mount. A copy would empty it."""
        if isinstance(local, str | os.PathLike) and os.path.isfile(local) and (stat := self._stat(path)):
            other = os.stat(local)
            if (stat.ino, stat.size, stat.ctime_ns) == (other.st_ino, other.st_size, other.st_ctime_ns):
                raise OSError(errno.EINVAL, "both are the same file", path, None, os.fspath(local))

    def get_file(self, rpath: str, lpath: Any = None, *more: Any, **options: Any) -> None:
        self._refuse_same(rpath, lpath)
        super().get_file(rpath, lpath, *more, **options)

    def put_file(self, lpath: Any, rpath: str, *more: Any, **options: Any) -> None:
        self._refuse_same(rpath, lpath)
        super().put_file(lpath, rpath, *more, **options)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any) -> None:
        """Renames, as `shutil.move` does. The paths of a list or of a pattern go into the directory `path2`.

        As in fsspec's `copy`, a file replaces a file, `recursive` merges directories, and `dir/` means its entries.
        """
        if isinstance(path2, list | tuple):
            sources = [one for path in _patterns.listed(path1) for one in _patterns.matches(self, path, removes=True)]
            pairs = zip(sources, map(self._strip_protocol, path2), strict=True)
            self._move_all([_Move(source, target, None) for source, target in pairs], recursive)
            return
        top, is_list = self._strip_protocol(path2), isinstance(path1, list | tuple)
        is_directory = is_list or stringify_path(path2).endswith("/") or self.isdir(top)
        means_entries = recursive and not is_list and stringify_path(path1).endswith("/")
        moves: list[_Move] = []
        for path in self._strip_protocol(_patterns.listed(path1)):
            if (found := _patterns.matches(self, path, maxdepth, removes=True)) != [path]:
                moves += self._moves_of_matches(path, found, top, recursive, maxdepth)
            elif not is_directory or self._is_same(path, top):
                moves.append(_Move(path, top, maxdepth))
            elif means_entries and self._type(path, follow_symlinks=False) == "directory":
                self._move(path, top, recursive, maxdepth, may_rise=True)
            elif self._is_same(path, target := f"{top}/{posixpath.basename(path)}"):
                raise refusal(errno.EEXIST, target)
            else:
                moves.append(_Move(path, target, maxdepth))
        self._move_all(moves, recursive)

    def _move_all(self, moves: list[_Move], merges: bool) -> None:
        """Refuses them all if one would replace what another one has moved, or is yet to move."""
        moves = list(dict.fromkeys(moves))
        # Without the nodes, which two URLs of one volume may spell differently.
        names = [[posixpath.normpath(path.partition("/")[2]) for path in move[:2]] for move in moves]
        sources, targets = {source for source, _ in names}, set()
        for source, target in names:
            sources.discard(source)
            if target in sources or target in targets:
                raise refusal(errno.EEXIST, target)
            targets.add(target)
        for move in moves:
            self._move(move.source, move.target, merges, move.depth)

    def _is_same(self, path1: str, path2: str) -> bool:
        stats = (self._stat(path1, False), self._stat(path2, False), self._stat(path2))
        one, *others = (stat.ino if stat else None for stat in stats)
        return one in others and self.locate(path1).shares_volume(self.locate(path2))

    def _moves_of_matches(
        self, pattern: str, found: list[str], top: str, recursive: bool, maxdepth: int | None
    ) -> Iterable[_Move]:
        if not found:
            raise refusal(errno.ENOENT, pattern)
        columns = zip(*(match.split("/")[:-1] for match in found), strict=False)
        shared = itertools.takewhile(lambda column: len(set(column)) == 1, columns)
        base = "/".join(column[0] for column in shared)
        taken: set[str] = set()
        for match in sorted(found):
            if match == top or (not recursive and self._type(match, follow_symlinks=False) == "directory"):
                continue
            # It may move with a directory above it.
            depth, names = _patterns.depth_below(match, pattern, maxdepth), match.split("/")
            levels = range(1, len(names) if depth is None else depth + 1)
            if not any("/".join(names[:-level]) in taken for level in levels):
                taken.add(match)
                yield _Move(match, top + match.removeprefix(base), depth)

    def _move(self, source: str, target: str, merges: bool, depth: int | None = None, may_rise: bool = False) -> None:
        volume, inner = place = self.locate(source)
        is_directory = volume.stat(inner, follow_symlinks=False).type == "directory"
        meets_another = is_directory and self.isdir(target) and not self._is_same(source, target)
        if is_directory and depth is not None:
            if meets_another:
                _transfer.refuse_nested(place, self.locate(target), may_rise)
            for name in volume.listdir(inner) if depth else ():
                self._move(f"{source}/{name}", f"{target}/{name}", merges, depth - 1)
        elif merges and meets_another:
            _transfer.merge(place, self.locate(target), may_rise)
        else:
            _transfer.move(place, self._target(target), replace=True)

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **_: Any) -> bytes:
        volume, inner = self.locate(path)
        return volume.read(inner, start or 0, end)

    def _read(self, ranges: Iterable[tuple[str, int | None, int | None]], on_error: str) -> list[bytes | Exception]:
        located = ((*self.locate(path), start or 0, end) for path, start, end in ranges)
        read: list[bytes | Exception] = []
        for volume, some in itertools.groupby(located, key=lambda one: one[0]):
            read += volume.read_many([one[1:] for one in some], return_errors=True)
        for one in read if on_error == "raise" else ():
            if isinstance(one, Exception):
                raise one
        return read

    def cat_ranges(
        self, paths: list[str], starts: Any, ends: Any, max_gap: int | None = None, on_error: str = "return", **_: Any
    ) -> list[bytes | Exception]:
        starts, ends = (list(all) if isinstance(all, Iterable) else [all] * len(paths) for all in (starts, ends))
        return self._read(zip(paths, starts, ends, strict=True), on_error)

    def cat(self, path: Any, recursive: bool = False, on_error: str = "raise", **options: Any) -> Any:
        paths = self.expand_path(path, recursive=recursive)
        if not isinstance(path, list) and paths == [self._strip_protocol(path)]:
            return self.cat_file(path, **options)
        read = self._read(((one, options.get("start"), options.get("end")) for one in paths), on_error)
        for one in read if on_error == "omit" else ():
            if isinstance(one, Exception):
                _omit_absent(one)
        pairs = zip(paths, read, strict=True)
        return {name: one for name, one in pairs if on_error != "omit" or not isinstance(one, Exception)}

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **options: Any) -> None:
        """As with an object store, others see the old file or the whole new one."""
        options.setdefault("atomic", True)
        with self.open(path, "xb" if mode == "create" else "wb", **options) as file:
            file.write(value)

    def touch(self, path: str, truncate: bool = True, **_: Any) -> None:
        if not truncate and self.exists(path):
            volume, inner = self.locate(path)
            volume.utime(inner)
        else:
            self.open(path, "wb" if truncate or self._intrans else "ab").close()

    def created(self, path: str) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self.info(path)["created"], datetime.UTC)

    def modified(self, path: str) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self.info(path)["mtime"], datetime.UTC)

    def ukey(self, path: str) -> str:
        info = self.info(path)
        return f"{info['ino']}-{info['version']}-{info['mtime']}"
