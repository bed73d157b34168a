"""multiply.py COUNT < DUMP: prints the dump of a volume with COUNT copies of the tree /small-0, for scale.sh.

The volume has nothing else. The copies are named small-0, small-1 and so on, and share their objects.
"""

import itertools
import json
import re
import sys

INODE = re.compile(rb'(?<="ino":)\d+|(?<="parent":)\d+')
ROOT = 1


def kind_of(line: bytes) -> tuple[str, ...]:
    """The keys of a line that is copied. Empty for the others."""
    record = json.loads(line)
    if record.get("ino", ROOT) == ROOT:
        return ()
    return ("top",) if record.get("parent") == ROOT else tuple(record)


def main(count: int) -> None:
    lines = sys.stdin.buffer.readlines()
    distance = max(json.loads(line).get("ino", ROOT) for line in lines) - ROOT
    for kind, group in itertools.groupby(lines, kind_of):
        text = b"".join(group)
        numbers = [int(number) for number in INODE.findall(text)]
        template = INODE.sub(b"%d", text.replace(b"%", b"%%"))
        for copy in range(count if kind else 1):
            shift = copy * distance
            text = template % tuple([number if number == ROOT else number + shift for number in numbers])
            sys.stdout.buffer.write(text.replace(b"small-0", b"small-%d" % copy) if kind == ("top",) else text)


if __name__ == "__main__":
    main(int(sys.argv[1]))
