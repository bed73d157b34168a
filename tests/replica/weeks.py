"""weeks.py SEED STEPS: one volume with a replica lives through weeks of backups, pins, holds, outages and damage.

After each step:
- every state that a bucket lists equals the files of that time, unless the status names its damage;
- every pinned or held backup is listed;
- while the service runs, the newest state has the last change.
At the end, the buckets have only the objects that their kept states need.

$AHEAD has the variables of the library that moves clocks. The programs come from PATH.
"""

import json
import os
import random
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from judge import Cluster, Violation, free_addresses

DAY_S = 86_400
WAIT_MAX_S = 60
FLAGS = {"home": [], "far": ["--replica", "far"]}


def eventually(what, is_true):
    deadline = time.monotonic() + WAIT_MAX_S
    while not is_true():
        if time.monotonic() > deadline:
            raise Violation(f"this never happens: {what}")
        time.sleep(1)


class World:
    def __init__(self, top, seed):
        self.top = top
        self.random = random.Random(seed)
        self.ahead_s = 0
        os.environ.update(pair.split("=", 1) for pair in os.environ["AHEAD"].split())
        os.environ["TEST_SHIM"] = str(top / "clock")
        (top / "clock").write_bytes(bytes(80))
        self.cluster = Cluster(top / "node", free_addresses(1)[0])
        self.buckets = {"home": top / "home", "far": top / "far"}
        self.service = None
        # Contents by name. Each is one object.
        self.files = {}
        # The files of each backup, by its bucket and time.
        self.states = {}
        # The contents that the changes of each followed backup may name, the newest backup last.
        self.followed = {}
        self.pins = {"home": set(), "far": set()}
        self.held = None
        # The states that were read since an object last vanished.
        self.verified = set()

    def begin(self):
        must = self.cluster.must
        place = ["--storage", "file", "--no-sync", "--bucket"]
        must("cluster", "wait")
        must("format", "vol", *place, self.buckets["home"], "--inline-max", "0", "--trash-days", "0")
        must("replica", "add", "vol", "far", *place, self.buckets["far"])
        must("config", "vol", "--keep-hourly", "1", "--keep-daily", self.random.choice("002"))
        self.write()
        self.back_up()

    def step(self):
        weights = {self.write: 5, self.back_up: 4, self.copy: 2, self.pin: 3, self.unpin: 1, self.hold: 1}
        weights |= {self.switch_service: 2, self.outage: 2, self.move: 1, self.damage: 3, self.idle: 2}
        action = self.random.choices(list(weights), list(weights.values()))[0]
        print(f"  {action.__name__}", flush=True)
        before = set(self.objects())
        action()
        if not before <= set(self.objects()):
            self.verified.clear()
        self.check()

    def objects(self):
        patterns = ["vol-*/chunks/**/[0-9]*_*", "backup-vol/*/[!h]*"]
        return sorted(path for bucket in self.buckets.values() for it in patterns for path in bucket.glob(it))

    def listed(self, bucket):
        lines = self.cluster.run("backup", "vol", "--list", *FLAGS[bucket]).stdout.splitlines()
        return [line.split()[0] for line in lines if line[:1].isdigit() and "WARN" not in line]

    def mount(self, name, bucket, at):
        point = self.top / name
        point.mkdir(exist_ok=True)
        ended = self.cluster.run("mount", "vol", point, "-d", "--log", f"{point}.log", "--at", at, *FLAGS[bucket])
        return point if ended.returncode == 0 else None

    def read(self, bucket, at):
        point = self.mount("past", bucket, at)
        if point is None:
            return None
        try:
            return {file.name: file.read_bytes() for file in point.iterdir()}
        except OSError:
            return None
        finally:
            self.cluster.must("umount", point)

    def expected(self, bucket, made):
        # The replica has copies of pinned backups.
        return self.states.get((bucket, made), self.states.get(("home", made)))

    def check(self):
        for bucket in self.buckets:
            listed = self.listed(bucket)
            promised = self.pins[bucket] | ({self.held} if self.held and bucket == "home" else set())
            if not promised <= set(listed):
                raise Violation(f"{bucket} has lost a pinned or held backup: {promised} {listed}")
            for made in listed:
                if (bucket, made) not in self.verified and self.read(bucket, made) != self.expected(bucket, made):
                    raise Violation(f"{bucket} lists the backup of {made}, which does not restore")
                self.verified.add((bucket, made))

    def write(self):
        name = self.random.choice("xxy")
        content = self.random.randbytes(1000)
        with self.cluster.mounted("vol") as point:
            (point / name).write_bytes(content)
        self.files = {**self.files, name: content}
        if self.service:
            next(reversed(self.followed.values())).add(content)
            eventually("the service saves the last change", lambda: self.read("home", "latest") == self.files)

    def back_up(self, bucket="home"):
        ended = self.cluster.run("backup", "vol", "--json", *FLAGS[bucket])
        if ended.returncode != 0:
            raise Violation(ended.stdout)
        made = json.loads(ended.stdout[ended.stdout.index("{") :])["made"]
        self.states[bucket, made] = self.files

    def copy(self):
        self.back_up("far")
        self.pins["far"] = set(self.pins["home"])

    def pin(self):
        made = self.random.choice(self.listed("home"))
        self.cluster.must("backup", "vol", "--pin", made)
        self.pins["home"].add(made)

    def unpin(self):
        for made in sorted(self.pins["home"])[:1]:
            self.cluster.must("backup", "vol", "--unpin", made)
            for pins in self.pins.values():
                pins.discard(made)

    def hold(self):
        if self.held:
            self.cluster.must("umount", self.top / "held")
            self.held = None
            return
        made = self.random.choice(self.listed("home"))
        self.held = made if self.mount("held", "home", made) else None

    def start_service(self, bucket, variables):
        log = self.top / f"service-{bucket}.log"
        command = ["setpriv", "--pdeathsig", "KILL", "holdfast", "backup", "vol", "--follow", *FLAGS[bucket]]
        environment = {**os.environ, "HOLDFAST_CLUSTER": self.cluster.address, **variables}
        with log.open("w") as output:
            service = subprocess.Popen(command, env=environment, stdout=output, stderr=output)
        eventually("the service follows", lambda: "following all changes" in log.read_text())
        return service

    def await_renewals(self, bucket):
        def stamps():
            return set(self.buckets[bucket].glob("backup-vol/*/changes-*"))

        before = stamps()
        eventually("the service renews its backup", lambda: len(stamps() - before) >= 2)

    def idle(self):
        """A service renews its backup, and prunes by a new retention without making another one."""
        self.stop_clients()
        bucket = self.random.choice(list(self.buckets))
        before = {*self.listed("home"), *self.listed("far")}
        # No new backup may share its second with one of those.
        time.sleep(1)
        self.service = self.start_service(bucket, {"HOLDFAST_TEST_BACKUP_HOUR_S": "1"})
        self.await_renewals(bucket)
        self.cluster.must("config", "vol", "--keep-daily", self.random.choice("012"))
        self.await_renewals(bucket)
        self.stop_clients()
        for made in set(self.listed(bucket)) - before:
            self.states[bucket, made] = self.files

    def switch_service(self):
        if self.service:
            self.service.terminate()
            self.service.wait()
            self.service = None
            return
        self.service = self.start_service("home", {})
        made = self.listed("home")[-1]
        self.states["home", made] = self.files
        self.followed[made] = set()
        # A change in the backup's own second would belong to its state.
        time.sleep(1)

    def stop_clients(self):
        if self.service:
            self.switch_service()
        if self.held:
            self.hold()

    def outage(self):
        self.stop_clients()
        self.cluster.kill()
        self.ahead_s += self.random.choice([1, 4, 15]) * DAY_S
        with (self.top / "clock").open("r+b") as page:
            page.write(struct.pack("Qqd", 0, self.ahead_s * 10**9, 1.0))
        self.cluster.start()
        self.cluster.must("cluster", "wait")
        with self.cluster.mounted("vol"):
            # Gives the mount a chance to delete objects. Nothing depends on it.
            time.sleep(2.5)

    def move(self):
        self.stop_clients()
        old = self.buckets["home"]
        new = old.with_name(old.name + "x")
        for prefix in old.glob("vol-*"):
            shutil.copytree(prefix, new / prefix.name)
        self.cluster.must("config", "vol", "--bucket", new)
        shutil.rmtree(old)
        self.buckets["home"] = new
        self.back_up()

    def damage(self):
        """The store loses or cuts one object, and gets it back later."""
        self.stop_clients()
        offered = [(bucket, made) for bucket in self.buckets for made in self.listed(bucket)]
        kinds = ("part-", "whole", "changes-", *"123456789")
        victim = self.random.choice([path for path in self.objects() if path.name.startswith(kinds)])
        sound = victim.read_bytes()
        victim.unlink()
        if self.random.random() < 0.5:
            victim.write_bytes(sound[:20])
        said = self.cluster.run("fsck", "vol", "--deep").stdout
        status = self.cluster.run("volumes").stdout
        for bucket, made in offered:
            is_named = "names the files" in status or (made in said and "does not restore" in status)
            if not is_named and made in self.listed(bucket) and self.read(bucket, made) != self.expected(bucket, made):
                raise Violation(f"nothing reports that {victim} spoils the backup of {made} in {bucket}")
        victim.write_bytes(sound)
        self.cluster.must("fsck", "vol", "--deep")

    def has_only_needed(self, bucket):
        needed = set()
        for made in self.listed(bucket):
            needed |= {*self.expected(bucket, made).values(), *self.followed.get(made, ())}
        try:
            return all(path.read_bytes() in needed for path in self.buckets[bucket].glob("vol-*/chunks/**/[0-9]*_*"))
        except FileNotFoundError:
            return False

    def come_to_rest(self):
        self.outage()
        # The replica dates the blocks of a pin that it has just copied at its next pass.
        for action in (self.back_up, self.copy, self.copy):
            action()
        with self.cluster.mounted("vol"):
            eventually("only needed objects are left", lambda: all(map(self.has_only_needed, self.buckets)))
        self.verified.clear()
        self.check()
        self.cluster.must("fsck", "vol", "--deep")


def main():
    seed, steps = map(int, sys.argv[1:])
    os.environ.pop("HOLDFAST_META", None)
    with tempfile.TemporaryDirectory(prefix="weeks-", dir=".") as top:
        world = World(Path(top).resolve(), seed)
        try:
            world.begin()
            for _ in range(steps):
                world.step()
            world.come_to_rest()
        except Violation as violation:
            sys.exit(f"HOLDFAST_SEED={seed} has failed: {violation}")
        finally:
            world.stop_clients()
            world.cluster.kill()


if __name__ == "__main__":
    main()
