"""The steps of a program, and their readable form. A program has a directory of its own, and reuses no descriptor."""

import hashlib
import os
from dataclasses import dataclass

PAGE_BYTES = 4096
# Each mapping begins at offset 0, and has this length whatever the size of its file.
MAPPING_BYTES = 16 << 20
RWF_NOAPPEND = 0x20
MS_ASYNC = 1
MS_SYNC = 4
KEEP_SIZE = 1
PUNCH_HOLE = 2
ZERO_RANGE = 0x10

# A flag that contains the bits of another one comes before it.
OPEN_FLAGS = {
    name: getattr(os, name)
    for name in ("O_TMPFILE", "O_CREAT", "O_EXCL", "O_TRUNC", "O_APPEND", "O_SYNC", "O_DSYNC", "O_DIRECT", "O_NOATIME")
}
ACCESS_MODES = {os.O_RDONLY: "O_RDONLY", os.O_WRONLY: "O_WRONLY", os.O_RDWR: "O_RDWR"}
WRITE_FLAGS = {
    "RWF_SYNC": os.RWF_SYNC,
    "RWF_DSYNC": os.RWF_DSYNC,
    "RWF_APPEND": os.RWF_APPEND,
    "RWF_NOAPPEND": RWF_NOAPPEND,
}
ALLOCATE_FLAGS = {"PUNCH_HOLE": PUNCH_HOLE, "ZERO_RANGE": ZERO_RANGE, "KEEP_SIZE": KEEP_SIZE}

CALLS_WITH_FLAGS = ("pwritev2", "aio_write", "io_uring_write")
CALLS_THROUGH_PIPES = ("sendfile", "splice")
WRITE_CALLS = ("write", "pwrite", *CALLS_WITH_FLAGS, *CALLS_THROUGH_PIPES)
SYNC_CALLS = ("fsync", "fdatasync", "aio_fsync", "aio_fdatasync", "io_uring_fsync", "io_uring_fdatasync")


def flag_names(flags: int, known: dict[str, int]) -> list[str]:
    names = []
    for name, bits in known.items():
        if flags & bits == bits:
            names.append(name)
            flags &= ~bits
    return names


def show_flags(flags: int, known: dict[str, int]) -> str:
    return "|".join(flag_names(flags, known)) or "0"


@dataclass(frozen=True)
class Data:
    """Bytes without a zero, so that none can pass for a hole."""

    tag: int
    length: int

    def __bytes__(self) -> bytes:
        return hashlib.shake_128(str(self.tag).encode()).digest(self.length).replace(b"\0", b"\1")

    def __str__(self) -> str:
        return f"{self.length} bytes"


@dataclass(frozen=True)
class Open:
    fd: int
    name: str
    flags: int

    def __str__(self) -> str:
        flags = [ACCESS_MODES[self.flags & os.O_ACCMODE], *flag_names(self.flags, OPEN_FLAGS)]
        return f'fd{self.fd} = open("{self.name}", {"|".join(flags)})'


@dataclass(frozen=True)
class SetFlags:
    fd: int
    flags: int

    def __str__(self) -> str:
        return f"fcntl(fd{self.fd}, F_SETFL, {show_flags(self.flags, OPEN_FLAGS)})"


@dataclass(frozen=True)
class Write:
    """A call that takes no offset follows an lseek."""

    fd: int
    call: str
    data: Data
    offset: int
    flags: int

    def __str__(self) -> str:
        flags = f", {show_flags(self.flags, WRITE_FLAGS)}" if self.flags else ""
        return f"{self.call}(fd{self.fd}, {self.data} at {self.offset}{flags})"


@dataclass(frozen=True)
class Copy:
    fd: int
    offset: int
    length: int
    source_fd: int
    source_offset: int

    def __str__(self) -> str:
        source = f"fd{self.source_fd} at {self.source_offset}"
        return f"copy_file_range({source}, fd{self.fd} at {self.offset}, {self.length} bytes)"


@dataclass(frozen=True)
class Truncate:
    fd: int
    size: int

    def __str__(self) -> str:
        return f"ftruncate(fd{self.fd}, {self.size})"


@dataclass(frozen=True)
class Allocate:
    fd: int
    mode: int
    offset: int
    length: int

    def __str__(self) -> str:
        return f"fallocate(fd{self.fd}, {show_flags(self.mode, ALLOCATE_FLAGS)}, {self.length} bytes at {self.offset})"


@dataclass(frozen=True)
class Map:
    """The mapping keeps the number of its descriptor, also after the close."""

    fd: int

    def __str__(self) -> str:
        return f"map{self.fd} = mmap(fd{self.fd}, PROT_READ|PROT_WRITE, MAP_SHARED)"


@dataclass(frozen=True)
class Store:
    mapping: int
    data: Data
    offset: int

    def __str__(self) -> str:
        return f"memcpy(map{self.mapping}, {self.data} at {self.offset})"


@dataclass(frozen=True)
class SyncMapping:
    mapping: int
    offset: int
    length: int
    flags: int

    def __str__(self) -> str:
        flags = "MS_SYNC" if self.flags == MS_SYNC else "MS_ASYNC"
        return f"msync(map{self.mapping}, {self.length} bytes at {self.offset}, {flags})"


@dataclass(frozen=True)
class Unmap:
    mapping: int

    def __str__(self) -> str:
        return f"munmap(map{self.mapping})"


@dataclass(frozen=True)
class Sync:
    fd: int
    call: str

    def __str__(self) -> str:
        return f"{self.call}(fd{self.fd})"


@dataclass(frozen=True)
class SyncDirectory:
    call: str

    def __str__(self) -> str:
        return f"{self.call}(the directory)"


@dataclass(frozen=True)
class Close:
    fd: int

    def __str__(self) -> str:
        return f"close(fd{self.fd})"


@dataclass(frozen=True)
class Link:
    fd: int
    name: str

    def __str__(self) -> str:
        return f'linkat(fd{self.fd}, "{self.name}")'


@dataclass(frozen=True)
class Rename:
    name: str
    new_name: str

    def __str__(self) -> str:
        return f'rename("{self.name}", "{self.new_name}")'


@dataclass(frozen=True)
class Read:
    fd: int
    offset: int
    length: int

    def __str__(self) -> str:
        return f"pread(fd{self.fd}, {self.length} bytes at {self.offset})"


@dataclass(frozen=True)
class Stat:
    fd: int

    def __str__(self) -> str:
        return f"fstat(fd{self.fd})"


Change = Write | Copy | Truncate | Allocate | Store | Link | Rename
Step = Change | Open | SetFlags | Map | SyncMapping | Unmap | Sync | SyncDirectory | Close | Read | Stat


@dataclass(frozen=True)
class Program:
    number: int
    # These exist and are durable before the first step.
    old_files: dict[str, Data]
    steps: tuple[Step, ...]
    steps_before_kill: int

    def listing(self, step_count: int) -> list[str]:
        old_files = [f'    "{name}" has {data}' for name, data in self.old_files.items()]
        return old_files + [f"{index:2}  {step}" for index, step in enumerate(self.steps[:step_count])]
