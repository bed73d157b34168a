"""The parts `gateway` and `rclone` of peers.py: the same work through S3 and through a mount."""
import hashlib
import hmac
import multiprocessing
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from systems import ACCESS_KEY, SECRET_KEY, Holdfast, JuiceFS, Store, drop_caches, run, wait_until

CLIENTS = 16
PORT = 19100
ADDRESS = f"127.0.0.1:{PORT}"
BUCKET = "bench"
MIB = 1 << 20
SMALL = 4096
DATA = memoryview(os.urandom(MIB))
BUFFER = memoryview(bytearray(MIB))


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", PORT)) == 0


@contextmanager
def serving(system: Holdfast | JuiceFS) -> Iterator[None]:
    """A new gateway, with empty caches."""
    command = ["holdfast", "gateway"]
    if isinstance(system, JuiceFS):
        command = [system.program, "gateway", "--no-usage-report", "--no-banner", "--cache-dir", "memory"]
    keys = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_UPDATE": "off"}
    drop_caches()
    with open(f"{system.mount_point}-gateway.log", "ab") as log:
        command += ["--multi-buckets", system.meta, ADDRESS]
        process = subprocess.Popen(command, env={**os.environ, **keys}, stdout=log, stderr=log)
    try:
        wait_until("the gateway", lambda: is_listening() and Client().ask(signed("HEAD", ""))[9:12] == b"200")
        yield
    finally:
        process.terminate()
        process.wait()


def signed(method: str, key: str, query: str = "", size: int = 0, more: str = "") -> bytes:
    """The head of a request, with Signature Version 4. An SDK would need more of the cores than the gateway."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path, scope = f"/{BUCKET}/{key}", f"{now[:8]}/us-east-1/s3/aws4_request"
    headers = [f"host:{ADDRESS}", "x-amz-content-sha256:UNSIGNED-PAYLOAD", f"x-amz-date:{now}"]
    names = ";".join(header.split(":")[0] for header in headers)
    digest = hashlib.sha256("\n".join([method, path, query, *headers, "", names, "UNSIGNED-PAYLOAD"]).encode())
    secret = f"AWS4{SECRET_KEY}".encode()
    for word in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest.hexdigest()}"]:
        secret = hmac.digest(secret, word.encode(), "sha256")
    proof = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={secret.hex()}"
    lines = [f"{method} {path}?{query} HTTP/1.1", *headers, f"authorization:{proof}", f"content-length:{size}", more]
    return ("\r\n".join(filter(None, lines)) + "\r\n\r\n").encode()


def find(pattern: str, text: bytes) -> str:
    return str(re.findall(pattern, text.decode(), re.IGNORECASE)[0])


class Client:
    """One connection."""

    def __init__(self) -> None:
        self.socket = socket.create_connection(("127.0.0.1", PORT))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.answers = self.socket.makefile("rb")

    def ask(self, head: bytes, size: int = 0) -> bytes:
        """Sends a request with so many bytes. Returns the head of the answer."""
        self.socket.sendall(head + DATA[:size])
        for at in range(MIB, size, MIB):
            self.socket.sendall(DATA[:size - at])
        lines = []
        while (line := self.answers.readline()).strip():
            lines.append(line)
        return b"".join(lines)

    def move(self, head: bytes, size: int) -> bytes:
        """Puts or gets so many bytes."""
        puts = head.startswith(b"PUT")
        answer = self.ask(head, size if puts else 0)
        assert answer.startswith(b"HTTP/1.1 20"), answer
        assert puts or sum(self.answers.readinto(BUFFER[:size - at]) for at in range(0, size, MIB)) == size
        return answer


def post(key: str, query: str, body: str = "") -> bytes:
    client = Client()
    answer = client.ask(signed("POST", key, query, len(body), "connection:close") + body.encode())
    answer += client.answers.read()
    assert answer.startswith(b"HTTP/1.1 200") and b"<Error>" not in answer, answer
    return answer


def requests(size: int, heads: Sequence[bytes]) -> list[bytes]:
    client = Client()
    return [client.move(head, size) for head in heads]


def write(size: int, places: Sequence[tuple[Path, int]]) -> None:
    for path, start in places:
        file = os.open(path, os.O_WRONLY | os.O_CREAT)
        assert sum(os.pwrite(file, DATA[:size - at], start + at) for at in range(0, size, MIB)) == size
        os.close(file)


def read(size: int, places: Sequence[tuple[Path, int]]) -> None:
    for path, start in places:
        file = os.open(path, os.O_RDONLY)
        assert sum(os.preadv(file, [BUFFER[:size - at]], start + at) for at in range(0, size, MIB)) == size
        os.close(file)


def together(work: Callable[..., Any], size: int, jobs: Sequence[Any]) -> tuple[float, list[Any]]:
    """Deals the jobs out to the clients. Returns the seconds, and each client's results."""
    with multiprocessing.Pool(CLIENTS) as pool:
        began = time.monotonic()
        results = pool.map(partial(work, size), [jobs[at::CLIENTS] for at in range(CLIENTS)], 1)
        return time.monotonic() - began, results


def upload(key: str, part: int) -> float:
    """Seconds for an object of which each client sends a part."""
    query = "uploadId=" + find("<UploadId>(.*?)<", post(key, "uploads="))
    heads = [signed("PUT", key, f"partNumber={at + 1}&{query}", part) for at in range(CLIENTS)]
    took, answers = together(requests, part, heads)
    etags = enumerate((find(r"\netag: (\S+)", answer) for answer, in answers), 1)
    parts = "".join(f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>" for number, etag in etags)
    began = time.monotonic()
    post(key, query, f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
    return took + time.monotonic() - began


def objects(system: Holdfast | JuiceFS, _: None, size_mib: int, count: int) -> dict[str, str]:
    """16 clients on the parts of one large object, and on small ones. Reads begin with empty caches."""
    top, part = system.mount_point / BUCKET, size_mib * MIB // CLIENTS
    for name in ("files", "objects"):
        (top / name).mkdir(parents=True)
    starts = range(0, part * CLIENTS, part)
    files = [(part, [(top / "file", at) for at in starts]), (SMALL, [(top / f"files/{at}", 0) for at in range(count)])]
    mounted = [together(write, *job)[0] for job in files]
    system.mount_anew()
    mounted += [together(read, *job)[0] for job in files]
    keys = [f"objects/{at}" for at in range(count)]
    with serving(system):
        puts = [signed("PUT", key, size=SMALL) for key in keys]
        served = [upload("object", part), together(requests, SMALL, puts)[0]]
    with serving(system):
        ranges = [signed("GET", "object", more=f"range:bytes={at}-{at + part - 1}") for at in starts]
        served += [together(requests, *job)[0] for job in [(part, ranges), (SMALL, [signed("GET", k) for k in keys])]]
    sizes = [(f"{size_mib} MiB, MiB/s", size_mib), ("4 KiB, objects/s", count)]
    rows = [(f"{verb} {what}: gateway / mount", amount) for verb in ("write", "read") for what, amount in sizes]
    return {
        row: f"{amount / by_s3:.0f} / {amount / by_mount:.0f} = {by_mount / by_s3:.0%}"
        for (row, amount), by_s3, by_mount in zip(rows, served, mounted, strict=True)
    }


def rclone(system: Holdfast | JuiceFS, _: None, size_mib: int, count: int) -> dict[str, str]:
    """The commands of docs/use/import.md: from a bucket on this machine into the volume, and back."""
    if not shutil.which("rclone"):
        run("apt-get", "install", "-y", "--no-install-recommends", "rclone")
    old = Store(Path(f"{system.mount_point}-old"), PORT + 1, 0)
    settings = {"PATH": os.environ["PATH"], "RCLONE_CONFIG": f"{old.directory}.conf"}
    call = partial(run, "rclone", env={**settings, "AWS_EC2_METADATA_DISABLED": "true"})
    for name, address in (("old", old.address), ("holdfast", ADDRESS)):
        call("config", "create", name, "s3", "provider=Other", "list_version=2", f"endpoint=http://{address}",
             f"access_key_id={ACCESS_KEY}", f"secret_access_key={SECRET_KEY}")
    (system.mount_point / BUCKET).mkdir()
    rows = {}
    with serving(system):
        for kind, number, size in (("small", count, SMALL), ("large", CLIENTS, size_mib * MIB // CLIENTS)):
            (old.directory / kind).mkdir()
            write(size, [(old.directory / kind / str(at), 0) for at in range(number)])
            for way, top in (("gateway", f"holdfast:{BUCKET}"), ("mount", str(system.mount_point))):
                began = time.monotonic()
                call("copy", "--transfers", CLIENTS, f"old:{kind}", f"{top}/{kind}")
                there = time.monotonic()
                call("sync", "--transfers", CLIENTS, f"{top}/{kind}", f"old:{kind}-{way}")
                row = f"{number} files of {size >> 10} KiB through a {way}, seconds: in / out"
                rows[row] = f"{there - began:.1f} / {time.monotonic() - there:.1f}"
    old.stop()
    return rows
