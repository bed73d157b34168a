"""Draws programs: free ones, long writes, and aimed ones, which end with a given way to sync."""

import os
from collections.abc import Iterator
from random import Random
from typing import TypeVar

from . import program as p
from .durable import (
    BY_ALLOCATE,
    BY_CLOSE,
    BY_COPY,
    BY_DIRECTORY,
    BY_MSYNC,
    BY_MUNMAP,
    BY_OTHER_DESCRIPTOR,
    BY_STAGED_CLOSE,
    File,
    Model,
    Rules,
)

T = TypeVar("T")
NAMES = ("a", "b", "c")
STEPS_MAX = 16
TRIES_MAX = 10_000
LONG_WRITES = "long writes"


def draw_program(random: Random, rules: Rules, number: int, way: str | None) -> p.Program:
    if way == LONG_WRITES:
        return Author(random, rules).long_writes(number)
    if way is None:
        return Author(random, rules).free_program(number)
    for _ in range(TRIES_MAX):
        if program := Author(random, rules).aimed_program(number, way):
            return program
    raise RuntimeError(f"no program ends with {way} under {rules}")


class Author:
    """Draws one program. A model follows it, so that few steps fail and no store lies beyond the end of a file."""

    def __init__(self, random: Random, rules: Rules) -> None:
        self.random = random
        self.rules = rules
        # ext4 refuses O_DIRECT unless offsets and lengths are aligned, so only aligned programs use it.
        self.is_aligned = self.chance(0.4)
        self.prefers_mappings = self.chance(0.25)
        self.old_files = {name: self.data() for name in NAMES[:2] if self.chance(0.6)}
        self.model = Model(rules, self.old_files)
        self.steps: list[p.Step] = []

    def free_program(self, number: int) -> p.Program:
        step_count = self.random.randint(3, STEPS_MAX)
        # Later steps could hide a loss, so most programs are killed right after a sync.
        after_syncs: list[int] = []
        while len(self.steps) < step_count:
            if self.add_any_step() and self.model.synced_by:
                after_syncs.append(len(self.steps))
        kill_points = after_syncs if after_syncs and self.chance(0.7) else range(2, step_count + 1)
        return p.Program(number, self.old_files, tuple(self.steps), self.random.choice(kill_points))

    def long_writes(self, number: int) -> p.Program:
        """The kernel splits each of them into several requests, which it may send side by side."""
        access = self.random.choice([os.O_WRONLY, os.O_RDWR])
        flags = self.random.choice([0, os.O_APPEND, os.O_APPEND]) | self.random.choice([0, os.O_DIRECT, os.O_DIRECT])
        steps: list[p.Step] = [p.Open(0, "a", access | os.O_CREAT | flags)]
        for sync_flags in (0, self.random.choice([0, os.RWF_DSYNC])):
            data = p.Data(self.random.getrandbits(32), self.random.randint(600, 1100) * p.PAGE_BYTES)
            steps.append(p.Write(0, self.random.choice(p.CALLS_WITH_FLAGS), data, 0, sync_flags))
        return p.Program(number, {}, tuple(steps), len(steps))

    def aimed_program(self, number: int, way: str) -> p.Program | None:
        """Ends with a change that this way makes durable, and is killed there. None: the draw has missed that."""
        for _ in range(self.random.choice([0, 0, 3, 6])):
            self.add_any_step()
        for step in self.ending(way):
            if not self.add(step):
                return None
        is_hit = self.model.synced_by == way and self.model.names
        return p.Program(number, self.old_files, tuple(self.steps), len(self.steps)) if is_hit else None

    def ending(self, way: str) -> Iterator[p.Step | None]:
        """Each step is added before the next one is drawn."""
        maps = way in (BY_MSYNC, BY_MUNMAP) or (way in (*p.SYNC_CALLS, BY_CLOSE) and self.chance(0.2))
        access = os.O_RDWR if maps else self.random.choice([os.O_WRONLY, os.O_RDWR])
        sync_flags = {"O_SYNC": os.O_SYNC, "O_DSYNC": os.O_DSYNC, BY_ALLOCATE: os.O_SYNC}
        sync_flags[BY_COPY] = self.random.choice([os.O_SYNC, os.O_DSYNC])
        opening = self.open(access, sync_flags.get(way, 0))
        fd = opening.fd
        yield opening
        file = self.model.descriptors[fd].file
        if opening.flags & os.O_TMPFILE:
            yield self.link(fd)
        if self.chance(0.15):
            yield p.SetFlags(fd, self.status_flags(0.7))
        if maps or self.chance(0.3):
            yield self.write(fd, 0)
        if maps:
            yield p.Map(fd)
            if way == BY_MUNMAP:
                yield p.Close(fd)
            yield self.store(fd)
        elif way in p.WRITE_FLAGS:
            yield self.write(fd, p.WRITE_FLAGS[way], p.CALLS_WITH_FLAGS)
        elif way == BY_ALLOCATE:
            yield self.allocate(fd)
        elif way == BY_COPY or self.chance(0.2):
            source_fd = len(self.steps)
            yield p.Open(source_fd, self.name(), os.O_RDONLY)
            yield self.copy(fd, source_fd)
        else:
            yield self.allocate(fd) if self.chance(0.1) else self.write(fd, 0)
        yield from self.final_sync(way, fd, file)

    def final_sync(self, way: str, fd: int, file: File) -> Iterator[p.Step]:
        if way in p.SYNC_CALLS:
            yield p.Sync(fd, way)
        elif way == BY_OTHER_DESCRIPTOR:
            other_fd = len(self.steps)
            name = next(name for name, named in self.model.names.items() if named is file)
            yield p.Open(other_fd, name, self.random.choice(list(p.ACCESS_MODES)))
            yield p.Sync(other_fd, self.random.choice(p.SYNC_CALLS))
        elif way == BY_MSYNC:
            yield p.SyncMapping(fd, 0, len(file.content), p.MS_SYNC)
        elif way == BY_MUNMAP:
            yield p.Unmap(fd)
        elif way in (BY_CLOSE, BY_STAGED_CLOSE, BY_DIRECTORY):
            yield p.Close(fd)
            if way == BY_DIRECTORY:
                yield p.SyncDirectory(self.random.choice(["fsync", "fdatasync"]))

    def add(self, step: p.Step | None) -> bool:
        if step is None or self.model.refuses(step):
            return False
        self.model.apply(step)
        self.steps.append(step)
        return True

    def add_any_step(self) -> bool:
        """Now and then it adds a step that must fail. That changes nothing, and does not count as added."""
        step = self.step()
        if step and self.model.refuses(step) and self.chance(0.1):
            self.steps.append(step)
        return self.add(step)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def weighted(self, weights: dict[T, float]) -> T:
        return self.random.choices(list(weights), list(weights.values()))[0]

    def align(self, number: int) -> int:
        return number - number % p.PAGE_BYTES if self.is_aligned else number

    def length(self) -> int:
        """Within a page, inline, an object, or several requests of FUSE."""
        bounds = {(1, 300): 40, (300, 20_000): 35, (66_000, 200_000): 24, (1 << 20, 2 << 20): 0.5}
        return self.align(self.random.randint(*self.weighted(bounds))) or p.PAGE_BYTES

    def data(self) -> p.Data:
        return p.Data(self.random.getrandbits(32), self.length())

    def offset(self, fd: int) -> int:
        size = len(self.model.descriptors[fd].file.content)
        beyond = size + self.random.randint(1, 20_000)
        return self.align(self.random.choice([0, size, size, self.random.randint(0, size), beyond]))

    def step(self) -> p.Step | None:
        """None: the drawn kind of step is not possible now."""
        if self.model.mappings and self.chance(0.55):
            return self.step_on_mapping(self.random.choice(list(self.model.mappings)))
        if not self.model.descriptors or self.chance(0.12):
            access = {os.O_WRONLY: 4.5, os.O_RDWR: 40 if self.prefers_mappings else 4, os.O_RDONLY: 1.5}
            return self.open(self.weighted(access), self.weighted({0: 6, os.O_SYNC: 1, os.O_DSYNC: 1}))
        if self.chance(0.04):
            return self.rename()
        if self.chance(0.08 if self.rules.writeback else 0.01):
            # From Linux 7.4 on, syncfs would save the data of all programs that share a kill.
            calls = ["fsync", "fsync", "fdatasync", "syncfs"] if self.rules.writeback else ["fsync", "fdatasync"]
            return p.SyncDirectory(self.random.choice(calls))
        return self.step_on_descriptor(self.random.choice(list(self.model.descriptors)))

    def name(self) -> str:
        return self.weighted(dict(zip(NAMES, (6, 3, 1), strict=True)))

    def open(self, access: int, sync_flags: int) -> p.Open:
        flags = access | sync_flags | self.status_flags(0.25)
        flags |= os.O_NOATIME if self.chance(0.05) else 0
        fd = len(self.steps)
        if access != os.O_RDONLY and self.rules.kernel >= (6, 1) and self.chance(0.12):
            return p.Open(fd, ".", flags | os.O_TMPFILE)
        flags |= self.weighted({0: 4, os.O_CREAT: 5, os.O_CREAT | os.O_EXCL: 1})
        flags |= os.O_TRUNC if access != os.O_RDONLY and self.chance(0.2) else 0
        return p.Open(fd, self.name(), flags)

    def status_flags(self, append_probability: float) -> int:
        append = os.O_APPEND if self.chance(append_probability) else 0
        return append | (os.O_DIRECT if self.is_aligned and self.chance(0.75) else 0)

    def rename(self) -> p.Step | None:
        name, new_name = self.random.sample(NAMES, 2)
        names = self.model.names
        return p.Rename(name, new_name) if name in names and names[name] is not names.get(new_name) else None

    def step_on_descriptor(self, fd: int) -> p.Step | None:
        descriptor = self.model.descriptors[fd]
        size = len(descriptor.file.content)
        is_committed = self.model.is_committed(descriptor.file)
        can_link = descriptor.flags & os.O_TMPFILE and self.is_linkable(fd)
        weights: dict[type[p.Step], float] = {
            p.Write: 40,
            p.Sync: 3 if is_committed else 22,
            p.Close: 60 if descriptor.file.is_staged else 25 if fd in self.model.mappings else 6,
            p.Copy: 9,
            p.Truncate: 4,
            p.Allocate: 5,
            p.SetFlags: 5,
            p.Map: 0 if fd in self.model.mappings else 80 if self.prefers_mappings else 2,
            p.Link: 40 if can_link else 0,
            p.Read: 5,
            p.Stat: 3,
        }
        match self.weighted(weights):
            case p.Write:
                return self.write(fd, self.random.choice([0, 0, os.RWF_SYNC, os.RWF_DSYNC]))
            case p.Sync:
                return p.Sync(fd, self.random.choice(p.SYNC_CALLS))
            case p.Close:
                return p.Close(fd)
            case p.Copy:
                return self.copy(fd, self.random.choice(list(self.model.descriptors)))
            case p.Truncate:
                return p.Truncate(fd, self.offset(fd))
            case p.Allocate:
                return self.allocate(fd)
            case p.SetFlags:
                return p.SetFlags(fd, self.status_flags(0.1 if descriptor.appends else 0.9))
            case p.Map:
                return p.Map(fd)
            case p.Link:
                return self.link(fd)
            case p.Read:
                return p.Read(fd, self.align(self.random.randint(0, size)), self.length())
        return p.Stat(fd)

    def is_linkable(self, fd: int) -> bool:
        """A file of O_TMPFILE that has lost its name cannot get another."""
        return not any(isinstance(step, p.Link) and step.fd == fd for step in self.steps)

    def link(self, fd: int) -> p.Step | None:
        name = self.random.choice(NAMES)
        return None if name in self.model.names else p.Link(fd, name)

    def allocate(self, fd: int) -> p.Step:
        modes = [0, p.KEEP_SIZE, p.PUNCH_HOLE | p.KEEP_SIZE, p.ZERO_RANGE, p.ZERO_RANGE | p.KEEP_SIZE]
        return p.Allocate(fd, self.random.choice(modes), self.offset(fd), self.length())

    def write(self, fd: int, sync_flags: int, calls: tuple[str, ...] = p.WRITE_CALLS) -> p.Step:
        call = self.random.choice(calls)
        flags = 0
        if call in p.CALLS_WITH_FLAGS:
            no_append = p.RWF_NOAPPEND if self.rules.kernel >= (6, 9) else 0
            flags = sync_flags | self.random.choice([0, 0, 0, os.RWF_APPEND, no_append])
        return p.Write(fd, call, self.data(), self.offset(fd), flags)

    def copy(self, fd: int, source_fd: int) -> p.Step | None:
        source = self.model.descriptors[source_fd]
        source_size = len(source.file.content)
        source_offset = self.align(self.random.choice([0, self.random.randint(0, source_size)]))
        length = min(self.length(), source_size - source_offset)
        offset = self.offset(fd)
        overlaps = source.file is self.model.descriptors[fd].file and abs(offset - source_offset) < length
        if not source.reads or length == 0 or overlaps:
            return None
        return p.Copy(fd, offset, length, source_fd, source_offset)

    def store(self, mapping: int) -> p.Step | None:
        size = min(len(self.model.mappings[mapping].file.content), p.MAPPING_BYTES)
        if size == 0:
            return None
        offset = self.random.choice([0, self.random.randrange(size)])
        return p.Store(mapping, p.Data(self.random.getrandbits(32), min(self.length(), size - offset)), offset)

    def step_on_mapping(self, mapping: int) -> p.Step | None:
        file = self.model.mappings[mapping].file
        if not file.stored or self.chance(0.3):
            return self.store(mapping)
        if self.chance(0.2 if mapping in self.model.descriptors else 0.6):
            return p.Unmap(mapping)
        stored = self.random.choice(file.stored)
        start = stored.start - stored.start % p.PAGE_BYTES
        length = self.random.choice([stored.stop - start, p.PAGE_BYTES])
        return p.SyncMapping(mapping, start, length, p.MS_SYNC if self.chance(0.85) else p.MS_ASYNC)
