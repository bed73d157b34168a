"""tests/suites/python.sh runs these tests, with a volume in HOLDFAST_META that keeps its changes."""

import os
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import holdfast
import pytest


@pytest.fixture(scope="session")
def root():
    with holdfast.Volume() as volume:
        yield volume


@pytest.fixture
def place(root):
    """A new directory."""
    path = f"/{uuid.uuid4().hex}"
    root.mkdir(path)
    return path


@pytest.fixture
def url(place):
    return os.environ["HOLDFAST_META"] + place


@pytest.fixture
def volume(place):
    with holdfast.Volume(subdir=place) as volume:
        yield volume


@pytest.fixture
def other(place):
    """A second client of the same directory."""
    with holdfast.Volume(subdir=place) as volume:
        yield volume


@pytest.fixture
def churn(root):
    """Starts a writer that replaces, renames and removes files in a directory, until the test ends."""
    done, writers = threading.Event(), []

    def write(path):
        while not done.wait(0.01):
            root.write(path, b"first")
            root.write(path, b"second", atomic=True)
            root.rename(path, f"{path}.moved")
            root.remove(f"{path}.moved")

    def start(directory):
        root.makedirs(directory, exist_ok=True)
        writers.append(threads.submit(write, f"{directory}/_churn"))

    with ThreadPoolExecutor() as threads:
        yield start
        done.set()
    for writer in writers:
        writer.result()
