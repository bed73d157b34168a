"""Pure: which ways to open, write and sync have succeeded before a kill. A run that lacks one proves too little."""

import os
from collections.abc import Iterator

from . import program as p
from .durable import Kernel, Model
from .plan import MODES, Plan

OTHER_WAYS = {p.Copy: "copy_file_range", p.Truncate: "ftruncate", p.Allocate: "fallocate", p.Store: "a mapping"}


def required(kernel: Kernel) -> set[str]:
    syncs = {way for mode in MODES for way in mode.rules(kernel).ways_to_sync()}
    ways = {*p.ACCESS_MODES.values(), *p.OPEN_FLAGS, *p.WRITE_CALLS, *p.WRITE_FLAGS, *OTHER_WAYS.values()}
    ways |= {"F_SETFL", "linkat", "rename", *(f"durable by {sync}" for sync in syncs)}
    ways -= {"RWF_NOAPPEND"} if kernel < (6, 9) else set()
    ways -= {"O_TMPFILE", "linkat"} if kernel < (6, 1) else set()
    return ways


def ways_of_plan(plan: Plan) -> Iterator[str]:
    killed = {number for kill in plan.kills for number in kill}
    for program in plan.programs:
        if program.number not in killed:
            continue
        model = Model(plan.rules, program.old_files)
        for step in program.steps[: program.steps_before_kill]:
            if not model.refuses(step):
                yield from ways_of_step(step)
            model.apply(step)
        # Only the last sync counts, because each one hides the failure of those before it.
        if model.synced_by:
            yield f"durable by {model.synced_by}"


def ways_of_step(step: p.Step) -> list[str]:
    match step:
        case p.Open(flags=flags):
            return [p.ACCESS_MODES[flags & os.O_ACCMODE], *p.flag_names(flags, p.OPEN_FLAGS)]
        case p.Write(call=call, flags=flags):
            return [call, *p.flag_names(flags, p.WRITE_FLAGS)]
        case p.SetFlags():
            return ["F_SETFL"]
        case p.Link():
            return ["linkat"]
        case p.Rename():
            return ["rename"]
    return [way for kind, way in OTHER_WAYS.items() if isinstance(step, kind)]
