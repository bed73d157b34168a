"""Makes the system calls of a program. It adds no call that could flush a file, such as a close or a fork."""

import ctypes
import errno
import fcntl
import mmap
import os
import zlib
from functools import cached_property
from pathlib import Path

from . import linux
from . import program as p

PIPE_BYTES = 256 << 10


def prepare(directory: Path, program: p.Program) -> None:
    directory.mkdir()
    for name, data in program.old_files.items():
        (directory / name).write_bytes(bytes(data))
    # With writeback, this waits for the files too.
    fd = os.open(directory, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def read_files(directory: Path) -> dict[str, bytes | None]:
    """A file that gives EIO has no content."""
    found: dict[str, bytes | None] = {}
    for path in directory.iterdir():
        try:
            found[path.name] = path.read_bytes()
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            found[path.name] = None
    return found


class Execution:
    """One run of a program. `results` has a line for each step so far, which must not depend on the filesystem."""

    def __init__(self, directory: Path, program: p.Program) -> None:
        self.program = program
        self.directory = os.open(directory, os.O_RDONLY)
        self.fds: dict[int, int] = {}
        self.mappings: dict[int, int] = {}
        self.results: list[str] = []

    @cached_property
    def aio(self) -> linux.Aio:
        return linux.Aio()

    @cached_property
    def ring(self) -> linux.Ring:
        return linux.Ring()

    def run_until(self, step_count: int) -> None:
        for step in self.program.steps[len(self.results) : step_count]:
            try:
                result = self.perform(step)
                self.results.append("ok" if result is None else str(result))
            except OSError as error:
                self.results.append(errno.errorcode[error.errno or 0])
            except KeyError:
                self.results.append("skipped, because its open or mmap has failed")

    def run_to_exit(self) -> None:
        self.run_until(len(self.program.steps))
        for mapping in self.mappings.values():
            linux.call("munmap", mapping, p.MAPPING_BYTES)
        for fd in [*self.fds.values(), self.directory]:
            os.close(fd)

    def perform(self, step: p.Step) -> int | str | None:
        match step:
            case p.Open():
                self.fds[step.fd] = os.open(step.name, step.flags, 0o644, dir_fd=self.directory)
            case p.SetFlags():
                fcntl.fcntl(self.fds[step.fd], fcntl.F_SETFL, step.flags)
            case p.Write():
                return self.write(self.fds[step.fd], step)
            case p.Copy():
                return self.copy(step)
            case p.Truncate():
                os.ftruncate(self.fds[step.fd], step.size)
            case p.Allocate():
                linux.call("fallocate", self.fds[step.fd], step.mode, step.offset, step.length)
            case p.Map():
                self.mappings[step.fd] = linux.map_shared(self.fds[step.fd], p.MAPPING_BYTES)
            case p.Store():
                ctypes.memmove(self.mappings[step.mapping] + step.offset, bytes(step.data), step.data.length)
            case p.SyncMapping():
                linux.call("msync", self.mappings[step.mapping] + step.offset, step.length, step.flags)
            case p.Unmap():
                linux.call("munmap", self.mappings.pop(step.mapping), p.MAPPING_BYTES)
            case p.Sync():
                self.sync(self.fds[step.fd], step.call)
            case p.SyncDirectory():
                self.sync(self.directory, step.call)
            case p.Close():
                os.close(self.fds.pop(step.fd))
            case p.Link():
                os.link(f"/proc/self/fd/{self.fds[step.fd]}", step.name, dst_dir_fd=self.directory)
            case p.Rename():
                os.rename(step.name, step.new_name, src_dir_fd=self.directory, dst_dir_fd=self.directory)
            case p.Read():
                buffer = mmap.mmap(-1, step.length)
                count = os.preadv(self.fds[step.fd], [buffer], step.offset)
                return f"{count} bytes with the checksum {zlib.crc32(buffer[:count]):08x}"
            case p.Stat():
                status = os.fstat(self.fds[step.fd])
                return f"size {status.st_size}, links {status.st_nlink}"
        return None

    def write(self, fd: int, step: p.Write) -> int | str:
        buffer = linux.aligned(bytes(step.data))
        match step.call:
            case "pwrite":
                return os.pwrite(fd, buffer, step.offset)
            case "pwritev2":
                parts = [memoryview(buffer)[: p.PAGE_BYTES], memoryview(buffer)[p.PAGE_BYTES :]]
                return os.pwritev(fd, parts, step.offset, step.flags)
            case "aio_write":
                return self.aio.write(fd, buffer, step.offset, step.flags)
            case "io_uring_write":
                return self.ring.write(fd, buffer, step.offset, step.flags)
            case "splice":
                return splice(fd, buffer, step.offset)
        os.lseek(fd, step.offset, os.SEEK_SET)
        count = os.write(fd, buffer) if step.call == "write" else sendfile(fd, buffer)
        return f"{count}, now at {os.lseek(fd, 0, os.SEEK_CUR)}"

    def copy(self, step: p.Copy) -> int:
        source = self.fds[step.source_fd]
        target = self.fds[step.fd]
        done = 0
        # A long copy may return early.
        while done < step.length:
            left = step.length - done
            count = os.copy_file_range(source, target, left, step.source_offset + done, step.offset + done)
            if count == 0:
                break
            done += count
        return done

    def sync(self, fd: int, call: str) -> None:
        only_data = call.endswith("fdatasync")
        if call.startswith("aio_"):
            self.aio.sync(fd, only_data)
        elif call.startswith("io_uring_"):
            self.ring.sync(fd, only_data)
        else:
            linux.call(call, fd)


def sendfile(fd: int, buffer: mmap.mmap) -> int:
    with open(os.memfd_create("source"), "wb", buffering=0) as source:
        source.write(buffer)
        return os.sendfile(fd, source.fileno(), 0, len(buffer))


def splice(fd: int, buffer: mmap.mmap, offset: int) -> int:
    reader, writer = os.pipe()
    try:
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        done = 0
        for start in range(0, len(buffer), PIPE_BYTES):
            length = os.write(writer, buffer[start : start + PIPE_BYTES])
            done += os.splice(reader, fd, length, offset_dst=offset + start)
        return done
    finally:
        os.close(reader)
        os.close(writer)
