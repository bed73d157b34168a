"""Three clusters share one bucket, and a seed draws what a careless operator runs on each of them.

After each step:
- every volume still has all its objects, unless the operator has decided for another cluster;
- at most one cluster says that it owns them;
- a backup that has succeeded restores, with the key of the ones before it, unless `fsck` reports its damage;
- a restore gives a state that was saved.

HOLDFAST_SEED is the first seed, HOLDFAST_SEEDS their number, and HOLDFAST_ROUNDS the number of steps of each.
$AHEAD has the variables that give a process a wrong clock. The programs come from PATH.
"""

import contextlib
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

COMMAND_MAX_S = 120


class Violation(Exception):
    pass


def free_addresses(count):
    # All are bound at once, so that they differ.
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]


class Cluster:
    """One node, and what the model knows of its volume `vol`."""

    def __init__(self, directory, address):
        self.directory = directory
        self.address = address
        self.flags = ["--id", "1", "--peers", f"1={self.address}", "--data-dir", directory, "--admin-listen", "off"]
        self.start()
        self.reset(None)

    def reset(self, files):
        # Contents by name. None: the cluster has no volume.
        self.files = files
        # The operator has decided for another cluster, which may delete what this one needs.
        self.is_given_up = False
        # The states that its newest backup may have. Empty: none is promised.
        self.backed_up = []
        # The flags with the key of its last backup.
        self.key = []

    def start(self):
        with open(f"{self.directory}.log", "a") as log:
            # The node must also end if a timeout kills the judge.
            command = ["setpriv", "--pdeathsig", "KILL", "metad", *self.flags, "--init"]
            self.node = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self):
        self.node.kill()
        self.node.wait()

    def run(self, *words, variables=None, timeout=COMMAND_MAX_S):
        environment = {**os.environ, "HOLDFAST_CLUSTER": self.address, **(variables or {})}
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run(["holdfast", *words], check=False, env=environment, text=True, timeout=timeout, **pipes)

    def must(self, *words):
        ended = self.run(*words)
        if ended.returncode != 0:
            raise Violation(f"{self.directory.name}: holdfast {' '.join(map(str, words))}: {ended.stdout}")

    @contextlib.contextmanager
    def mounted(self, volume):
        point = Path(f"{self.directory}.mount")
        point.mkdir(exist_ok=True)
        self.must("mount", volume, point, "-d", "--log", f"{point}.log")
        try:
            yield point
        finally:
            self.must("umount", point)

    def has_green_backup(self):
        # After a recovery, the status names no backup until there is a new one.
        names_none = re.search(r'"backed_up": *null', self.run("status", "vol").stdout)
        return not names_none and "does not restore" not in self.run("fsck", "vol").stdout

    def read(self, volume):
        with self.mounted(volume) as point:
            return {file.name: file.read_bytes() for file in point.iterdir()}


class World:
    def __init__(self, top, seed):
        self.top = top
        self.random = random.Random(seed)
        self.bucket = top / "bucket"
        self.place = ["--storage", "file", "--no-sync", "--bucket", self.bucket]
        self.clusters = [Cluster(top / name, address) for name, address in zip("abc", free_addresses(3), strict=True)]
        self.keys = [[], ["--key", top / "one.key"], ["--key", top / "two.key"]]
        # All states that a backup or the dump may have.
        self.saved = []

    def begin(self):
        for cluster in self.clusters:
            cluster.must("cluster", "wait")
        first = self.clusters[0]
        for _, file in self.keys[1:]:
            file.touch(mode=0o600)
            file.write_text(first.run("cert", "sealing-key").stdout)
        self.begin_volume(first)

    def begin_volume(self, cluster):
        self.format(cluster)
        self.write(cluster)
        self.back_up(cluster)
        self.dump(cluster)

    def step(self):
        cluster = self.random.choice(self.clusters)
        if cluster.files is None:
            weights = {self.restore: 5, self.load: 2, self.killed_restore: 1}
        else:
            weights = {self.write: 4, self.remove: 3, self.back_up: 4, self.upkeep: 3, self.collect: 2}
            weights |= {self.destroy: 3, self.forget: 1, self.dump: 1, self.recover: 1}
            weights |= {self.take: 1, self.adopt: 1, self.killed_backup: 1, self.damage: 2}
        action = self.random.choices(list(weights), list(weights.values()))[0]
        print(f"  {cluster.directory.name}: {action.__name__}", flush=True)
        blocks = self.objects("vol-*/chunks/**/*")
        backups = self.objects("backup-vol/*/*")
        files = cluster.files
        action(cluster)
        has_lost_blocks = not blocks <= self.objects("vol-*/chunks/**/*")
        has_other_backups = backups != self.objects("backup-vol/*/*")
        # A check is repeated only if something that it reads has changed.
        for other in self.clusters:
            if other.files is None or other.is_given_up:
                continue
            if has_lost_blocks or (other is cluster and (files != cluster.files or action == self.recover)):
                other.must("fsck", "vol")
            if other.backed_up and (has_lost_blocks or has_other_backups):
                self.drill(other)
        self.check_owner()

    def objects(self, pattern):
        return {(path, path.read_bytes()) for path in self.bucket.glob(pattern) if path.is_file()}

    def check_owner(self):
        living = [cluster for cluster in self.clusters if cluster.files is not None]
        # Asking a cluster makes it look at the bucket, which must not be what saves it.
        if self.random.random() < 0.15 and sum(it.run("owner", "vol").returncode == 0 for it in living) > 1:
            raise Violation("two clusters say that they own the objects")

    def format(self, cluster):
        cluster.must("format", "vol", *self.place, "--block-size", "256KiB", "--inline-max", "0", "--trash-days", "0")
        cluster.reset({})

    def write(self, cluster):
        name = self.random.choice("uvwxyz")
        content = self.random.randbytes(1000)
        with cluster.mounted("vol") as point:
            (point / name).write_bytes(content)
        cluster.files = {**cluster.files, name: content}

    def remove(self, cluster):
        with cluster.mounted("vol") as point:
            for name in cluster.files:
                (point / name).unlink()
            # Gives the mount a chance to delete objects. Nothing depends on it.
            time.sleep(1.5)
        cluster.files = {}

    def back_up(self, cluster, command=("backup", "vol")):
        key = self.random.choice([cluster.key] * 3 + self.keys)
        keep = self.random.choice([[], ["--keep", "1"], ["--keep", "1"], ["--keep", "2"]])
        ahead = dict(pair.split("=", 1) for pair in os.environ.get("AHEAD", "").split())
        ended = cluster.run(*command, *key, *keep, variables=self.random.choice([None, None, ahead]))
        if ended.returncode == 0 or "vol: backup: done" in ended.stdout:
            if cluster.key not in ([], key):
                raise Violation("a backup has changed the key without having the old one")
            cluster.key = key
            cluster.backed_up = [cluster.files]
            self.saved.append(cluster.files)

    def upkeep(self, cluster):
        self.back_up(cluster, ("upkeep", "--once"))

    def killed(self, cluster, *words):
        with contextlib.suppress(subprocess.TimeoutExpired):
            cluster.run(*words, timeout=self.random.uniform(0.01, 0.2))

    def killed_backup(self, cluster):
        self.killed(cluster, "backup", "vol", "--keep", "1", *cluster.key)
        cluster.backed_up += [cluster.files] if cluster.backed_up else []
        self.saved.append(cluster.files)

    def killed_restore(self, cluster):
        self.killed(cluster, "restore", "vol", *self.place, "--yes")
        # The last step may still be on its way.
        cluster.must("destroy", "vol", "--remains")
        self.see_new_volume(cluster)

    def collect(self, cluster):
        cluster.run("gc", "vol", "--delete")

    def dump(self, cluster):
        cluster.must("dump", "vol", "--output", self.top / "dump")
        self.saved.append(cluster.files)

    def load(self, cluster):
        cluster.run("load", "vol", self.top / "dump", *self.place, "--yes")
        self.see_new_volume(cluster)

    def restore(self, cluster):
        for key in self.keys:
            words = ["restore", "vol", *self.place, "--yes", *key]
            ended = cluster.run(*words)
            # The command may ask for a volume, and then for a cluster.
            for _ in range(2):
                choices = re.findall(r"(--uuid|--of-cluster) (\w+)", ended.stdout)
                if ended.returncode != 0 and choices:
                    words += self.random.choice(choices)
                    ended = cluster.run(*words)
            if ended.returncode == 0:
                break
        self.see_new_volume(cluster)

    def see_new_volume(self, cluster):
        if cluster.run("status", "vol").returncode == 0:
            cluster.reset(cluster.read("vol"))
            if cluster.files not in self.saved:
                raise Violation(f"a state that was never saved has come back: {sorted(cluster.files)}")

    def drill(self, cluster):
        cluster.must("restore", "vol", "--as", "drill", *cluster.key)
        found = cluster.read("drill")
        cluster.must("destroy", "drill", "--confirm", "drill")
        if found not in cluster.backed_up:
            raise Violation(f"the newest backup is not what was restored: {sorted(found)}")

    def destroy(self, cluster, *flags):
        cluster.must("destroy", "vol", "--confirm", "vol", *flags)
        cluster.reset(None)
        # Without any object, the rest of the run would be idle.
        if all(other.files is None for other in self.clusters) and not any(self.bucket.glob("vol-*/owner/*")):
            self.begin_volume(cluster)

    def forget(self, cluster):
        self.destroy(cluster, "--keep-objects")

    def recover(self, cluster):
        cluster.kill()
        subprocess.run(["metad", *cluster.flags, "--recover", "--yes"], check=True, capture_output=True)
        cluster.start()
        cluster.must("cluster", "wait")

    def decide_for(self, cluster, *words):
        if cluster.run(*words).returncode == 0:
            for other in self.clusters:
                other.is_given_up |= other is not cluster

    def take(self, cluster):
        self.decide_for(cluster, "owner", "vol", "--take")

    def adopt(self, cluster):
        self.decide_for(cluster, "gc", "vol", "--adopt")

    def damage(self, _):
        """The store loses or empties an object of a backup, or empties a claim."""
        objects = sorted([*self.bucket.glob("backup-vol/*/*"), *self.bucket.glob("vol-*/owner/*")])
        if not objects:
            return
        victim = self.random.choice(objects)
        if victim.parent.name == "owner" or self.random.random() < 0.5:
            victim.write_bytes(b"")
        else:
            victim.unlink()
        # A cluster whose check stays green still promises its backup.
        for cluster in self.clusters:
            if cluster.backed_up and not cluster.has_green_backup():
                cluster.backed_up = []


def is_sound(seed, steps):
    print(f"HOLDFAST_SEED={seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="judge-", dir=".") as top:
        world = World(Path(top).resolve(), seed)
        try:
            world.begin()
            for _ in range(steps):
                world.step()
        except (Violation, OSError) as violation:
            print(f"HOLDFAST_SEED={seed} has failed: {violation}", flush=True)
            return False
        finally:
            for cluster in world.clusters:
                cluster.kill()
    return True


def main():
    first = int(os.environ.get("HOLDFAST_SEED", "0"))
    seeds = range(first, first + int(os.environ.get("HOLDFAST_SEEDS", "1")))
    steps = int(os.environ.get("HOLDFAST_ROUNDS", "15"))
    os.environ.pop("HOLDFAST_META", None)
    failed = [seed for seed in seeds if not is_sound(seed, steps)]
    sys.exit(f"these seeds have failed: {failed}" if failed else 0)


if __name__ == "__main__":
    main()
