"""boto3 and s3fs as their users use them, beside a mount: clients.py ENDPOINT MOUNT_POINT."""
import hashlib
import io
import os
import sys
from pathlib import Path

import boto3  # type: ignore
import s3fs  # type: ignore

LARGE = os.urandom(18 << 20)


def use_boto3(endpoint: str, mount: Path) -> None:
    bucket = boto3.resource("s3", endpoint_url=endpoint).create_bucket(Bucket="boto")
    assert bucket.put_object(Key="a/small", Body=b"hello").e_tag == f'"{hashlib.md5(b"hello").hexdigest()}"'
    bucket.upload_fileobj(io.BytesIO(LARGE), "a/large", ExtraArgs={"Metadata": {"camera": "old"}})
    assert (mount / "boto/a/large").read_bytes() == LARGE
    assert os.getxattr(mount / "boto/a/large", "user.s3.camera") == b"old"
    bucket.copy({"Bucket": "boto", "Key": "a/large"}, "copy")
    back = io.BytesIO()
    bucket.download_fileobj("copy", back)
    assert back.getvalue() == LARGE
    assert [found.key for found in bucket.objects.page_size(1)] == ["a/large", "a/small", "copy"]
    for algorithm in ("CRC32", "SHA512"):
        bucket.upload_fileobj(io.BytesIO(LARGE), "summed", ExtraArgs={"ChecksumAlgorithm": algorithm})
        found = bucket.Object("summed").get()
        assert found[f"Checksum{algorithm}"].endswith("-3") and found["Body"].read() == LARGE
    begun = {bucket.Object(key).initiate_multipart_upload().id for key in ("x", "x", "y")}
    assert sorted(upload.id for upload in bucket.multipart_uploads.page_size(1)) == sorted(begun)
    bucket.objects.delete()
    bucket.delete()
    assert not (mount / "boto").exists()


def use_s3fs(endpoint: str, mount: Path) -> None:
    files = s3fs.S3FileSystem(endpoint_url=endpoint, use_listings_cache=False)
    files.mkdir("frames")
    with files.open("frames/year=2026/part.bin", "wb", block_size=5 << 20) as file:
        file.write(LARGE)
    with files.open("frames/year=2026/part.bin", "ab") as file:
        file.write(b"footer")
    with files.open("frames/year=2026/part.bin") as file:
        file.seek(-8, os.SEEK_END)
        assert file.read() == LARGE[-2:] + b"footer"
    (mount / "frames/year=2026/notes.csv").write_text("a,b\n")
    assert files.cat("frames/**/*.csv") == {"frames/year=2026/notes.csv": b"a,b\n"}
    assert files.isdir("frames/year=2026") and files.du("frames") == len(LARGE) + 10
    # A recursive mv of this version also copies the name of the directory, which is no object in S3.
    files.copy("frames/year=2026", "frames/old", recursive=True)
    files.mv("frames/old/part.bin", "frames/moved.bin")
    assert (mount / "frames/moved.bin").read_bytes() == LARGE + b"footer"
    files.rm("frames", recursive=True)
    assert not (mount / "frames").exists()


if __name__ == "__main__":
    for use in (use_boto3, use_s3fs):
        use(sys.argv[1], Path(sys.argv[2]))
