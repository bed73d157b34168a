"""The examples of the manual, as they are printed."""

import json
import os
import subprocess
import sys

from pages import commands, program


def test_the_example_of_the_python_page(root, churn):
    churn("/models/latest")
    subprocess.run([sys.executable, "-c", program("python")], check=True)
    assert root.read("/models/latest/weights") == bytes(1 << 20)


def test_the_reader_of_the_watch_page_loads_each_segment(root, churn):
    churn("/segments")
    root.write("/segments/0", b"old")
    with subprocess.Popen([sys.executable, "-u", "-c", program("watch")], stdout=subprocess.PIPE, text=True) as reader:
        try:
            lines = (line for line in reader.stdout if "/_churn" not in line)
            assert next(lines) == "/segments/0: 3 bytes\n"
            for number in range(1, 7):
                root.write(f"/segments/{number // 2 + 1}", bytes(number << 18), atomic=number % 2 == 1)
                assert next(lines) == f"/segments/{number // 2 + 1}: {number << 18} bytes\n"
        finally:
            reader.kill()


def test_the_commands_of_the_watch_page(churn, tmp_path):
    churn("/segments")
    ours = {" data": f" {os.environ['HOLDFAST_META']}", "/var/lib/indexer": str(tmp_path), " indexer": " cat"}
    config, *watches = commands("watch", "holdfast ", ours)
    subprocess.run(config.split(), check=True)
    for watch in watches:
        with subprocess.Popen(watch.split(), stdout=subprocess.PIPE, text=True) as running:
            lines = [running.stdout.readline() for _ in range(20)]
            running.terminate()
            running.communicate()
        paths = [json.loads(line)["path"] if "--json" in watch else line.split()[2] for line in lines]
        assert running.returncode == 0 and all(path.startswith("/segments/_churn") for path in paths)
    assert len(watches) == 2 and (tmp_path / "cursor").exists()
