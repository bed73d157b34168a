"""Runs programs side by side in a child process, so that a SIGBUS or a hang does not end the judge."""

import multiprocessing
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.connection import Connection
from pathlib import Path

from . import mounts
from .calls import Execution
from .program import Program

# The results of the steps, by the number of the program.
Results = dict[int, list[str]]
# Enough for a change, the open of another descriptor, and a sync.
LAST_STEP_COUNT = 3


def directory_of(top: Path, program: Program) -> Path:
    return top / str(program.number)


def run_to_exit(top: Path, programs: list[Program]) -> Results:
    return in_child(top, programs, lambda executions: side_by_side(Execution.run_to_exit, executions))


def run_and_kill(top: Path, programs: list[Program], mount: mounts.Mount) -> Results:
    """The last steps of all programs come right before the kill, so that no timer of the mount saves their data."""

    def run(executions: list[Execution]) -> None:
        side_by_side(lambda execution: run_until_kill(execution, LAST_STEP_COUNT), executions)
        processes = mount.processes()
        side_by_side(lambda execution: run_until_kill(execution, 0), executions)
        mounts.kill(processes)

    return in_child(top, programs, run)


def run_until_kill(execution: Execution, steps_left: int) -> None:
    execution.run_until(max(0, execution.program.steps_before_kill - steps_left))


def side_by_side(work: Callable[[Execution], None], executions: list[Execution]) -> None:
    if len(executions) == 1:
        work(executions[0])
        return
    with ThreadPoolExecutor(len(executions)) as threads:
        list(threads.map(work, executions))


def in_child(top: Path, programs: list[Program], run: Callable[[list[Execution]], None]) -> Results:
    def main(parent: Connection) -> None:
        executions = [Execution(directory_of(top, program), program) for program in programs]
        run(executions)
        parent.send({execution.program.number: execution.results for execution in executions})

    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=main, args=[sender])
    child.start()
    sender.close()
    if not receiver.poll(mounts.TIMEOUT_S):
        child.kill()
        raise RuntimeError(f"the programs in {top} hang")
    try:
        results: Results = receiver.recv()
    except EOFError:
        child.join()
        raise RuntimeError(f"the programs in {top} have ended with the status {child.exitcode}") from None
    child.join()
    return results
