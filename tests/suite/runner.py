"""Runs tests side by side, in two lanes: those that wait, as far as they fit the cores, and those that only compute."""

import contextlib
import os
import signal
import subprocess
import tempfile
import time
from dataclasses import dataclass

from . import plan
from .catalogue import ROOT, Test
from .costs import TIMES
from .journal import FAILED, PASSED, SKIPPED, Journal

MEASURE = str(ROOT / "tests/suite/measure")
CORES = len(os.sched_getaffinity(0))
# More clusters than that would wait for the disk.
WAITING_SLOTS = plan.SLOTS * min(CORES, 8) // 2
# The exit code of a script that cannot run on this host. Its last line says why.
CANNOT_RUN = 77
# A test hangs if it takes this much longer than three times its recorded time.
HANGS_AFTER_S = 30 * 60
ENDS_WITHIN_S = 10


class Running:
    def __init__(self, test: Test, slots: int, is_idle: bool) -> None:
        self.test, self.slots, self.begun = test, slots, time.monotonic()
        self.output = tempfile.TemporaryFile("w+", errors="replace")  # noqa: SIM115 (`outcome` closes it)
        self.process = subprocess.Popen(
            [MEASURE, *["--idle"] * is_idle, "test", test.name, *test.command],
            cwd=test.directory,
            env=os.environ | test.variables | {"QUORATE_TIMES": str(TIMES)},
            stdin=subprocess.DEVNULL,
            stdout=self.output,
            stderr=subprocess.STDOUT,
            process_group=0,
        )

    def stop(self) -> None:
        for how in (signal.SIGTERM, signal.SIGKILL):
            with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                os.killpg(self.process.pid, how)
                self.process.wait(ENDS_WITHIN_S)

    def outcome(self, contended_until: float) -> tuple[str, str] | None:
        """None while the test runs. The time before `contended_until` does not count against it."""
        code = self.process.poll()
        hangs = code is None
        if hangs:
            if time.monotonic() < max(self.begun, contended_until) + HANGS_AFTER_S + 3 * plan.cost(self.test).wall_s:
                return None
            self.stop()
        with self.output:
            self.output.seek(0)
            lines = self.output.read().strip().splitlines()
        if code == CANNOT_RUN and lines and os.environ.get("QUORATE_REQUIRE", "0") == "0":
            return SKIPPED, lines[-1]
        if code != 0:
            print(f"=== output of {self.test.name}", *lines, sep="\n")
            return FAILED, "it hangs" if hangs else f"exit code {code}"
        reason = next((line.removeprefix("skipped: ") for line in lines if line.startswith("skipped: ")), "")
        return SKIPPED if reason else PASSED, reason


@dataclass
class Lane:
    free_slots: int
    is_idle: bool
    # Each test with its slots, in the order in which they begin if they fit.
    queue: list[tuple[Test, int]]
    running: list[Running]

    def fill(self) -> None:
        for test, slots in list(self.queue):
            if slots <= self.free_slots:
                self.queue.remove((test, slots))
                self.running.append(Running(test, slots, self.is_idle))
                self.free_slots -= slots


def lanes(tests: list[Test]) -> tuple[Lane, Lane]:
    """Tests that run alone come first, because later the lane would have to drain for them. Then come those that take longest."""
    waiting, computing = [], []
    for test in sorted(tests, key=lambda it: (not plan.is_in("alone", it), -plan.slots(it) * plan.cost(it).wall_s)):
        if plan.is_in("computing", test):
            computing.append((test, 1))
        else:
            waiting.append((test, WAITING_SLOTS if plan.is_in("alone", test) else min(plan.slots(test), WAITING_SLOTS)))
    return Lane(WAITING_SLOTS, False, waiting, []), Lane(CORES, True, computing, [])


def run_all(tests: list[Test], journal: Journal) -> None:
    waiting, computing = both = lanes(tests)
    ended, contended_until = 0, 0.0
    # The tests have process groups of their own, which a signal to this one's does not reach.
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    try:
        waiting.fill()
        computing.fill()
        while ended < len(tests):
            time.sleep(0.01)
            if waiting.running:
                contended_until = time.monotonic()
            for lane, it in [(own, test) for own in both for test in own.running]:
                if outcome := it.outcome(contended_until if lane.is_idle else 0):
                    lane.running.remove(it)
                    lane.free_slots += it.slots
                    journal.add(it.test, *outcome)
                    ended += 1
                    print(f"{ended:4}/{len(tests)} {outcome[0]} {time.monotonic() - it.begun:6.1f} s  {it.test.name}", flush=True)
                    lane.fill()
    finally:
        for it in waiting.running + computing.running:
            it.stop()
            it.output.close()
