"""Pure: what a program's files contain, and what they may contain after the death of their mount.

The rules are those of Linux, docs/reference/semantics.md and docs/use/writeback.md. A *commit* makes data durable on a
mount without writeback. With writeback, the volume has the commits up to some step, and a *barrier* waits for all.
"""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from . import program as p

Kernel = tuple[int, ...]
INLINE_BYTES_MAX = 64 << 10
# Larger writes may be uploaded before the close, which then has no staged data to wait for.
STAGED_BYTES_MAX = 1 << 20

# Ways to sync, beside the calls and flags that have a name.
BY_OPTION = "-o sync"
BY_COPY = "a synchronous copy_file_range"
BY_ALLOCATE = "fallocate with O_SYNC"
BY_OTHER_DESCRIPTOR = "a sync through another descriptor"
BY_DIRECTORY = "a sync of the directory"
BY_MSYNC = "msync"
BY_MUNMAP = "munmap after close"
BY_CLOSE = "close"
BY_STAGED_CLOSE = "close with a stage"


@dataclass(frozen=True)
class Rules:
    """Everything outside of a program that decides what is durable."""

    kernel: Kernel
    sync: bool = False
    writeback: bool = False
    stage: bool = False
    loses_stage: bool = False

    @property
    def munmap_waits(self) -> bool:
        return self.kernel >= (6, 16) and not self.writeback

    def ways_to_sync(self) -> list[str]:
        ways = ["O_SYNC", "O_DSYNC", "RWF_SYNC", "RWF_DSYNC", BY_MSYNC]
        ways += [BY_MUNMAP] if self.munmap_waits else []
        if self.sync:
            return [*ways, BY_OPTION]
        ways += [*p.SYNC_CALLS, BY_OTHER_DESCRIPTOR, BY_DIRECTORY if self.writeback else BY_CLOSE]
        # Without writeback, these two are durable with any descriptor.
        ways += [BY_COPY, BY_ALLOCATE] if self.writeback else []
        return ways + ([BY_STAGED_CLOSE] if self.stage else [])


def part(content: bytes, span: range) -> bytes:
    return content[span.start : span.stop].ljust(len(span), b"\0")


def overwrite(content: bytes, offset: int, data: bytes) -> bytes:
    return part(content, range(offset)) + data + content[offset + len(data) :]


def gaps(spans: list[range], end: int) -> Iterator[range]:
    start = 0
    for span in sorted(spans, key=lambda span: span.start):
        yield range(start, span.start)
        start = max(start, span.stop)
    yield range(start, end)


@dataclass(frozen=True)
class Outcomes:
    """What a crash may leave of one file. Each byte comes from one of the versions, which continue with zeros."""

    versions: frozenset[bytes]
    size_min: int
    size_max: int

    @staticmethod
    def only(content: bytes) -> "Outcomes":
        return Outcomes(frozenset([content]), len(content), len(content))

    def allowing(self, content: bytes) -> "Outcomes":
        return Outcomes(self.versions | {content}, min(self.size_min, len(content)), max(self.size_max, len(content)))

    def fixing(self, content: bytes, span: range) -> "Outcomes":
        data = part(content, span)
        versions = frozenset(overwrite(version, span.start, data) for version in self.versions)
        return replace(self, versions=versions) if span else self

    def objection(self, found: bytes) -> str | None:
        if len(found) < self.size_min:
            return f"has {len(found)} bytes, but {self.size_min} are durable"
        if len(found) > self.size_max:
            return f"has {len(found)} bytes, but can have at most {self.size_max}"
        for start in range(0, len(found), p.PAGE_BYTES):
            span = range(start, min(start + p.PAGE_BYTES, len(found)))
            pages = {part(version, span) for version in self.versions}
            if part(found, span) in pages:
                continue
            for offset in span:
                allowed = {page[offset - start] for page in pages}
                if found[offset] not in allowed:
                    return f"has the byte {found[offset]} at {offset}, and not one of {sorted(allowed)}"
        return None


@dataclass(eq=False)
class File:
    content: bytes
    # Stores into mappings that the kernel may not have written back.
    stored: list[range] = field(default_factory=list)
    is_synced: bool = True
    is_staged: bool = False


@dataclass
class Descriptor:
    file: File
    flags: int
    has_changed_file: bool = False

    @property
    def reads(self) -> bool:
        return self.flags & os.O_ACCMODE != os.O_WRONLY

    @property
    def writes(self) -> bool:
        return self.flags & os.O_ACCMODE != os.O_RDONLY

    @property
    def appends(self) -> bool:
        return bool(self.flags & os.O_APPEND)


@dataclass
class Mapping:
    file: File
    stored: list[range] = field(default_factory=list)


@dataclass
class State:
    """The volume if it has the commits up to one step. Later changes of data may have arrived too."""

    names: dict[str, File]
    outcomes: dict[File, Outcomes]

    def objection(self, found: dict[str, bytes | None]) -> str | None:
        if found.keys() != self.names.keys():
            return f"the directory has {sorted(found)}, and not {sorted(self.names)}"
        for name, content in found.items():
            if content is not None and (objection := self.outcomes[self.names[name]].objection(content)):
                return f'"{name}" {objection}'
        return None


class Model:
    def __init__(self, rules: Rules, old_files: dict[str, p.Data]) -> None:
        self.rules = rules
        self.names = {name: File(bytes(data)) for name, data in old_files.items()}
        self.outcomes = {file: Outcomes.only(file.content) for file in self.names.values()}
        # The states since the last barrier, oldest first, without the current one.
        self.earlier: list[State] = []
        self.descriptors: dict[int, Descriptor] = {}
        self.mappings: dict[int, Mapping] = {}
        # The way in which the last step has synced, if it has made anything durable.
        self.synced_by: str | None = None

    def contents(self) -> dict[str, bytes]:
        return {name: file.content for name, file in self.names.items()}

    def objection(self, found: dict[str, bytes | None]) -> str | None:
        """Says why a crash now cannot leave these files. A file without content gave EIO."""
        may_be_unreadable = self.rules.loses_stage and not all(file.is_synced for file in self.outcomes)
        for name, content in found.items():
            if content is None and not may_be_unreadable:
                return f'"{name}" gives EIO'
        objections = [state.objection(found) for state in [*self.earlier, State(self.names, self.outcomes)]]
        return " / ".join(dict.fromkeys(map(str, objections))) if all(objections) else None

    def refuses(self, step: p.Step) -> bool:
        """Whether Linux fails this step."""
        match step:
            case p.Open(name=name, flags=flags) if not flags & os.O_TMPFILE:
                return bool(flags & os.O_EXCL) if name in self.names else not flags & os.O_CREAT
            case p.Write(fd=fd, call=call) if call in p.CALLS_THROUGH_PIPES:
                return not self.descriptors[fd].writes or self.descriptors[fd].appends
            case p.Copy(fd=fd):
                return not self.descriptors[fd].writes or self.descriptors[fd].appends
            case p.Write(fd=fd) | p.Truncate(fd=fd) | p.Allocate(fd=fd):
                return not self.descriptors[fd].writes
            case p.Map(fd=fd):
                return not (self.descriptors[fd].reads and self.descriptors[fd].writes)
            case p.Read(fd=fd):
                return not self.descriptors[fd].reads
        return False

    def apply(self, step: p.Step) -> None:
        self.synced_by = None
        if self.refuses(step):
            return
        if self.rules.writeback:
            self.earlier.append(State(dict(self.names), dict(self.outcomes)))
        match step:
            case p.Open():
                self.open(step)
            case p.SetFlags(fd=fd, flags=flags):
                self.descriptors[fd].flags &= ~(os.O_APPEND | os.O_DIRECT)
                self.descriptors[fd].flags |= flags
            case p.Write():
                self.write(step)
            case p.Copy():
                self.copy(step)
            case p.Truncate(fd=fd, size=size):
                self.truncate(self.descriptors[fd].file, size)
            case p.Allocate():
                self.allocate(step)
            case p.Map(fd=fd):
                self.mappings[fd] = Mapping(self.descriptors[fd].file)
            case p.Store():
                self.store(step)
            case p.SyncMapping(flags=p.MS_SYNC):
                self.sync_mapping(step)
            case p.Unmap():
                self.unmap(step)
            case p.Sync():
                self.sync(step)
            case p.SyncDirectory():
                self.sync_directory(step)
            case p.Close():
                self.close(step)
            case p.Link(fd=fd, name=name):
                self.names[name] = self.descriptors[fd].file
            case p.Rename(name=name, new_name=new_name):
                self.names[new_name] = self.names.pop(name)

    # ---- changes, commits and barriers -------------------------------------------------------------------------------

    def change(self, file: File, content: bytes) -> None:
        file.content = content
        file.is_staged = False
        for outcomes in [self.outcomes, *(state.outcomes for state in self.earlier)]:
            if file in outcomes:
                outcomes[file] = outcomes[file].allowing(content)

    def is_committed(self, file: File) -> bool:
        outcomes = self.outcomes[file]
        return len(outcomes.versions) == 1 and outcomes.size_min == outcomes.size_max

    def commit_size(self, file: File, size: int) -> None:
        outcomes = self.outcomes[file]
        self.outcomes[file] = replace(outcomes, size_min=max(outcomes.size_min, min(size, len(file.content))))

    def commit_span(self, file: File, span: range) -> None:
        self.outcomes[file] = self.outcomes[file].fixing(file.content, span)

    def commit_writes(self, file: File) -> None:
        """The mount commits by itself, so stores into mappings are left out."""
        for span in gaps(file.stored, self.outcomes[file].size_max):
            self.commit_span(file, span)
        self.commit_size(file, len(file.content))

    def commit_file(self, file: File) -> None:
        self.outcomes[file] = Outcomes.only(file.content)
        file.stored.clear()
        file.is_staged = False

    def barrier(self, way: str | None) -> None:
        self.earlier.clear()
        self.synced_by = way

    def has_unsent_commits(self) -> bool:
        return any(state != State(self.names, self.outcomes) for state in self.earlier)

    def end_write(self, descriptor: Descriptor, span: range, flags: int = 0) -> None:
        descriptor.has_changed_file = True
        ways = p.flag_names(descriptor.flags & os.O_SYNC, p.OPEN_FLAGS)
        ways += p.flag_names(flags & (os.RWF_SYNC | os.RWF_DSYNC), p.WRITE_FLAGS)
        ways += [BY_OPTION] if self.rules.sync else []
        if not ways:
            descriptor.file.is_synced = False
            return
        self.commit_span(descriptor.file, span)
        self.commit_size(descriptor.file, span.stop)
        self.barrier(ways[0])

    # ---- the steps ---------------------------------------------------------------------------------------------------

    def open(self, step: p.Open) -> None:
        file = self.names.get(step.name)
        if file is None:
            file = File(b"")
            self.outcomes[file] = Outcomes.only(b"")
        elif step.flags & os.O_TRUNC:
            self.truncate(file, 0)
        if not step.flags & os.O_TMPFILE:
            self.names[step.name] = file
        self.descriptors[step.fd] = Descriptor(file, step.flags)

    def write(self, step: p.Write) -> None:
        descriptor = self.descriptors[step.fd]
        file = descriptor.file
        appends = (descriptor.appends or step.flags & os.RWF_APPEND) and not step.flags & p.RWF_NOAPPEND
        offset = len(file.content) if appends else step.offset
        # Overwrites are not staged, and neither is a write that joins an uncommitted one into one slice.
        is_new_slice = offset >= len(file.content) and self.is_committed(file)
        is_new_object = is_new_slice and INLINE_BYTES_MAX < step.data.length <= STAGED_BYTES_MAX
        self.change(file, overwrite(file.content, offset, bytes(step.data)))
        self.end_write(descriptor, range(offset, offset + step.data.length), step.flags)
        file.is_staged = self.rules.stage and is_new_object and not self.synced_by

    def copy(self, step: p.Copy) -> None:
        source = self.descriptors[step.source_fd].file
        descriptor = self.descriptors[step.fd]
        file = descriptor.file
        span = range(step.offset, step.offset + step.length)
        data = source.content[step.source_offset : step.source_offset + step.length]
        self.change(file, overwrite(file.content, step.offset, data))
        source.is_staged = False
        # The copy of a staged file is an ordinary write.
        if not self.rules.stage:
            self.commit_writes(source)
            self.commit_writes(file)
            self.commit_span(file, span)
        self.end_write(descriptor, span)
        if self.synced_by and self.rules.writeback:
            self.synced_by = BY_COPY

    def truncate(self, file: File, size: int) -> None:
        old_size = len(file.content)
        was_extended = self.outcomes[file].size_min < old_size
        self.change(file, part(file.content, range(size)))
        if size <= old_size or was_extended:
            self.commit_writes(file)
        self.commit_span(file, range(size, self.outcomes[file].size_max))
        self.outcomes[file] = replace(self.outcomes[file], size_min=size, size_max=size)

    def allocate(self, step: p.Allocate) -> None:
        descriptor = self.descriptors[step.fd]
        file = descriptor.file
        old_size = len(file.content)
        end = step.offset + step.length
        size = old_size if step.mode & p.KEEP_SIZE else max(old_size, end)
        zeroed = range(step.offset, min(end, size)) if step.mode & (p.PUNCH_HOLE | p.ZERO_RANGE) else range(0)
        self.change(file, part(overwrite(file.content, zeroed.start, bytes(len(zeroed))), range(size)))
        descriptor.has_changed_file = True
        self.commit_span(file, zeroed)
        if size > old_size:
            self.commit_size(file, size)
        # ext4 and XFS sync it like a write.
        if descriptor.flags & os.O_SYNC == os.O_SYNC and (zeroed or size > old_size):
            self.barrier(BY_ALLOCATE)

    def store(self, step: p.Store) -> None:
        mapping = self.mappings[step.mapping]
        span = range(step.offset, step.offset + step.data.length)
        self.change(mapping.file, overwrite(mapping.file.content, step.offset, bytes(step.data)))
        mapping.stored.append(span)
        mapping.file.stored.append(span)
        mapping.file.is_synced = False
        if step.mapping in self.descriptors:
            self.descriptors[step.mapping].has_changed_file = True

    def sync_mapping(self, step: p.SyncMapping) -> None:
        file = self.mappings[step.mapping].file
        span = range(step.offset, min(step.offset + step.length, len(file.content)))
        before = self.outcomes[file]
        self.commit_span(file, span)
        if span:
            self.commit_size(file, span.stop)
        file.is_staged = False
        self.barrier(BY_MSYNC if len(self.outcomes[file].versions) < len(before.versions) else None)

    def unmap(self, step: p.Unmap) -> None:
        mapping = self.mappings.pop(step.mapping)
        file = mapping.file
        file.is_staged = False
        if step.mapping in self.descriptors or not self.rules.munmap_waits:
            return
        was_committed = self.is_committed(file)
        # Stores that were committed earlier may have been overwritten since, by writes that munmap does not save.
        for span in mapping.stored:
            if span in file.stored:
                self.commit_span(file, span)
        if not was_committed and self.is_committed(file):
            self.synced_by = BY_MUNMAP

    def sync(self, step: p.Sync) -> None:
        descriptor = self.descriptors[step.fd]
        file = descriptor.file
        way = step.call if descriptor.has_changed_file else BY_OTHER_DESCRIPTOR
        is_needed = not self.is_committed(file) or self.has_unsent_commits()
        self.commit_file(file)
        file.is_synced = True
        self.end_fsync(way if is_needed else None)

    def sync_directory(self, step: p.SyncDirectory) -> None:
        if step.call == "syncfs":
            if self.rules.kernel < (7, 4):
                return
            for file in self.outcomes:
                self.commit_file(file)
        self.end_fsync(BY_DIRECTORY if self.has_unsent_commits() else None)

    def end_fsync(self, way: str | None) -> None:
        """An fsync waits for all commits and for the whole stage, but not for writes to other open files."""
        for file in self.outcomes:
            file.is_staged = False
            file.is_synced |= self.is_committed(file)
        self.barrier(way)

    def close(self, step: p.Close) -> None:
        descriptor = self.descriptors.pop(step.fd)
        file = descriptor.file
        if not descriptor.writes:
            file.is_staged = False
            return
        was_committed = self.is_committed(file)
        was_staged = file.is_staged
        self.commit_file(file)
        if was_staged:
            self.barrier(BY_STAGED_CLOSE)
        elif not self.rules.writeback and not was_committed:
            self.barrier(BY_CLOSE)
