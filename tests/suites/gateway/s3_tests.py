"""Holds a gateway to test_s3.py of ceph/s3-tests: s3_tests.py CHECKOUT HOST:PORT.

Each test must pass, unless s3-tests.toml has a reason for it. One that is listed as different must fail.
"""
import os
import sys
import tomllib
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

REASONS = tomllib.loads(Path(__file__).with_name("s3-tests.toml").read_text())
counts: Counter[str] = Counter()


def reason_for(item: pytest.Item, kind: str) -> str | None:
    names = [item.name.removeprefix("test_"), *(f"@{mark.name}" for mark in item.iter_markers())]
    for reason, patterns in REASONS[kind].items():
        if any(fnmatchcase(name, pattern) for name in names for pattern in patterns.split()):
            counts[f"{kind}: {reason}"] += 1
            return str(reason)
    return None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = [item for item in items if reason_for(item, "present") or not reason_for(item, "absent")]
    for item in items:
        if reason := reason_for(item, "different"):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


def configuration(address: str) -> str:
    """All users of the tests are one account."""
    host, port = address.split(":")
    settings = {
        "host": host, "port": port, "is_secure": False, "ssl_verify": False, "bucket prefix": "test-{random}-",
        "access_key": os.environ["AWS_ACCESS_KEY_ID"], "secret_key": os.environ["AWS_SECRET_ACCESS_KEY"],
        **dict.fromkeys(["display_name", "user_id", "email", "tenant"], "holdfast"),
    }
    sections = ["fixtures", "s3 main", "s3 alt", "s3 tenant", "iam", "iam root", "iam alt root"]
    lines = [f"{name} = {value}" for name, value in settings.items()]
    return "\n".join(["[DEFAULT]", *lines, *(f"[{name}]" for name in sections)])


if __name__ == "__main__":
    Path("s3tests.conf").write_text(configuration(sys.argv[2]))
    os.environ["S3TEST_CONF"] = "s3tests.conf"
    flags = ["--quiet", "--tb=line", "--disable-warnings", "--junit-xml=s3-tests.xml", "-p", "no:cacheprovider"]
    code = pytest.main([*flags, f"{sys.argv[1]}/s3tests/functional/test_s3.py"], plugins=[sys.modules[__name__]])
    for why, count in sorted(counts.items()):
        print(f"{count:5} {why}")
    sys.exit(code)
