"""changes.py REFERENCE TREE SEED: makes the same random changes in two equal trees, and compares their results."""

import random
import shutil
import sys
from pathlib import Path

CHANGES = {
    "write": lambda old, new: old.write_bytes(old.read_bytes()[:100] + b"more"),
    "create": lambda old, new: new.write_bytes(b"new"),
    "mkdir": lambda old, new: new.mkdir(),
    "rename": lambda old, new: old.rename(new),
    "link": lambda old, new: new.hardlink_to(old),
    "chmod": lambda old, new: old.chmod(0o710),
    "unlink": lambda old, new: old.unlink(),
    "rmtree": lambda old, new: shutil.rmtree(old),
}


def modes(top):
    return {path.relative_to(top): path.stat().st_mode for path in top.rglob("*")}


def errno_of(change, old, new):
    try:
        CHANGES[change](old, new)
    except OSError as error:
        return error.errno
    return 0


reference, tree = map(Path, sys.argv[1:3])
draw = random.Random(sys.argv[3])
for _ in range(60):
    paths = sorted(modes(reference)) or [Path("0")]
    change = draw.choice(list(CHANGES))
    old = draw.choice(paths)
    new = draw.choice(paths).with_name(str(draw.randrange(9)))
    wanted, found = (errno_of(change, top / old, top / new) for top in (reference, tree))
    assert found == wanted, f"{change} {old} {new}: errno {found}, and {wanted} in the reference"
assert modes(tree) == modes(reference)
