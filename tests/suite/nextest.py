"""Runs tests side by side with cargo-nextest, in two lanes: those that wait, as far as they fit the cores, and those that only compute."""

import json
import os
import subprocess
import tempfile
from collections import defaultdict

from . import plan
from .catalogue import CARGO, ROOT, WORKSPACE, Test

CORES = len(os.sched_getaffinity(0))
# More clusters than that would wait for the disk.
WAITING_SLOTS = plan.SLOTS * min(CORES, 8) // 2
# A test that computes may wait for all the others.
TIMEOUT_MIN = {"waiting": 30, "computing": 50}
MEASURE = str(ROOT / "tests/suite/measure")


def is_installed() -> bool:
    return subprocess.run([CARGO, "nextest", "--version"], capture_output=True, check=False).returncode == 0


def filterset(tests: list[Test]) -> str:
    names = defaultdict(list)
    for program, name in (test.name.split() for test in tests):
        names[program].append(name)
    return " or ".join(f"(binary(={program}) and test(/^({'|'.join(own)})$/))" for program, own in names.items()) or "none()"


def place(test: Test) -> tuple[str, int, int]:
    """Its lane, its slots, and its priority. A lane is a queue, so wide tests come first: later, it would have to drain for them."""
    if plan.is_in("computing", test):
        return "computing", 1, min(99, round(plan.cost(test).processor_s))
    if plan.is_in("alone", test):
        return "waiting", WAITING_SLOTS, 100
    slots, wall_s = plan.slots(test), plan.cost(test).wall_s
    is_wide = slots > plan.SLOTS // 2
    return "waiting", min(slots, WAITING_SLOTS), 70 + slots if is_wide else min(70, round(wall_s / 2))


def settings(tests: list[Test]) -> str:
    text = f"""experimental = ["wrapper-scripts"]
[test-groups]
waiting.max-threads = {WAITING_SLOTS}
computing.max-threads = {CORES}
[scripts.wrapper]
waiting.command = {json.dumps([MEASURE, "test", "-"])}
computing.command = {json.dumps([MEASURE, "--idle", "test", "-"])}
[profile.default]
default-filter = "{filterset(tests)}"
test-threads = {WAITING_SLOTS + CORES}
fail-fast = false
"""
    places = defaultdict(list)
    for test in tests:
        places[place(test)].append(test)
    for (lane, slots, priority), there in places.items():
        text += f"""[[profile.default.overrides]]
filter = "{filterset(there)}"
test-group = "{lane}"
threads-required = {slots}
priority = {priority}
slow-timeout = {{ period = "{TIMEOUT_MIN[lane] // 2}m", terminate-after = 2 }}
[[profile.default.scripts]]
filter = "{filterset(there)}"
run-wrapper = "{lane}"
"""
    return text


def run_all(tests: list[Test], targets: list[str]) -> int:
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(settings(tests))
        file.flush()
        command = [CARGO, "nextest", "run", *WORKSPACE, *targets, "--run-ignored=all", "--config-file", file.name]
        with subprocess.Popen(command, cwd=ROOT) as process:
            try:
                return process.wait()
            except KeyboardInterrupt:  # it has got the signal too, and ends its tests
                process.wait()
                raise
