"""The code blocks of the manual, and waiting for servers."""

import socket
import subprocess
import time
from pathlib import Path

TIMEOUT_S = 600


def printed(page, text):
    return subprocess.check_output([Path(__file__).with_name("printed.sh"), page, text], text=True)


def shell(commands):
    return subprocess.check_output(["bash", "-ec", commands], text=True)


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
