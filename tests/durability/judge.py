"""Judges one seed: runs its programs on ext4, on a mount, and on mounts that are killed."""

import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from . import calls, mounts, runs
from .durable import Model
from .plan import Plan
from .program import Program


@dataclass(frozen=True)
class Failure:
    program: Program
    step_count: int
    complaint: str


def model_after(plan: Plan, program: Program, step_count: int) -> Model:
    model = Model(plan.rules, program.old_files)
    for step in program.steps[:step_count]:
        model.apply(step)
    return model


def difference(found: Mapping[str, bytes | None], expected: Mapping[str, bytes]) -> str | None:
    if found.keys() != expected.keys():
        return f"the directory has {sorted(found)}, and not {sorted(expected)}"
    for name, content in found.items():
        if content is None:
            return f'"{name}" gives EIO'
        if len(content) != len(expected[name]):
            return f'"{name}" has {len(content)} bytes, and not {len(expected[name])}'
        if content != expected[name]:
            pairs = enumerate(zip(content, expected[name], strict=True))
            offsets = [offset for offset, (byte, right) in pairs if byte != right]
            return f'"{name}" has {len(offsets)} wrong bytes from {offsets[0]} to {offsets[-1]}'
    return None


def prepare(top: Path, programs: list[Program]) -> None:
    top.mkdir()
    for program in programs:
        calls.prepare(runs.directory_of(top, program), program)


class Judge:
    def __init__(self, plan: Plan, work: Path, ext4: Path) -> None:
        self.plan = plan
        self.work = work
        self.volume = mounts.format_volume(f"seed-{plan.seed}", work / "objects", plan.format_flags)
        self.contents = {each.number: model_after(plan, each, len(each.steps)).contents() for each in plan.programs}
        self.expected = self.run_on_ext4(ext4 / str(plan.seed))

    def run_on_ext4(self, top: Path) -> runs.Results:
        """Also checks `self.contents`, which then stand for those of ext4."""
        prepare(top, self.plan.programs)
        results = runs.run_to_exit(top, self.plan.programs)
        for program in self.plan.programs:
            if complaint := self.wrong_contents(top, program):
                listing = "\n".join(program.listing(len(program.steps)))
                raise RuntimeError(f"ext4 contradicts the judge: {complaint}\n{listing}\n{results[program.number]}")
        shutil.rmtree(top)
        return results

    def failures(self) -> Iterator[Failure]:
        with mounts.mounted(self.volume, self.work / "other", []) as other:
            kills = [[program for program in self.plan.programs if program.number in kill] for kill in self.plan.kills]
            kills = [programs for programs in kills if programs]
            for programs in kills:
                yield from self.run_and_kill(programs, other)
            # Meanwhile the leases of the killed mounts expire.
            yield from self.run_to_exit(other)
            # This one has nothing in its caches, and does not wait for a stage that is lost.
            options = ["stage-wait=0.01"] if self.plan.rules.loses_stage else []
            with mounts.mounted(self.volume, self.work / "survivor", options) as survivor:
                for programs in kills:
                    yield from self.losses(programs, survivor)

    def options(self, folder: str) -> list[str]:
        cache = [f"cache-dir={self.work / 'caches' / folder}", "free-space-ratio=0.01"]
        return self.plan.options + (cache if self.plan.has_cache_dir else [])

    def prepare(self, folder: str, programs: list[Program], mount: mounts.Mount, other: mounts.Mount) -> None:
        prepare((other if self.plan.is_prepared_elsewhere else mount).path / folder, programs)

    def run_to_exit(self, other: mounts.Mount) -> Iterator[Failure]:
        folder = "unharmed"
        with mounts.mounted(self.volume, self.work / folder, self.options(folder)) as mount:
            self.prepare(folder, self.plan.programs, mount, other)
            results = runs.run_to_exit(mount.path / folder, self.plan.programs)
            for program in self.plan.programs:
                if failure := self.wrong_result(program, results):
                    yield failure
                elif complaint := self.wrong_contents(mount.path / folder, program):
                    yield Failure(program, len(program.steps), f"after the exit, on the same mount: {complaint}")
                elif complaint := self.wrong_contents(other.path / folder, program):
                    yield Failure(program, len(program.steps), f"after the exit, on another mount: {complaint}")
            mount.unmount()

    def run_and_kill(self, programs: list[Program], other: mounts.Mount) -> Iterator[Failure]:
        folder = folder_of_kill(programs)
        with mounts.mounted(self.volume, self.work / "killed", self.options(folder)) as mount:
            self.prepare(folder, programs, mount, other)
            results = runs.run_and_kill(mount.path / folder, programs, mount)
        if self.plan.rules.stage and not self.plan.rules.loses_stage:
            with mounts.mounted(self.volume, self.work / "recovery", self.options(folder)) as recovery:
                recovery.unmount()
        yield from filter(None, (self.wrong_result(program, results) for program in programs))

    def losses(self, programs: list[Program], survivor: mounts.Mount) -> Iterator[Failure]:
        for program in programs:
            model = model_after(self.plan, program, program.steps_before_kill)
            found = calls.read_files(runs.directory_of(survivor.path / folder_of_kill(programs), program))
            if objection := model.objection(found):
                sync = f" that followed {model.synced_by}" if model.synced_by else ""
                yield Failure(program, program.steps_before_kill, f"after a kill{sync}: {objection}")

    def wrong_result(self, program: Program, results: runs.Results) -> Failure | None:
        for index, result in enumerate(results[program.number]):
            expected = self.expected[program.number][index]
            if result != expected:
                return Failure(program, index + 1, f"the last step gives {result}, but on ext4 {expected}")
        return None

    def wrong_contents(self, top: Path, program: Program) -> str | None:
        return difference(calls.read_files(runs.directory_of(top, program)), self.contents[program.number])


def folder_of_kill(programs: list[Program]) -> str:
    return f"killed-{programs[0].number}"
