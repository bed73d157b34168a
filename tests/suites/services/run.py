"""One part of services.sh: run.py PART WORK."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import fills
import freezes
import library
import memory


class Scene(contextlib.ExitStack):
    """A volume, and all that must end with the part."""

    def __init__(self, name, work):
        super().__init__()
        self.name, self.work = name, Path(work)
        # Outside the checkout, which the user postgres may not be able to enter.
        self.top = Path(tempfile.mkdtemp())
        self.top.chmod(0o755)
        self.callback(shutil.rmtree, self.top, ignore_errors=True)
        self.meta = f"{os.environ['HOLDFAST_META'].rsplit('/', 1)[0]}/{name}"
        self.run("holdfast", "format", self.meta, "--storage", "file", "--no-sync", "--bucket", self.top / "objects")

    def run(self, *words, **options):
        return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True, **options).stdout.strip()

    def start(self, *words, **options):
        process = subprocess.Popen(words, text=True, **options)
        self.callback(process.wait)
        self.callback(process.terminate)
        return process

    def log(self, name):
        return self.work / f"{self.name}-{name}.log"

    def mount(self, name, *flags, **options):
        place = self.top / name
        place.mkdir()
        self.log(name).unlink(missing_ok=True)
        flags += ("-o", f"allow_other,{os.environ.get('MOUNT_OPTIONS', 'rw')}", "--log", self.log(name))
        self.run("holdfast", "mount", self.meta, place, "-d", *flags, **options)
        self.callback(subprocess.run, ["umount", "-l", place], stderr=subprocess.DEVNULL)
        return place

    def server(self, mount):
        return json.loads((mount / ".config").read_text())["Pid"]


with Scene(*sys.argv[1:]) as scene:
    {"lucene": freezes, "memory": memory, "library": library}.get(scene.name, fills).run(scene)
