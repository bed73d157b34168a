"""The mount of Lucene's writer freezes, a writer on the other mount takes the index over, and the first one wakes.

Each mount also has an SQLite database that has nothing to do with the index. It must never see an error.
"""

import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path


def run(scene):
    classes = f"{max(Path('/usr/share/java').glob('lucene-core-8*.jar'))}:{scene.top}"
    scene.run("javac", "-cp", classes, "-d", scene.top, Path(__file__).with_name("Indexer.java"))
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", classes]
    mounts = [scene.mount("a"), scene.mount("b")]
    errors, dice = scene.enter_context(scene.log("java").open("w")), random.Random(1)

    def start_writer():
        writer = scene.start(*java, "Indexer", mounts[0] / "index", stdout=subprocess.PIPE, stderr=errors)
        return writer, [int(writer.stdout.readline()) for _ in range(4)]

    program = [sys.executable, Path(__file__).with_name("bystander.py")]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    bystanders = {mount: scene.start(*program, mount / f"{mount.name}.db", **pipes) for mount in mounts}
    commits = dict.fromkeys(mounts, 0)

    def commit(mount):
        print(file=bystanders[mount].stdin, flush=True)
        commits[mount] += 1
        assert bystanders[mount].stdout.readline() == f"{commits[mount]} ok\n", "the bystander has failed"

    writer, sizes = start_writer()
    for number in range(int(os.environ.get("ROUNDS", "20"))):
        old, old_sizes, server = writer, sizes, scene.server(mounts[0])
        commit(mounts[0])
        time.sleep(dice.random())
        assert old.poll() is None, "the holder of the lock has failed"
        os.kill(server, signal.SIGSTOP)
        # A fenced writer exits at once. In every other round it sleeps longer, so that its lost lock lasts.
        if number % 2 == 0:
            old.send_signal(signal.SIGSTOP)
        mounts.reverse()
        try:
            writer, sizes = start_writer()
            os.kill(server, signal.SIGCONT)
            for _ in range(3):
                commit(mounts[1])
        finally:
            os.kill(server, signal.SIGCONT)
            old.send_signal(signal.SIGCONT)
        commit(mounts[1])
        assert old.wait(120) != 0
        assert max(old_sizes + list(map(int, old.stdout))) <= sizes[0], "a commit is lost"
    writer.kill()
    writer.wait()
    assert "No problems were detected" in scene.run(*java, "org.apache.lucene.index.CheckIndex", mounts[0] / "index")
    print(f"{sizes[-1]} documents, {sum(commits.values())} commits of SQLite")
