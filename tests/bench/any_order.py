#!/usr/bin/env python3
"""Programs that read in no simple order, cold from the distant store of cold.py: seconds, and MiB that the store sends.
Needs root, HOLDFAST_META, the example far_store in $BIN/examples, and a Python with torch, transformers and lmdb.
With `juicefs` on PATH, it measures that too.

usage: any_order.py MODEL [FLAG...]     MODEL is a directory with google/flan-t5-base; the flags are for the mount
"""

import os
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

from cold import MIB, FarStore, write
from readers import await_packing, copy_tree
from systems import Holdfast, JuiceFS, find_juicefs, run, start_redis, stop_redis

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
    "cat of the model": ("", "assert os.system('cat model/model.safetensors >/dev/null') == 0"),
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
import multiprocessing, os, time
from multiprocessing.pool import Pool, ThreadPool
from random import Random
multiprocessing.set_start_method("fork")
{}
begun = time.monotonic()
{}
print(time.monotonic() - begun)
"""


def once(system: Holdfast | JuiceFS, store: FarStore, work: tuple[str, str]) -> tuple[float, float]:
    """The local disk's pages stay, so that torch is not read again."""
    system.unmount()
    if isinstance(system, JuiceFS):
        shutil.rmtree(system.cache, ignore_errors=True)
    system.mount()
    store.sent_bytes()
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    seconds = float(run(sys.executable, "-c", PROGRAM.format(*work), cwd=system.mount_point, env=environment))
    time.sleep(0.5)
    return seconds, store.sent_bytes() / MIB


def measure(kind: type[Holdfast | JuiceFS], base: Path, rounds: int) -> None:
    store = FarStore(20)
    system = kind(base, store, "any-order")
    copy_tree(base / "files", system.mount_point)
    await_packing(store)
    for name, work in WORKS.items():
        seconds, sent = map(statistics.median, zip(*(once(system, store, work) for _ in range(rounds)), strict=True))
        print(f"{kind.name}: {name}: {seconds:.1f} s, {sent:.0f} MiB", flush=True)
    system.end()
    store.stop()


with tempfile.TemporaryDirectory() as scratch:
    base = Path(scratch)
    run(sys.executable, "-m", "pip", "install", "--quiet", "--target", base / "files/site", "pandas", "scipy")
    for tests in list((base / "files/site").rglob("tests")):
        shutil.rmtree(tests, ignore_errors=True)
    shutil.copytree(sys.argv[1], base / "files/model")
    run(sys.executable, "-c", MAKE_RECORDS, cwd=base / "files")
    write(base / "files/samples", 400 * MIB)
    for number in range(1200):
        write(base / f"files/chunks/{number}", MIB // 4)
    Holdfast.options = sys.argv[2:]
    measure(Holdfast, base, rounds=3)
    if shutil.which("juicefs"):
        print(find_juicefs(base))
        start_redis(base)
        try:
            measure(JuiceFS, base, rounds=1)
        finally:
            stop_redis()
