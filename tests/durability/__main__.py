"""python3 -m durability WORK EXT4: judges the seeds, and prints each failure with the command that repeats it."""

import os
import platform
import re
import shutil
import sys
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

from . import coverage
from .judge import Failure, Judge
from .plan import MODES, Plan, draw_plan


def describe(plan: Plan) -> str:
    options = plan.options + (["cache-dir=DIR"] if plan.has_cache_dir else [])
    text = f"seed {plan.seed}: {' '.join(['format', *plan.format_flags])}; mount -o {','.join(options) or 'defaults'}"
    return text + ("; the stage is lost" if plan.rules.loses_stage else "")


def report(plan: Plan, failure: Failure) -> None:
    print(f"FAILED: {failure.complaint}")
    print(f"  {describe(plan)}")
    for line in failure.program.listing(failure.step_count):
        print(f"  {line}")
    variables = f"HOLDFAST_SEED={plan.seed} HOLDFAST_SEEDS=1 HOLDFAST_PROGRAM={failure.program.number}"
    print(f"  repeat: {variables} tests/suites/durability.sh\n", flush=True)


def judge(plan: Plan, work: Path, ext4: Path) -> int:
    """Returns the number of failures. If there are any, the logs and the bucket stay in `work`."""
    started = time.monotonic()
    work.mkdir()
    failure_count = 0
    try:
        for failure in Judge(plan, work, ext4).failures():
            report(plan, failure)
            failure_count += 1
    except (OSError, RuntimeError) as error:
        print(f"FAILED: {error}\n  repeat: HOLDFAST_SEED={plan.seed} HOLDFAST_SEEDS=1 tests/suites/durability.sh\n")
        failure_count += 1
    print(f"{describe(plan)}: {failure_count} failures ({time.monotonic() - started:.1f} s)", flush=True)
    if failure_count == 0:
        shutil.rmtree(work)
    return failure_count


def main() -> int:
    work, ext4 = map(Path, sys.argv[1:])
    kernel = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))
    first = int(os.environ.get("HOLDFAST_SEED", "0"))
    seeds = range(first, first + int(os.environ.get("HOLDFAST_SEEDS", len(MODES))))
    only_program = os.environ.get("HOLDFAST_PROGRAM")
    ways: Counter[str] = Counter()
    failure_count = 0
    for seed in seeds:
        plan = draw_plan(seed, kernel)
        if only_program:
            plan = replace(plan, programs=[plan.programs[int(only_program)]])
        failure_count += judge(plan, work / str(seed), ext4)
        ways.update(coverage.ways_of_plan(plan))
    print("before a kill:", ", ".join(f"{way} {count}" for way, count in sorted(ways.items())))
    missing = coverage.required(kernel) - ways.keys()
    # Fewer seeds cannot have all mount options. They serve to repeat a failure.
    if missing and len(seeds) >= len(MODES) and not only_program:
        print("FAILED: these never occurred:", ", ".join(sorted(missing)))
        failure_count += 1
    return 1 if failure_count else 0


sys.exit(main())
