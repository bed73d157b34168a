"""Draws the volume, the mount options and the programs of a seed. The kernel's version is the only other input."""

from dataclasses import dataclass
from random import Random

from . import program as p
from .draw import LONG_WRITES, draw_program
from .durable import Kernel, Rules

PROGRAM_COUNT = 105
# A small group is killed long before the mount commits its data by itself, which happens after 5 s.
PROGRAMS_PER_KILL = 35
WRITEBACK_PROGRAM_COUNT = 40
# With writeback, an fsync saves the work of all programs, so each needs a kill of its own. Only the first ones get it.
WRITEBACK_KILL_COUNT = 20
STAGE = ("writeback", "stage-size=64MiB")
FURTHER_OPTIONS = (
    "attr-cache=60",
    "entry-cache=60",
    "open-cache=60",
    "no-leases",
    "no-take-over",
    "no-acl",
    "no-bgjob",
    "read-from=any",
    "read-ahead=0",
    "buffer-size=32MiB",
    "max-uploads=1",
    "upload-limit=20MiB",
    "strictatime",
)
FORMAT_FLAGS = ("--inline-max=0", "--block-size=64KiB", "--compress=lz4", "--trash-days=1")


@dataclass(frozen=True)
class Mode:
    options: tuple[str, ...]
    # Whether the stage's disk dies with the mount.
    loses_stage: bool = False

    def rules(self, kernel: Kernel) -> Rules:
        options = self.options
        return Rules(kernel, "sync" in options, "writeback" in options, options == STAGE, self.loses_stage)


# Consecutive seeds take these in turn. The first one gets no further option, so the defaults are always tested.
MODES = (Mode(()), Mode(("sync",)), Mode(("writeback",)), Mode(("dirsync",)), Mode(STAGE), Mode(STAGE, True))


@dataclass(frozen=True)
class Plan:
    seed: int
    format_flags: list[str]
    options: list[str]
    has_cache_dir: bool
    # Otherwise the mount under test writes the old files, so it has their leases and caches.
    is_prepared_elsewhere: bool
    rules: Rules
    programs: list[p.Program]
    # The numbers of the programs that share each kill.
    kills: list[list[int]]


def draw_plan(seed: int, kernel: Kernel) -> Plan:
    random = Random(seed)
    mode = MODES[seed % len(MODES)]
    rules = mode.rules(kernel)
    further = [option for option in FURTHER_OPTIONS if mode != MODES[0] and random.random() < 0.2]
    # Writeback needs leases.
    if rules.writeback and "no-leases" in further:
        further.remove("no-leases")
    numbers = range(WRITEBACK_PROGRAM_COUNT if rules.writeback else PROGRAM_COUNT)
    if rules.writeback:
        kills = [[number] for number in range(WRITEBACK_KILL_COUNT)]
    else:
        kill_count = PROGRAM_COUNT // PROGRAMS_PER_KILL
        kills = [list(numbers[first::kill_count]) for first in range(kill_count)]
    aims = dict(enumerate(aims_of(rules)))
    return Plan(
        seed=seed,
        format_flags=[flag for flag in FORMAT_FLAGS if random.random() < 0.2],
        options=[*mode.options, *further],
        has_cache_dir=rules.stage or (mode != MODES[0] and random.random() < 0.3),
        is_prepared_elsewhere=random.random() < 0.4,
        rules=rules,
        programs=[draw_program(Random(f"{seed}/{number}"), rules, number, aims.get(number)) for number in numbers],
        kills=kills,
    )


def aims_of(rules: Rules) -> list[str]:
    """What the first programs aim at. The others are free."""
    ways = rules.ways_to_sync()
    if rules.writeback:
        return [*ways, LONG_WRITES]
    # Synchronous writes take other paths for each call and each kind of descriptor, so they get more programs.
    return ways * 2 + [way for way in ways if way not in p.SYNC_CALLS] * 4 + [LONG_WRITES] * 6
