"""The system calls that Python lacks. Each one raises OSError, and each asynchronous request is awaited at once."""

import ctypes
import mmap
import os
import platform
import struct

libc = ctypes.CDLL(None, use_errno=True)
IO_SETUP, IO_GETEVENTS, IO_SUBMIT = {"x86_64": (206, 208, 209), "aarch64": (0, 4, 2)}[platform.machine()]
IO_URING_SETUP = 425
IO_URING_ENTER = 426
MNT_DETACH = 2


def call(name: str, *arguments: int, returns_long: bool = False) -> int:
    function = libc[name]
    function.restype = ctypes.c_long if returns_long else ctypes.c_int
    result: int = function(*map(ctypes.c_long, arguments))
    return checked(-ctypes.get_errno() if result == -1 else result)


def syscall(number: int, *arguments: int) -> int:
    return call("syscall", number, *arguments, returns_long=True)


def checked(result: int) -> int:
    if result < 0:
        raise OSError(-result, os.strerror(-result))
    return result


def aligned(data: bytes) -> mmap.mmap:
    """A copy that begins on a page, as O_DIRECT needs."""
    buffer = mmap.mmap(-1, len(data))
    buffer.write(data)
    return buffer


def address(buffer: mmap.mmap) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(buffer))


def map_shared(fd: int, length: int) -> int:
    """Python's own mmap keeps a duplicate of the descriptor, whose close would flush the file."""
    return call("mmap", 0, length, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED, fd, 0, returns_long=True)


def detach(path: os.PathLike[str]) -> None:
    """Does nothing if nothing is mounted there."""
    libc.umount2(os.fsencode(path), MNT_DETACH)


class Aio:
    """A context of Linux AIO. It lasts as long as the process."""

    PWRITE = 1
    FSYNC = 2
    FDSYNC = 3

    def __init__(self) -> None:
        self.context = ctypes.c_ulong()
        syscall(IO_SETUP, 1, ctypes.addressof(self.context))

    def write(self, fd: int, buffer: mmap.mmap, offset: int, flags: int) -> int:
        return self.request(self.PWRITE, fd, address(buffer), len(buffer), offset, flags)

    def sync(self, fd: int, only_data: bool) -> int:
        return self.request(self.FDSYNC if only_data else self.FSYNC, fd)

    def request(self, opcode: int, fd: int, buffer: int = 0, length: int = 0, offset: int = 0, flags: int = 0) -> int:
        iocb = aligned(struct.pack("<12xIH2xIQQq16x", flags, opcode, fd, buffer, length, offset))
        iocbs = ctypes.c_void_p(address(iocb))
        syscall(IO_SUBMIT, self.context.value, 1, ctypes.addressof(iocbs))
        event = (ctypes.c_int64 * 4)()
        syscall(IO_GETEVENTS, self.context.value, 1, 1, ctypes.addressof(event), 0)
        return checked(event[2])


class Ring:
    """An io_uring with one entry. It lasts as long as the process."""

    FSYNC = 3
    WRITE = 23
    ENTER_GETEVENTS = 1
    OFFSET_OF_ENTRIES = 0x10000000

    def __init__(self) -> None:
        # struct io_uring_params, as words. The kernel fills in where the fields of both rings are.
        parameters = (ctypes.c_uint32 * 30)()
        self.fd = syscall(IO_URING_SETUP, 1, ctypes.addressof(parameters))
        self.completion_count = parameters[1]
        self.submission_tail = parameters[11]
        self.completion_head = parameters[20]
        self.completion_tail = parameters[21]
        self.completions = parameters[25]
        self.rings = mmap.mmap(self.fd, mmap.PAGESIZE)
        self.entry = mmap.mmap(self.fd, 64, offset=self.OFFSET_OF_ENTRIES)
        self.request_count = 0

    def write(self, fd: int, buffer: mmap.mmap, offset: int, flags: int) -> int:
        return self.request(self.WRITE, fd, address(buffer), len(buffer), offset, flags)

    def sync(self, fd: int, only_data: bool) -> int:
        return self.request(self.FSYNC, fd, flags=int(only_data))

    def request(self, opcode: int, fd: int, buffer: int = 0, length: int = 0, offset: int = 0, flags: int = 0) -> int:
        self.entry[:] = struct.pack("<B3xiQQII32x", opcode, fd, offset, buffer, length, flags)
        completion = self.completions + 16 * (self.request_count % self.completion_count)
        self.request_count += 1
        struct.pack_into("<I", self.rings, self.submission_tail, self.request_count)
        syscall(IO_URING_ENTER, self.fd, 1, 0, 0, 0, 0)
        while struct.unpack_from("<I", self.rings, self.completion_tail)[0] != self.request_count:
            syscall(IO_URING_ENTER, self.fd, 0, 1, self.ENTER_GETEVENTS, 0, 0)
        result = struct.unpack_from("<8xi", self.rings, completion)[0]
        struct.pack_into("<I", self.rings, self.completion_head, self.request_count)
        return checked(result)
