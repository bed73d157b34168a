"""Judges `holdfast undo` and `holdfast untrash` for several users: undo_model.py HOLDFAST LOCAL MOUNT SEED.

undo_world.py describes the tree and its copies. undo_mishaps.py judges the runs that something disturbs.
"""

import contextlib
import os
import shlex
import sys

from undo_world import (
    CONTENT,
    GROUPS,
    HOLDFAST,
    USERS,
    begin,
    compare,
    copy,
    describe,
    describe_past,
    dice,
    holdfast,
    inodes,
    inodes_then,
    judge_inodes,
    live_a_while,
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

ROUNDS = 4


@contextlib.contextmanager
def other_groups():
    """Users join and leave the shared group."""
    usual = dict(GROUPS)
    GROUPS.update({user: dice.choice([[user], [user, 50]]) for user in USERS})
    yield
    GROUPS.update(usual)


def judge_untrash():
    user = dice.choice([0, *USERS])
    part = str(user) if user else dice.choice([".", "shared"])
    path = os.path.normpath(f"{tree}/{part}")
    wanted = describe(f"{copy()}/{part}")
    program = [sys.executable, "-c", "import shutil, sys; shutil.rmtree(sys.argv[1])"]
    # Users may be unable to reach this interpreter.
    remover = dice.choice([["rm", "-rf"], [HOLDFAST, "rmr"], ["rm", "-rf"] if user else program])
    require(run(user, *remover, path).returncode == 0, "the removal has failed")
    stranger = dice.choice([other for other in USERS if other != user])
    code, said = holdfast(stranger, "untrash", path, "--dry-run")
    require(code == 1 and not said.get("would_return"), f"leak: untrash shows {said}")
    require(holdfast(stranger, "untrash", path)[0] == 1, "leak: untrash serves a stranger")
    listed = holdfast(user, "untrash", path, "--dry-run")[1]["would_return"]
    require(not os.path.lexists(path), "untrash: a stranger or a dry run has brought something back")
    caller = dice.choice([0, user])
    for has_changed in [True, False]:
        code, said = holdfast(caller, "untrash", path, "--if-exists")
        compare("untrash", describe(path), wanted)
        require((code, said["changed"]) == (0, has_changed), f"untrash says {said}")
    require({os.path.relpath(entry["path"], path) for entry in listed} == wanted.keys(), f"untrash lists {listed}")
    outcomes["untrashed"] += len(wanted)


def judge_undo_beside(user, at, then):
    to = f"{top}/beside-{user}-{outcomes['copies']}"
    code, said = holdfast(user, "undo", tree, "--at", at, "--to", to)
    found, wanted, whole = describe(to), describe_past(then, user), describe(then)
    require(found.keys() <= wanted.keys(), f"leak: {user} has got {sorted(found.keys() - wanted.keys())}")
    keys = [*CONTENT, "mtime", "notes", "link"]
    compare("undo --to", only(keys, found), only(keys, wanted))
    for name, entry in wanted.items():
        if not user or (entry["owner"][0] == user and entry["owner"][1] in GROUPS[user]):
            compare("undo --to", {name: found[name]}, {name: entry})
    named = {os.path.relpath(entry["path"], to) for entry in said["changes"] + said["failures"]}
    require(all((os.path.dirname(name) or ".") in wanted for name in named), f"leak: {user} is told {said}")
    require(code == (wanted.keys() != whole.keys()), f"undo --to says {said}")
    outcomes["refused"] += len(whole) - len(wanted)


def judge_undo(user, part, at, then):
    """For a tree that the user may change whole. The printed command must lead back."""
    path, present = os.path.normpath(f"{tree}/{part}"), save()[1]
    before = describe(f"{present}/{part}")
    foreseen = holdfast(user, "undo", path, "--at", at, "--dry-run")[1]
    compare("undo --dry-run", describe(path), before)
    inodes_before, stored_before = inodes(), stored_bytes()
    code, said = holdfast(user, "undo", path, "--at", at, "--yes")
    judge_inodes(part, inodes_then[then], inodes_before, stored_bytes() - stored_before)
    compare("undo", describe(path), describe(f"{then}/{part}"))
    require(code == 0 and said["changes"] == foreseen["changes"], f"undo says {said} after {foreseen}")
    require(not holdfast(user, "undo", path, "--at", at)[1]["changed"], "undo changes something twice")
    if said["changed"]:
        require(holdfast(user, *shlex.split(said["undo_command"])[1:], "--yes")[0] == 0, "no way back")
    compare("the way back", describe(path), before)
    outcomes["undone"] += len(said["changes"])


def judge_undo_in_part(user, at, then):
    """Each name has what the tree had, or what the user may get of that moment. The way back still works."""
    before, could_read = only(CONTENT, describe(tree)), only(CONTENT, describe_past(then, user))
    present = describe(save()[1])
    said = holdfast(user, "undo", tree, "--at", at, "--yes")[1]
    after = only(CONTENT, describe(tree))
    for name, entry in after.items():
        require(entry in (*before.values(), could_read.get(name)), f"leak: {user} has made {name} {entry}")
    for name in (name for name in before if name.split("/")[0] in {str(other) for other in USERS if other != user}):
        # The home itself is closed to her. Directories in it may be open.
        require(name.count("/") != 1 or name in after, f"undo has removed {name} for {user}")
    if said["changed"]:
        require(holdfast(0, *shlex.split(said["undo_command"])[1:], "--yes")[0] == 0, "no way back after a failure")
    compare("the way back after a failure", describe(tree), present)


def main():
    begin()
    moments = []
    for _ in range(ROUNDS):
        live_a_while()
        moments.append(save())
        live_a_while()
        judge_untrash()
        with other_groups():
            judge_undo_beside(dice.choice(USERS), *dice.choice(moments))
        user = dice.choice(USERS)
        judge_undo(*dice.choice([(0, "."), (user, str(user))]), *dice.choice(moments))
    judge_undo_beside(0, *moments[0])
    judge_undo_in_part(dice.choice(USERS), *moments[0])
    judge_undo(0, ".", *moments[1])
    # No directory on the way to this change differs.
    os.makedirs(f"{tree}/deep/below")
    write(f"{tree}/deep/below/file", 0, 0, b"old")
    moment = save()
    write(f"{tree}/deep/below/file", 0, 0, b"new")
    judge_undo(0, ".", *moment)
    print(dict(outcomes), file=sys.stderr)
    require(all(outcomes[name] for name in ["changes", "untrashed", "refused", "undone"]), f"too tame: {outcomes}")


main()
