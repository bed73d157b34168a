#!/usr/bin/env python3
"""Rebuilds the files of a Holdfast volume from `holdfast dump` and the objects of its bucket, without Holdfast.

    holdfast dump photos --output photos.jsonl
    rclone copy remote:my-bucket bucket        # or any other way to have the objects in a directory
    leave.py photos.jsonl bucket files         # makes the directory `files`

Imported files are read from their sources. If a source is no directory of this machine, or has moved, name a copy:

    leave.py photos.jsonl bucket files s3://my-bucket/datasets=datasets

As root it keeps owners, too. It holds what the dump says in memory: about 1 KB for each file.

What cannot be copied is listed on stderr, such as data whose object is missing or cut (zeros take its place), or
attributes that the target does not support. Everything else is copied. Then the exit code is 1.
"""
import base64
import json
import os
import stat
import sys
import urllib.parse

ROOT = 1
SPECIAL = {"fifo": stat.S_IFIFO, "socket": stat.S_IFSOCK,
           "character device": stat.S_IFCHR, "block device": stat.S_IFBLK}
problems = 0
sources = {}  # of imports, by id
copies = {}  # directories with the objects of sources, by URL


def report(path, what):
    global problems
    problems += 1
    print(f"{os.fsdecode(path)}: {what}", file=sys.stderr)


def attempt(path, what, call, *arguments, **options):
    """Calls a function that may fail. Then the copy goes on, and the problem is listed."""
    try:
        call(*arguments, **options)
        return True
    except OSError as error:
        report(path, f"{what}: {error.strerror}")
        return False


def value(line, name):
    return os.fsencode(line[name]) if name in line else base64.b64decode(line[name + "_base64"])


def has_header(name):
    """Whether an object was written while its volume compressed. The number in its name says so."""
    number = os.path.basename(name).split("_")[0]
    return number.isdecimal() and int(number) >> 32 != 0 and int(number) & 1 << 31 != 0


def read(path):
    """Inodes by number, each with all that the dump says of it."""
    inodes, is_whole = {}, False
    for line in map(json.loads, open(path, encoding="utf-8")):
        is_whole = is_whole or line.get("end", False)
        formats = set(line.get("formats") or ()) - {"verify_puts"}  # which only keeps older clients away
        if formats or line.get("object") and has_header(line["object"]):
            sys.exit("the objects of this volume are compressed, encrypted or renamed: copy the files from a mount")
        if "source" in line:
            sources[line["source"]["id"]] = line["source"]
        elif "kind" in line:
            inodes[line["ino"]] = dict(line, entries=[], pieces=[], xattrs=[])
        elif "parent" in line:
            inodes[line["parent"]]["entries"].append((value(line, "name"), line["ino"]))
        elif "object" in line:
            inodes[line["ino"]]["pieces"].append(line)
        elif "target" in line or "target_base64" in line:
            inodes[line["ino"]]["target"] = value(line, "target")
        # This attribute names the object of an imported empty file.
        elif "value_base64" in line and line.get("xattr") != "trusted.holdfast.origin":
            inodes[line["ino"]]["xattrs"].append((value(line, "xattr"), base64.b64decode(line["value_base64"])))
    if not is_whole:
        sys.exit(f"{path} is not whole: run `holdfast dump` again")
    return inodes


def read_object(path, piece, length, bucket):
    """The bytes of a piece. Zeros take the place of what the object does not have."""
    data = b""
    try:
        with open(os.path.join(bucket, piece["object"]), "rb") as source:
            source.seek(piece["from"])
            data = source.read(length)
        why = "is cut"
    except OSError as error:
        why = error.strerror
    if len(data) < length:
        first, end = piece["offset"] + len(data), piece["offset"] + length
        report(path, f"bytes {first} to {end - 1} are lost: object {piece['object']}: {why}")
    return data.ljust(length, b"\0")


def read_imported(path, piece, length):
    """The bytes of an imported piece. Zeros take its place unless the object is still the imported one."""
    origin = piece["imported"]
    source = sources.get(origin["source"], {"kind": "", "url": "an unknown source"})
    url, key = source["url"].rstrip("/"), os.fsdecode(value(origin, "key"))
    top = copies.get(url)
    if top is None and source["kind"] == "file":
        top = urllib.parse.unquote(url[len("file://"):]) if url.startswith("file://") else url
    why = f"it is imported: copy its source, and add the argument {url}=DIRECTORY"
    if top is not None:
        try:
            found = os.stat(f"{top}/{key}")
            # A copy has other times, and no ETags.
            version = "%d.%09d-%d" % (*divmod(found.st_mtime_ns, 10**9), found.st_size)
            if found.st_size == origin["size"] and (url in copies or version == origin["version"]):
                place = {"object": key, "from": origin["offset"] + piece["from"]}
                return read_object(path, {**piece, **place}, length, top + "/")
            why = "it has changed since its import"
        except OSError as error:
            why = error.strerror
    report(path, f"bytes {piece['offset']} to {piece['offset'] + length - 1} are lost: object {url}/{key}: {why}")
    return bytes(length)


def write_data(inode, path, bucket):
    with open(path, "wb") as file:
        file.truncate(inode["size"])
        for piece in sorted(inode["pieces"], key=lambda piece: piece["order"]):
            length = min(piece["len"], inode["size"] - piece["offset"])
            if length <= 0:
                continue
            data = bytes(length)
            if piece["object"]:
                data = read_object(path, piece, length, bucket)
            elif "imported" in piece:
                data = read_imported(path, piece, length)
            elif "data_base64" in piece:  # small data, which was still in the metadata
                data = base64.b64decode(piece["data_base64"])[:length]
            file.seek(piece["offset"])
            file.write(data)


def make(inodes, ino, path, bucket, made):
    inode = inodes[ino]
    kind, mode = inode["kind"], int(inode["mode"], 8)
    if ino in made:
        return attempt(path, "link", os.link, made[ino], path, follow_symlinks=False)
    if kind == "directory":
        os.mkdir(path)
        for name, child in inode["entries"]:
            make(inodes, child, os.path.join(path, name), bucket, made)
    elif kind == "symlink":
        os.symlink(inode["target"], path)
    elif kind == "file":
        write_data(inode, path, bucket)
    elif not attempt(path, kind, os.mknod, path, SPECIAL[kind] | mode, inode["rdev"]):
        return
    made[ino] = path
    if os.geteuid() == 0:
        attempt(path, "owner", os.chown, path, inode["uid"], inode["gid"], follow_symlinks=False)
    for name, content in inode["xattrs"]:
        attempt(path, f"attribute {os.fsdecode(name)}", os.setxattr, path, name, content, follow_symlinks=False)
    if kind != "symlink":
        attempt(path, "mode", os.chmod, path, mode)
    times = [second * 10**9 + nanosecond for second, nanosecond in (inode["atime"], inode["mtime"])]
    attempt(path, "times", os.utime, path, ns=tuple(times), follow_symlinks=False)


if len(sys.argv) < 4 or not all("=" in argument for argument in sys.argv[4:]):
    sys.exit(__doc__)
for argument in sys.argv[4:]:
    source_url, _, copy = argument.rpartition("=")
    copies[source_url.rstrip("/")] = copy
sys.setrecursionlimit(100_000)
make(read(sys.argv[1]), ROOT, os.fsencode(sys.argv[3]), sys.argv[2], {})
if problems:
    sys.exit(f"{problems} problems, see above; everything else is copied")
