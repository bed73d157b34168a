"""tests/suites/python.sh runs these tests, with a volume in HOLDFAST_META that keeps its changes."""

import os
import uuid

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
