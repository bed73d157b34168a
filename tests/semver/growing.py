#!/usr/bin/env python3
"""Marks generated protobuf messages and oneofs as `#[non_exhaustive]` in files of rustdoc's JSON.

cargo-semver-checks then lets them gain fields and variants, as protobuf intends. It still reports what they lose.
"""

import gc
import json
import re
import sys
from pathlib import Path


def may_grow(item: dict, index: dict) -> bool:
    if not item["span"] or not re.search(r"/build/[^/]+/out/", item["span"]["filename"]):
        return False
    if "enum" in item["inner"]:
        # The variants of a oneof have values. Those of a protobuf enum have none.
        kinds = [index[str(variant)]["inner"]["variant"]["kind"] for variant in item["inner"]["enum"]["variants"]]
        return "plain" not in kinds
    return "struct" in item["inner"]


# Looking for cycles among millions of new objects would take most of the time.
gc.disable()
for path in map(Path, sys.argv[1:]):
    text = path.read_text()
    if "/out/" not in text:
        continue
    crate = json.loads(text)
    growing = [item for item in crate["index"].values() if may_grow(item, crate["index"])]
    for item in growing:
        item["attrs"].append("non_exhaustive")
    if growing:
        path.write_text(json.dumps(crate))
