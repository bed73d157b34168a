#!/usr/bin/env python3
"""Programs that read in no simple order, cold from the distant store of cold.py: seconds, and MiB that the store sends.
Needs root, HOLDFAST_META, the example far_store in $BIN/examples, and a Python with torch, transformers and lmdb.

usage: any_order.py MODEL [FLAG...]     MODEL is a directory with google/flan-t5-base; the flags are for the mount
"""

import os
import shutil
import sys
import tempfile
import time
from pathlib import Path

from cold import MIB, FarStore, write
from systems import Holdfast, run

FORWARD = """
model = T5.from_pretrained("model", **options)
model(input_ids=torch.tensor([[37, 423, 215, 1]]), decoder_input_ids=torch.tensor([[0]]))
"""
TORCH = "import torch, safetensors; from transformers import T5ForConditionalGeneration as T5"
TENSORS = """
file = safetensors.safe_open("model/model.safetensors", "pt")
names = Random(1).sample(file.keys(), len(file.keys()))
ThreadPool(4).map(lambda name: file.get_tensor(name).clone().shape, names, 1)
"""
# numpy copies under the interpreter's lock, so these threads wait one after the other.
ARRAYS = TENSORS.replace('"pt"', '"np"').replace(".clone()", "")
MAKE_RECORDS = """
import lmdb, os
with lmdb.open("records", map_size=1 << 30).begin(write=True) as new:
    for number in range(15_000): new.put(b"%08d" % number, os.urandom(20_000))
"""
RECORDS = """
with lmdb.open("records", readonly=True, lock=False, readahead=False).begin() as records:
    for number in Random(1).sample(range(15_000), 15_000): records.get(b"%08d" % number)
"""
SAMPLES = """
def samples(seed):
    file, dice = os.open("samples", os.O_RDONLY), Random(seed)
    return sum(len(os.pread(file, 20_000, 20_000 * dice.randrange(20_000))) for _ in range(2000))
Pool(4).map(samples, range(4))
"""
RANDOM = """
file, dice = os.open("model/model.safetensors", os.O_RDONLY), Random(1)
for _ in range(100): os.pread(file, 1 << 20, dice.randrange(940 << 8) << 12)
"""
# What is imported before the clock starts, and the work.
WORKS = {
    "from_pretrained, one forward pass": (TORCH, f"options = {{}}{FORWARD}"),
    "the same with bfloat16": (TORCH, f"options = {{'dtype': torch.bfloat16}}{FORWARD}"),
    "its tensors by four threads": (TORCH, TENSORS),
    "the same for numpy": ("import numpy, safetensors", ARRAYS),
    "an LMDB of 300 MiB, shuffled": ("import lmdb", RECORDS),
    "8 000 samples of 20 KB": ("", SAMPLES),
    "every eighth of 1 200 files": ("", "for number in range(3, 1200, 8): open(f'chunks/{number}', 'rb').read()"),
    "import pandas, scipy.stats": ("import sys; sys.path.insert(0, 'site')", "import pandas, scipy.stats"),
    "100 random reads of 1 MiB": ("", RANDOM),
}
PROGRAM = """
import os, time
from multiprocessing.pool import Pool, ThreadPool
from random import Random
{}
begun = time.monotonic()
{}
print(time.monotonic() - begun)
"""
PACKING_S = 20

with tempfile.TemporaryDirectory() as scratch:
    base, store = Path(scratch), FarStore(20)
    run(sys.executable, "-m", "pip", "install", "--quiet", "--target", base / "files/site", "pandas", "scipy")
    for tests in list((base / "files/site").rglob("tests")):
        shutil.rmtree(tests, ignore_errors=True)
    shutil.copytree(sys.argv[1], base / "files/model")
    run(sys.executable, "-c", MAKE_RECORDS, cwd=base / "files")
    write(base / "files/samples", 400 * MIB)
    for number in range(1200):
        write(base / f"files/chunks/{number}", MIB // 4)
    Holdfast.options = ["--writeback"]
    system = Holdfast(base, store, "any-order")
    run("cp", "-a", f"{base}/files/.", system.mount_point)
    time.sleep(PACKING_S)
    system.options = sys.argv[2:]
    for name, work in WORKS.items():
        system.unmount()
        system.mount()
        store.sent_bytes()
        environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
        seconds = float(run(sys.executable, "-c", PROGRAM.format(*work), cwd=system.mount_point, env=environment))
        time.sleep(0.5)
        print(f"{name}: {seconds:.1f} s, {store.sent_bytes() / MIB:.0f} MiB", flush=True)
    system.end()
