#!/usr/bin/env python3
"""Copies rustdoc's JSON of a release, and hides the items that have moved into another crate since.

    moved.py OLD NEW COPY

cargo-semver-checks reads one crate at a time, so it takes a re-export for a loss. signatures.py checks those items.
"""

import gc
import json
import sys
from pathlib import Path

from signatures import Workspace

gc.disable()
old = Workspace(sys.argv[1])
new = Workspace(sys.argv[2])
for path, ref in old.public.items():
    item = old.item(ref)
    if item and path in new.public and new.public[path][0] != ref[0]:
        item["attrs"].append({"other": "#[doc(hidden)]"})
copy = Path(sys.argv[3])
copy.mkdir()
for name, crate in old.crates.items():
    (copy / f"{name}.json").write_text(json.dumps(crate))
