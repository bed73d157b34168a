#!/usr/bin/env python3
"""Writes an image for containers from a few files of this machine, with the commands of busybox.

    image.py NAME OUTPUT.tar FILE=PATH... -- COMMAND...
"""
import hashlib
import io
import json
import sys
import tarfile

COMMANDS = ["sh", "cat", "date", "df", "dd", "echo", "env", "grep", "head", "ls", "mkdir", "mount", "mv", "rm", "sleep", "tail", "touch", "wc"]

name, output, *words = sys.argv[1:]
split = words.index("--")
files, command = words[:split], words[split + 1:]


def add(archive, path, data):
    entry = tarfile.TarInfo(path)
    entry.size = len(data)
    archive.addfile(entry, io.BytesIO(data))


layer = io.BytesIO()
with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
    for word in files:
        source, path = word.split("=")
        archive.add(source, path)
    for link in COMMANDS:
        entry = tarfile.TarInfo(f"bin/{link}")
        entry.type, entry.linkname = tarfile.SYMTYPE, "/bin/busybox"
        archive.addfile(entry)
layer = layer.getvalue()
digest = hashlib.sha256(layer).hexdigest()
config = json.dumps({
    "architecture": "amd64",
    "os": "linux",
    "config": {"Entrypoint": command, "Env": ["PATH=/bin"]},
    "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
}).encode()
config_name = hashlib.sha256(config).hexdigest() + ".json"
manifest = [{"Config": config_name, "RepoTags": [name], "Layers": [f"{digest}/layer.tar"]}]
with tarfile.open(output, "w") as archive:
    add(archive, config_name, config)
    add(archive, f"{digest}/layer.tar", layer)
    add(archive, "manifest.json", json.dumps(manifest).encode())
