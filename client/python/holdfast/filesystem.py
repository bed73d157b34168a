"""Volumes for fsspec. A path is NODES/VOLUME/PATH, as that of S3 begins with a bucket."""

import contextlib
import datetime
import errno
import itertools
import posixpath
from collections.abc import Iterable
from typing import Any

from fsspec import AbstractFileSystem  # type: ignore[import-not-found, import-untyped, unused-ignore]
from fsspec.utils import stringify_path  # type: ignore[import-not-found, import-untyped, unused-ignore]

from .file import File
from .records import Stat
from .volume import Volume

_SCHEME = "holdfast://"
_PORT = 9460
_TYPES = {"file": "file", "directory": "directory", "symlink": "link", "special": "other"}


def _info(name: str, stat: Stat) -> dict[str, Any]:
    fields = {"size": stat.size, "mode": stat.mode, "uid": stat.uid, "gid": stat.gid, "ino": stat.ino}
    times = {"mtime": stat.mtime_ns / 1e9, "created": stat.birthtime_ns / 1e9, "version": stat.version}
    return {"name": name, "type": _TYPES[stat.type], "islink": stat.type == "symlink", **fields, **times}


class _Staged(File):
    """A file of a transaction. It stays open and without a name until the commit."""

    def close(self) -> None:
        if self._atomic:
            self.sync()
        else:
            super().close()

    def commit(self) -> None:
        super().close()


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

    def locate(self, path: str) -> tuple[Volume, str]:
        """The volume of a URL, and the path in it."""
        nodes, _, rest = self._strip_protocol(path).partition("/")
        name, _, inner = rest.partition("/")
        if not name:
            raise FileNotFoundError(errno.ENOENT, "the path names no volume", path)
        if (nodes, name) not in self._volumes:
            hosts = (host if host.rpartition(":")[2].isdigit() else f"{host}:{_PORT}" for host in nodes.split(","))
            meta = f"{_SCHEME}{','.join(hosts)}/{name}" if nodes else name
            self._volumes.setdefault((nodes, name), Volume(meta, **self._options))
        return self._volumes[nodes, name], f"/{inner}"

    def info(self, path: str, **_: Any) -> dict[str, Any]:
        volume, inner = self.locate(path)
        return _info(self._strip_protocol(path), volume.stat(inner))

    def exists(self, path: str, **_: Any) -> bool:
        """A cluster that does not answer is an error, and no missing file."""
        try:
            return bool(self.info(path))
        except (FileNotFoundError, NotADirectoryError):
            return False

    def _entry(self, name: str, stat: Stat) -> dict[str, Any]:
        """A link to a file counts as that file. No walk follows a link to a directory."""
        if stat.type == "symlink":
            with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
                if (target := self.info(name))["type"] == "file":
                    return target | {"islink": True}
        return _info(name, stat)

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

    def rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None) -> None:
        at_once = recursive and maxdepth is None
        for one in reversed(self.expand_path(path, recursive=recursive and not at_once, maxdepth=maxdepth)):
            volume, inner = self.locate(one)
            if volume.stat(inner, follow_symlinks=False).type != "directory" or not recursive:
                volume.remove(inner)
            elif at_once:
                volume.rmtree(inner)
            elif not volume.listdir(inner):
                volume.rmdir(inner)

    def _target(self, path: str) -> tuple[Volume, str]:
        volume, inner = self.locate(path)
        if self.auto_mkdir and not volume.exists(above := posixpath.dirname(inner)):
            volume.makedirs(above, exist_ok=True)
        return volume, inner

    def _open(self, path: str, mode: str = "rb", autocommit: bool = True, **options: Any) -> File:
        volume, inner = self.locate(path) if "r" in mode else self._target(path)
        if autocommit or "r" in mode:
            return File(volume, inner, mode, options.get("atomic", False))
        return _Staged(volume, inner, mode, atomic=True)

    def cp_file(self, path1: str, path2: str, **_: Any) -> None:
        if self.info(path1)["type"] == "directory":
            return self.makedirs(path2, exist_ok=True)
        (volume, source), (other, target) = self.locate(path1), self._target(path2)
        if volume is other:
            return volume.copy(source, target)
        with volume.open(source) as reader, other.open(target, "wb") as writer:
            while data := reader.read(4 << 20):
                writer.write(data)
        return None

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any) -> None:
        """One rename, where that means the same as a copy and a removal."""
        is_plain = isinstance(path1, str) and isinstance(path2, str) and maxdepth is None and self.exists(path1)
        if is_plain and not path2.endswith("/") and not self.isdir(path2):
            (volume, source), (other, target) = self.locate(path1), self._target(path2)
            try:
                if volume is other:
                    return volume.rename(source, target)
            except OSError as error:
                if error.errno != errno.EXDEV:
                    raise
        super().mv(path1, path2, recursive=recursive, maxdepth=maxdepth)
        return None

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
        pairs = zip(paths, read, strict=True)
        return {name: one for name, one in pairs if on_error != "omit" or not isinstance(one, Exception)}

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **options: Any) -> None:
        """As with an object store, others see the old file or the whole new one."""
        with self.open(path, "xb" if mode == "create" else "wb", **({"atomic": True} | options)) as file:
            file.write(value)

    def touch(self, path: str, truncate: bool = True, **_: Any) -> None:
        self.open(path, "wb" if truncate else "ab").close()
        volume, inner = self.locate(path)
        volume.utime(inner)

    def created(self, path: str) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self.info(path)["created"], datetime.UTC)

    def modified(self, path: str) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self.info(path)["mtime"], datetime.UTC)

    def ukey(self, path: str) -> str:
        info = self.info(path)
        return f"{info['ino']}-{info['version']}-{info['mtime']}"
