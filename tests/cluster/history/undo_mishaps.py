"""Judges `holdfast undo` when something disturbs it: undo_mishaps.py HOLDFAST LOCAL MOUNT SEED [MISHAP...].

Each round changes the tree of undo_world.py, and takes a part of it back under one mishap. The laws are:
- Exit code 0 means that the part equals the copy of that moment, and that only overwritten data was stored again.
- After any end, the printed way back gives the tree of before. A run that has printed none has changed nothing.
- Nothing outside of the part changes.
"""

import contextlib
import fcntl
import os
import re
import shlex
import stat
import subprocess
import sys
import time
from pathlib import Path

from undo_world import (
    CONTENT,
    HOLDFAST,
    SEED,
    USERS,
    await_next_second,
    begin,
    compare,
    copy,
    describe,
    dice,
    holdfast,
    ids_of,
    inodes,
    inodes_then,
    judge_inodes,
    live_a_while,
    local,
    only,
    outcomes,
    require,
    run,
    save,
    stored_bytes,
    top,
    tree,
    write,
)

CHANGES_IN_A_ROUND = 60
# The system calls by which undo changes a tree.
STEPS = ["renameat2", "unlinkat", "linkat", "mkdirat", "ftruncate", "fsync", "chmod", "utimensat"]
outside = f"{top}/outside"


class Round:
    """One run of undo. A mishap prepares it, yields, and then checks laws of its own."""

    def __init__(self):
        self.user = dice.choice([0, *USERS])
        self.part = str(self.user or ".")
        self.path = os.path.normpath(f"{tree}/{self.part}")
        # The argument of the command, and the program that starts it.
        self.named = self.path
        self.wrapper = []
        self.flags = ["--yes"]
        # If this is set, undo runs on a terminal, and this runs before its first question is answered.
        self.at_question = None
        # What a result must have of the past. It gets the name and the description of an entry.
        self.view = lambda _, entry: entry
        self.code = None
        self.older = f"{outside}/older-{outcomes['copies']}"
        with open(self.older, "xb") as file:
            file.write(dice.randbytes(100))
        os.chown(self.older, self.user, self.user)
        live_a_while(CHANGES_IN_A_ROUND)
        self.at, self.then = save()
        self.go_on()

    def go_on(self):
        live_a_while(CHANGES_IN_A_ROUND)
        self.newest = f"{self.path}/newest-{outcomes['copies']}"
        write(self.newest, 0, 0, b"Each round has something to undo.")
        os.chown(self.newest, self.user, self.user)

    def files(self):
        """The regular files of the part, each with its status."""
        of_part = {name: about for name, about in inodes().items() if self.part in (".", name.split("/")[0])}
        return {f"{tree}/{name}": about for name, about in sorted(of_part.items()) if stat.S_ISREG(about.st_mode)}

    def undo(self):
        """Returns what the command has printed."""
        command = [*self.wrapper, HOLDFAST, "undo", self.named, "--at", self.at, *self.flags]
        if not self.at_question:
            ended = run(self.user, *command)
            self.code = ended.returncode
            return ended.stdout
        keyboard, terminal = os.openpty()
        pipes = {"stdin": terminal, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, text=True, **pipes, **ids_of(self.user)) as undo:
            said = ""
            while not said.endswith("[y/N]") and (letter := undo.stdout.read(1)):
                said += letter
            self.at_question()
            os.write(keyboard, 5 * b"y\n")
            said += undo.stdout.read()
        os.close(keyboard)
        os.close(terminal)
        print(self.user, *command, said, file=sys.stderr)
        self.code = undo.returncode
        return said

    def seen(self, root):
        return {name: self.view(name, entry) for name, entry in describe(root).items()}


def take_moment_without_backup(this):
    """The present becomes the moment of the round. Its last change is in the same second."""
    subprocess.run(["sync", tree], check=True)
    this.at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    this.then = copy()
    inodes_then[this.then] = inodes()
    await_next_second()
    this.go_on()


def gap(this):
    take_moment_without_backup(this)
    yield
    require(this.code == 1, "undo accepts a time that no backup has")


def last_second(this):
    follower = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", HOLDFAST, "backup", "--follow"], stdout=sys.stderr)
    while holdfast(0, "undo", this.newest, "--at", "1 second ago", "--dry-run")[1].get("changes") != []:
        time.sleep(0.5)
    live_a_while(CHANGES_IN_A_ROUND)
    take_moment_without_backup(this)
    yield
    follower.terminate()
    follower.wait()
    require(this.code == 0, "undo refuses a time of the last seconds")


def full_quota(this):
    used = sum(about.st_size for about in this.files().values())
    capacity = used + dice.choice([4096, 100_000])
    require(holdfast(0, "quota", "set", this.path, "--capacity", f"{capacity}B")[0] == 0, "no quota")
    yield
    require(holdfast(0, "quota", "remove", this.path)[1]["changed"], "the quota is gone")


def moves(this):
    os.rename(dice.choice(list(this.files())), f"{outside}/moved-{outcomes['copies']}")
    ino = os.stat(this.older).st_ino
    os.rename(this.older, dice.choice([this.newest, *this.files()]))
    yield
    names = [path for path, about in this.files().items() if about.st_ino == ino]
    require(names and this.code == 1, "undo has removed a file that was moved in, or does not name it")


def bind_mount(this):
    os.mkdir(f"{this.path}/point-{outcomes['copies']}")
    point = dice.choice(sorted(folder for folder, _, _ in os.walk(this.path) if folder != this.path))
    ids = f"--reuid {this.user} --regid {this.user} --clear-groups"
    this.wrapper = ["unshare", "--mount", "sh", "-ec", f'mount --bind {outside} {point}; exec setpriv {ids} "$@"', "-"]
    this.user = 0
    yield


def mount_of_subdirectory(this):
    point = f"{local}/mount-{outcomes['copies']}"
    os.mkdir(point)
    flags = ["-d", "--subdir", f"/undo-{SEED}/tree", "-o", "allow_other", "--log", f"{point}.log"]
    subprocess.run([HOLDFAST, "mount", os.environ["HOLDFAST_META"], point, *flags], check=True)
    cleanup.callback(subprocess.run, [HOLDFAST, "umount", point], check=True)
    this.named = f"{point}/{this.part}"
    yield
    require(this.code == 0, "undo fails on a mount of a subdirectory")


def user_namespace(this):
    """It maps only the user and her own group, so she cannot give other ids back."""
    this.user = this.user or dice.choice(USERS)
    this.part = str(this.user)
    this.named = this.path = f"{tree}/{this.part}"
    this.wrapper = ["unshare", "--map-root-user"]
    past = describe(f"{this.then}/{this.part}")

    def view(name, entry):
        was_plain = name in past and past[name]["owner"] == (this.user, this.user) and not past[name]["xattrs"]
        return only([*CONTENT, "mtime", "link", *was_plain * ["mode"]], {name: entry})

    this.view = view
    yield


def writer(this):
    """It saves a file while undo asks, and keeps its size and its modification time."""
    path, about = dice.choice([(path, about) for path, about in this.files().items() if about.st_size])
    saved = dice.randbytes(about.st_size)

    def save_file():
        write(path, 0, 0, saved)
        os.utime(path, ns=(about.st_atime_ns, about.st_mtime_ns))

    this.flags = []
    this.at_question = save_file
    this.view = lambda _, entry: {key: entry[key] for key in entry.keys() - {"data", "holes"}}
    yield
    require(any(Path(path).read_bytes() == saved for path in this.files()), "undo has discarded a save")


def lock(this):
    this.flags = []
    with open(this.newest, "rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
    require(this.code == 2, "a script changes a locked file without --yes")


def interruption(this):
    step = dice.choice(STEPS)
    kill = f"inject={step}:signal=KILL:when={dice.choice([1, 1, 2])}"
    this.wrapper = ["strace", "--follow-forks", "--output", "/dev/null", "-e", f"trace={step}", "-e", kill]
    yield
    outcomes["killed"] += this.code < 0
    if this.code < 0 and dice.random() < 0.5:
        require(holdfast(this.user, "undo", this.path, "--at", this.at, "--yes")[0] == 0, "the repetition fails")
        compare("the repetition", describe(this.path), describe(f"{this.then}/{this.part}"))


def judge(mishap):
    print("----", mishap.__name__, file=sys.stderr)
    this = Round()
    with contextlib.contextmanager(mishap)(this):
        before = describe(save()[1])
        outside_before = describe(outside)
        inodes_before = inodes()
        stored_before = stored_bytes()
        way_back = re.search(r"To undo this: (.*)", this.undo())
        if this.code == 0:
            compare("exit code 0", this.seen(this.path), this.seen(f"{this.then}/{this.part}"))
        if this.code == 0 and not this.at_question:
            judge_inodes(this.part, inodes_then[this.then], inodes_before, stored_bytes() - stored_before)
        compare("outside of the tree", only(CONTENT, describe(outside)), only(CONTENT, outside_before))
    if way_back:
        require(holdfast(0, *shlex.split(way_back[1])[1:], "--yes")[0] == 0, "the way back fails")
    compare("the way back", describe(tree), before)
    outcomes[f"exit code {this.code}"] += 1


MISHAPS = [gap, full_quota, moves, bind_mount, mount_of_subdirectory, user_namespace, writer, lock]

with contextlib.ExitStack() as cleanup:
    begin()
    os.mkdir(outside)
    drawn = [*MISHAPS, *4 * [interruption]]
    # For half a minute after the end of a backup job, undo would wait for it.
    for mishap in [*dice.sample(drawn, len(drawn)), last_second]:
        if mishap.__name__ in sys.argv[5:] or not sys.argv[5:]:
            judge(mishap)
    print(dict(outcomes), file=sys.stderr)
