"""Which paths a call of fsspec means. A name that exists is no pattern, whatever characters it has."""

import errno
import glob
import os
import posixpath
import re
from typing import Any

from .file import refusal


def listed(paths: Any) -> list[str]:
    return [os.fspath(one) for one in ([paths] if isinstance(paths, str | os.PathLike) else paths)]


def split(fs: Any, path: str) -> tuple[str, str]:
    """The beginning that is meant as it is written, and the pattern behind it, if there is one."""
    literal = path = fs._strip_protocol(path)
    while glob.has_magic(literal) and not fs.lexists(literal):
        literal = posixpath.dirname(literal)
    rest = path[len(literal) :]
    return (literal, rest) if glob.has_magic(rest) else (path, "")


def matches(fs: Any, path: str, maxdepth: int | None = None, *, removes: bool = False) -> list[str]:
    """`removes`: one character in brackets is no pattern, or a second removal of `run[1]` would take `run1`."""
    if maxdepth is not None and maxdepth < 1:
        raise ValueError("maxdepth must be at least 1")
    literal, pattern = split(fs, path)
    if not pattern or (removes and not glob.has_magic(re.sub(r"\[\w\]", "", pattern))):
        return [literal + pattern]
    return list(fs.glob(glob.escape(literal) + pattern, maxdepth=maxdepth))


def depth_below(match: str, path: str, maxdepth: int | None) -> int | None:
    """A pattern takes one level, as in fsspec."""
    return maxdepth if maxdepth is None or match == path else maxdepth - 1


def expand(fs: Any, paths: Any, recursive: bool, maxdepth: int | None) -> list[str]:
    found = set()
    for path in map(fs._strip_protocol, listed(paths)):
        for match in matches(fs, path, maxdepth):
            if recursive and (depth := depth_below(match, path, maxdepth)) != 0:
                found.update(fs.find(match, maxdepth=depth, withdirs=True))
            if not recursive or match != path or fs.exists(match):
                found.add(match)
    if not found:
        raise refusal(errno.ENOENT, paths)
    return sorted(found)


def pairs(ends: tuple[Any, Any], source: Any, target: Any, recursive: bool, maxdepth: int | None) -> tuple[Any, Any]:
    """Source and target of a copy between two filesystems. Where fsspec would take a name for a pattern, they are two
    lists, which it takes as they are."""
    (here, there), sources = ends, listed(source)
    if not isinstance(target, str | os.PathLike) or not any(glob.has_magic(split(here, one)[0]) for one in sources):
        return source, target
    paths, top = expand(here, sources, recursive, maxdepth), there._strip_protocol(target)
    if not isinstance(source, str | os.PathLike):
        return paths, [f"{top}/{posixpath.basename(path)}" for path in paths]
    if not recursive or maxdepth is not None:
        paths = [path for path in paths if not here.isdir(path)]
    base, pattern = split(here, sources[0])
    if not pattern and not sources[0].endswith("/") and (os.fspath(target).endswith("/") or there.isdir(top)):
        base = posixpath.dirname(base)
    return paths, [top + path.removeprefix(base.rstrip("/")) for path in paths]
