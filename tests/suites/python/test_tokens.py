"""A token opens one directory, with no certificate and no other setting."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import holdfast
import pytest

COPY = """
import holdfast, sys
with holdfast.Volume(token_file=sys.argv[1]) as by_file, holdfast.Volume(token=open(sys.argv[1]).read()) as by_text:
    by_file.write("/output", by_text.read("/input") * 2)
"""


@pytest.fixture
def installation(tmp_path: Path) -> Iterator[dict[str, str]]:
    """A cluster with TLS and a proxy. Gives the environment of its administrator."""
    plain = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    command = ["holdfast", "init", "data", "--dir", str(tmp_path / "home"), "--proxy"]
    with subprocess.Popen(command, env=plain, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as init:
        assert init.stdout is not None
        assert any("export HOLDFAST_ENV_FILE" in line for line in init.stdout)
        yield plain | {"HOLDFAST_ENV_FILE": str(tmp_path / "home/client.env")}
        init.terminate()
        init.communicate()


def test_a_program_works_with_only_a_token(installation: dict[str, str], tmp_path: Path) -> None:
    job = tmp_path / "home/mnt/data/job"
    job.mkdir()
    data = os.urandom(200_000)
    (job / "input").write_bytes(data)
    create = ["holdfast", "token", "create", str(job), "--for", "1h", "--capacity", "1GiB"]
    (tmp_path / "token").write_bytes(subprocess.check_output(create, env=installation))
    subprocess.run([sys.executable, "-c", COPY, tmp_path / "token"], env={}, check=True)
    assert (job / "output").read_bytes() == data * 2


def test_a_damaged_token_is_named_but_not_shown() -> None:
    with pytest.raises(ValueError, match="the token is damaged") as raised:
        holdfast.Volume(token="holdfast_token_c2VjcmV0.")
    assert "c2VjcmV0" not in str(raised.value)
    with pytest.raises(TypeError, match="only one"):
        holdfast.Volume("data", token="any")
