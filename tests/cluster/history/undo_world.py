"""What the judges of `holdfast undo` share. Their arguments are HOLDFAST LOCAL MOUNT SEED.

Three users change a tree on MOUNT. `cp -a` copies it to LOCAL at some moments, and each result of a command is compared
with such a copy. What a user could read is what the local kernel lets her read of the copy. She gets such a file
only if she may still read it, or if it is gone and she owned it or its directory.
"""

import contextlib
import errno
import hashlib
import json
import os
import random
import stat
import struct
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

# The first group is the primary one.
GROUPS = {0: [0], 4001: [4001, 50], 4002: [4002, 50], 4003: [4003]}
USERS = [4001, 4002, 4003]
PLACES = ["a", "b", "c", "d/a", "d/b", "d/e/a", "d/e/b", "f/a", "f/b"]
DIRS = ["d", "d/e", "f"]
BLOCK = 1 << 16
# Any user can restore these. The others depend on the owner.
CONTENT = ["kind", "data", "holes"]

HOLDFAST, SEED = sys.argv[1], sys.argv[4]
local, top = (os.path.abspath(f"{place}/undo-{SEED}") for place in sys.argv[2:4])
tree = f"{top}/tree"
dice = random.Random(SEED)
outcomes = Counter()
# For the copy of each moment: the inode on MOUNT of each name, with its owner.
inodes_then = {}


@contextlib.contextmanager
def acting(user):
    os.setgroups(GROUPS[user])
    os.setegid(GROUPS[user][0])
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


def ids_of(user):
    return {"user": user, "group": GROUPS[user][0], "extra_groups": GROUPS[user]}


def run(user, *command):
    print(user, *command, file=sys.stderr)
    return subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True, **ids_of(user))


def holdfast(user, *arguments):
    ended = run(user, HOLDFAST, *arguments, "--json")
    return ended.returncode, json.loads(ended.stdout or "{}")


def require(is_true, fault):
    if not is_true:
        sys.exit(f"HOLDFAST_SEED={SEED}: {fault}")


def read(path, size):
    with open(path, "rb", buffering=0) as file:
        data = hashlib.sha256(file.read()).hexdigest()

        def is_hole(start):
            try:
                return os.lseek(file.fileno(), start, os.SEEK_DATA) >= start + BLOCK
            except OSError as error:
                return error.errno == errno.ENXIO

        # A small file may be stored whole.
        return {"data": data, "holes": [start for start in range(BLOCK, size, BLOCK) if is_hole(start)]}


def describe(root, user=0, is_allowed=lambda _: True):
    """All that a user can read at a path and below it. Each name has the first name of its inode."""
    found, first_names = {}, {}

    def visit(name):
        path = os.path.normpath(f"{root}/{name}")
        about = os.lstat(path)
        if not is_allowed(name):
            return
        entry = {"kind": stat.S_IFMT(about.st_mode), "mode": oct(about.st_mode), "mtime": about.st_mtime_ns}
        below = []
        if stat.S_ISDIR(about.st_mode):
            os.lstat(f"{path}/.")
            below = sorted(os.listdir(path))
        elif stat.S_ISREG(about.st_mode):
            entry |= read(path, about.st_size)
        elif stat.S_ISLNK(about.st_mode):
            entry["data"] = os.readlink(path)
        names = os.listxattr(path, follow_symlinks=False)
        xattrs = {key: os.getxattr(path, key, follow_symlinks=False) for key in names}
        entry["notes"] = {key: value for key, value in xattrs.items() if key.startswith("user.")}
        entry |= {"xattrs": xattrs, "owner": (about.st_uid, about.st_gid)}
        found[name] = entry | {"link": first_names.setdefault(about.st_ino, name)}
        for child in below:
            with contextlib.suppress(PermissionError):
                visit(os.path.normpath(f"{name}/{child}"))

    with acting(user), contextlib.suppress(PermissionError, FileNotFoundError):
        visit(".")
    return found


def inodes():
    """The status of each name in the tree."""
    found = {".": os.lstat(tree)}
    for folder, folders, files in os.walk(tree):
        for name in folders + files:
            found[os.path.relpath(f"{folder}/{name}", tree)] = os.lstat(f"{folder}/{name}")
    return found


def link_of(name, statuses):
    """A name apart from the path of its directory."""
    return statuses[os.path.dirname(name) or "."].st_ino, os.path.basename(name)


def may_open(user, name, about):
    wanted = {stat.S_IFDIR: os.R_OK | os.X_OK, stat.S_IFREG: os.R_OK}.get(stat.S_IFMT(about.st_mode), os.F_OK)
    with acting(user):
        return os.access(f"{tree}/{name}", wanted, effective_ids=True, follow_symlinks=False)


def describe_past(then, user):
    """All that a user may get of a moment."""
    past, present = inodes_then[then], inodes()

    def is_allowed(name):
        about = past[name]
        names = [other for other, status in present.items() if status.st_ino == about.st_ino]
        if not names:
            return user in (0, about.st_uid, past[os.path.dirname(name) or "."].st_uid)
        if len({link_of(other, present)[0] for other in names}) > 1:
            # Of names in several directories, a mount finds only the one that the file had.
            owner = present[names[0]].st_uid
            names = [other for other in names if link_of(other, present) == link_of(name, past)]
            if not names:
                return user in (0, owner)
        return may_open(user, names[0], about)

    allowed = {name for name in past if is_allowed(name)}
    wanted = describe(then, user, allowed.__contains__)
    outcomes["closed since"] += len(describe(then, user)) - len(wanted)
    return wanted


def only(keys, entries):
    return {name: {key: entry.get(key) for key in keys} for name, entry in entries.items()}


def compare(what, found, wanted):
    require(found.keys() <= wanted.keys(), f"{what}: too many names: {sorted(found.keys() - wanted.keys())}")
    for name, entry in wanted.items():
        require(found.get(name) == entry, f"{what}: {name} is {found.get(name)}, but should be {entry}")


def write(path, flags, offset, data):
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | flags, 0o666)
    try:
        os.pwrite(descriptor, data, offset)
    finally:
        os.close(descriptor)


def draw_acl():
    named = [(2, dice.choice([0, 5, 7]), user) for user in USERS if dice.random() < 0.4]
    entries = [(1, 7, -1), *named, (4, dice.choice([0, 7]), -1), (16, 7, -1), (32, dice.choice([0, 5, 7]), -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def change(area):
    path, other = (f"{area}/{name}" for name in dice.sample(PLACES, 2))
    folder = f"{area}/{dice.choice(DIRS)}"
    either = dice.choice([path, path, folder])
    data = dice.randbytes(dice.choice([0, 10, 5000, 100_000]))
    modes = [0o700, 0o750, 0o755, 0o711, 0o777, 0o777, 0o2777, 0o1777]
    lock = f"{path}.lock"
    return dice.choice([
        *4 * [[(write, path, os.O_TRUNC, 0, data)]],
        *3 * [[(os.mkdir, folder)]],
        [(write, path, 0, dice.choice([3, 5 * BLOCK]), data)],
        [(os.truncate, path, dice.choice([0, 7, 9 * BLOCK]))],
        [(write, lock, os.O_EXCL, 0, data), dice.choice([(os.unlink, lock), (os.rename, lock, path)])],
        [(os.unlink, path)],
        [(os.rmdir, folder)],
        [(os.rename, path, other)],
        [(os.rename, folder, dice.choice([path, f"{area}/{dice.choice(DIRS)}"]))],
        [(os.link, path, other)],
        [dice.choice([(os.symlink, f"nowhere-{len(data)}", path), (os.mkfifo, path)])],
        *2 * [[(os.chmod, either, dice.choice(modes if os.path.isdir(either) else [0o600, 0o600, 0o640, 0o444]))]],
        [(os.chown, either, -1, 50)],
        [(os.utime, either, (1, dice.randrange(1 << 30)))],
        [(os.setxattr, either, "user.note", data[:20])],
        [(os.setxattr, either, "system.posix_acl_access", draw_acl())],
        [(os.setxattr, folder, "system.posix_acl_default", draw_acl())],
    ])  # fmt: skip


def live_a_while(change_count=150):
    for _ in range(change_count):
        user = dice.choice(USERS)
        calls = change(f"{tree}/{dice.choice([user, 'shared'])}")
        with acting(user), contextlib.suppress(OSError):
            for call, *arguments in calls:
                call(*arguments)
            outcomes["changes"] += 1


def copy():
    outcomes["copies"] += 1
    path = f"{local}/{outcomes['copies']}"
    subprocess.run(["cp", "-a", tree, path], check=True)
    return path


def await_next_second():
    time.sleep(1.01 - time.time() % 1)


def save():
    """A time that means the present state, and its copy."""
    subprocess.run(["sync", tree], check=True)
    made = subprocess.run([HOLDFAST, "backup", "--keep", "100", "--json"], check=True, stdout=subprocess.PIPE)
    at = json.loads(made.stdout)["made"]
    path = copy()
    inodes_then[path] = inodes()
    await_next_second()
    return at, path


def stored_bytes():
    objects = Path(os.environ["BUCKET"]).glob("vol*/chunks/**/*")
    return sum(path.stat().st_size for path in objects if path.is_file())


def judge_inodes(part, past, before, growth):
    """A file that was only renamed is renamed back, and only the data of the others is stored again."""

    def version(about):
        return about.st_ino, about.st_size, about.st_mtime_ns, about.st_mode

    def of_part(statuses):
        return {name: about for name, about in statuses.items() if part in (".", name.split("/")[0])}

    kept = {version(about) for about in of_part(before).values()}
    files = {name: about for name, about in of_part(past).items() if stat.S_ISREG(about.st_mode)}
    after = {version(about) for about in inodes().values()}
    for name, about in files.items():
        had_copy = name in before and version(before[name])[1:] == version(about)[1:]
        if version(about) in kept and not had_copy:
            require(version(about) in after, f"undo has replaced {name}, which was only renamed")
    changed = sum(about.st_size + 4096 for about in files.values() if version(about) not in kept)
    require(growth <= changed, f"undo has stored {growth} bytes, and only {changed} have changed")


def begin():
    os.umask(0)
    os.makedirs(local)
    os.makedirs(f"{tree}/shared")
    for user in USERS:
        os.mkdir(f"{tree}/{user}", 0o755)
        os.chown(f"{tree}/{user}", user, user)
    for area in ["shared", *USERS]:
        write(f"{tree}/{area}/first", 0, 0, b"No tree is without a file.")
        os.chown(f"{tree}/{area}/first", *2 * [0 if area == "shared" else area])
