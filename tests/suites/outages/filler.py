"""Fills a mount's buffers: during each outage, it writes 8 MiB a second if the mount takes them, up to 256 MiB.

It keeps its file open, because a close would wait. program.sh describes the directory STATE.
"""

import sys
import time
from pathlib import Path

MIB_MAX = 256

state = Path(sys.argv[1])
outage = state.parent / "outage"
mebibyte = (state.parent / "noise").read_bytes()
written_mib = 0
with open("file", "wb") as file, open(state / "filler.steps", "w") as steps:
    while not (state.parent / "stop").exists():
        until_mib = written_mib + MIB_MAX
        while outage.exists():
            if written_mib < until_mib:
                file.write(mebibyte)
                written_mib += 1
            time.sleep(0.125)
        print(time.time_ns() // 1000, file=steps, flush=True)
        time.sleep(0.25)
(state / "filled").write_text(str(written_mib))
