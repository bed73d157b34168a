"""Compares permissions with a local filesystem: permissions.py LOCAL FIRST SECOND SEED [--squash].

Root changes modes, owners, ACLs, names and links on the first mount. Users make calls on the second one. Each call is
also made below LOCAL, and must have the same result. With --squash, root of the second mount is compared with nobody.
"""

import ctypes
import errno
import os
import random
import shutil
import struct
import sys
from collections import Counter

NOBODY = 65534
# The first group is the primary one.
GROUPS = {0: [0], 4001: [4001, 50], 4002: [4002], NOBODY: [NOBODY]}
USERS = [4001, 4002, NOBODY]
DIRS = ["one", "two"]
PLACES = [f"{parent}/{name}" for parent in DIRS for name in "abcd"]
ACCESS = "system.posix_acl_access"
DEFAULT = "system.posix_acl_default"
AT_FDCWD = -100
RENAME_EXCHANGE = 2
ROUNDS = 120
LIBC = ctypes.CDLL(None, use_errno=True)

SEED = sys.argv[4]
SQUASHES = "--squash" in sys.argv
dice = random.Random(SEED)
trace = []
outcomes = Counter()


def opens(path, flags):
    os.close(os.open(path, flags, 0o664))


def names(path):
    return sorted(os.listdir(path))


def rights(path):
    found = os.stat(path)
    return oct(found.st_mode), found.st_uid, found.st_gid


def exchange(one, other):
    if LIBC.renameat2(AT_FDCWD, one.encode(), AT_FDCWD, other.encode(), RENAME_EXCHANGE):
        raise OSError(ctypes.get_errno(), "renameat2")


def draw_acl():
    def some(tag, ids):
        return [(tag, dice.choice([0, 5, 7, 7]), number) for number in ids if dice.random() < 0.5]

    entries = [(1, 7, -1), *some(2, USERS), (4, dice.choice([0, 5]), -1), *some(8, [50])]
    entries += [(16, dice.choice([5, 7, 7, 7]), -1), (32, dice.choice([0, 0, 5]), -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def changes_of_rights(path):
    return [
        (os.chmod, path, dice.choice([0o600, 0o660, 0o666, 0o755, 0o777, 0o1777, 0o2777, 0o4777])),
        (os.chown, path, dice.choice([-1, *USERS]), dice.choice([50, *USERS])),
        (os.setxattr, path, ACCESS, draw_acl()),
        (os.setxattr, path, ACCESS, draw_acl()),
        (os.setxattr, path, DEFAULT, draw_acl()),
        (os.removexattr, path, ACCESS),
    ]


def changes_of_names(path, other):
    return [(function, path, other) for function in (os.rename, os.link, exchange)]


def creations(path):
    return [(opens, path, os.O_CREAT | os.O_WRONLY), (os.mknod, path), (os.mkdir, path, 0o755)]


def uses(path):
    return [
        (opens, path, os.O_RDONLY | os.O_TRUNC),
        (opens, path, os.O_RDONLY | os.O_NOATIME),
        (names, path),
        (names, os.path.dirname(path)),
        (os.truncate, path, 0),
        (os.utime, path),
        (os.utime, path, (1, 1)),
        (os.setxattr, path, "user.note", b"text"),
        (os.getxattr, path, "user.note"),
        (os.getxattr, path, ACCESS),
        (os.unlink, path),
        (os.rmdir, path),
    ]


def attempt(top, user, call):
    os.chdir(top)
    os.setgroups(GROUPS[user])
    os.setegid(GROUPS[user][0])
    os.seteuid(user)
    try:
        return "done", call[0](*call[1:])
    except OSError as error:
        return "refused", errno.errorcode[error.errno]
    finally:
        os.seteuid(0)


def compare(top, user, call):
    is_squashed = SQUASHES and user == NOBODY
    wanted = attempt(local, user, call)
    found = attempt(top, 0 if is_squashed else user, call)
    trace.append(f"{user} {call[0].__name__}{call[1:]}: {found}")
    outcomes[wanted[0]] += 1
    # The kernel checks a user before all else, and the mount checks a squashed root afterwards. So of two reasons for
    # a refusal, they may name different ones.
    if found != wanted and not (is_squashed and found[0] == wanted[0] == "refused"):
        sys.exit("\n".join([*trace[-30:], f"HOLDFAST_SEED={SEED}: {trace[-1]}, but locally {wanted}"]))
    return wanted[0] == "done"


def play_round():
    path, other, third = dice.sample(PLACES, 3)
    user = NOBODY if SQUASHES and dice.random() < 0.6 else dice.choice(USERS)
    flags = dice.choice([os.O_RDONLY, os.O_WRONLY, os.O_RDWR])
    compare(first, 0, dice.choice(creations(path)))
    # The second kernel caches the rights before they change.
    compare(second, user, (opens, path, flags))
    compare(first, 0, dice.choice(changes_of_rights(path)))
    parent = dice.choice(DIRS)
    if dice.random() < 0.1:
        compare(first, 0, dice.choice(changes_of_rights(parent)))
    elif dice.random() < 0.3:
        compare(first, 0, (os.removexattr, parent, ACCESS))
        compare(first, 0, (os.chmod, parent, 0o777))
    if dice.random() < 0.7 and compare(first, 0, dice.choice(changes_of_names(path, other))):
        path = other
    compare(second, user, (opens, path, flags))
    compare(second, user, dice.choice(uses(path) + changes_of_rights(path)))
    compare(first, 0, (rights, path))
    compare(first, 0, (dice.choice([os.unlink, os.rmdir]), third))
    compare(second, user, dice.choice(2 * changes_of_names(path, third) + creations(third)))
    compare(first, 0, (rights, third))


local, first, second = (os.path.abspath(f"{top}/permissions-{SEED}") for top in sys.argv[1:4])
os.umask(0)
for top in local, first:
    for parent in DIRS:
        os.makedirs(f"{top}/{parent}")
for _ in range(ROUNDS):
    play_round()
assert min(outcomes["done"], outcomes["refused"]) > ROUNDS, outcomes
for top in local, first:
    shutil.rmtree(top)
