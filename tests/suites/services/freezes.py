"""The mount of Lucene's writer freezes, a writer on the other mount takes the index over, and the first one wakes."""

import os
import random
import signal
import subprocess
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

    writer, sizes = start_writer()
    for _ in range(int(os.environ.get("ROUNDS", "20"))):
        old, old_sizes, server = writer, sizes, scene.server(mounts[0])
        time.sleep(dice.random())
        assert old.poll() is None, "the holder of the lock has failed"
        os.kill(server, signal.SIGSTOP)
        mounts.reverse()
        try:
            writer, sizes = start_writer()
        finally:
            os.kill(server, signal.SIGCONT)
        assert old.wait(120) != 0
        assert max(old_sizes + list(map(int, old.stdout))) <= sizes[0], "a commit is lost"
    writer.kill()
    writer.wait()
    assert "No problems were detected" in scene.run(*java, "org.apache.lucene.index.CheckIndex", mounts[0] / "index")
    print(f"{sizes[-1]} documents")
