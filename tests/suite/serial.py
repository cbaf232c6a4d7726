"""Runs tests one at a time, and says at the end which failed, and which did not run and why."""

import os
import subprocess

from .catalogue import ROOT, Test

# The exit code of a script that cannot run on this host. Its last line says why.
CANNOT_RUN = 77


def run(test: Test) -> None:
    print(f"=== {test.name}", flush=True)
    options = {"cwd": test.directory, "env": os.environ | test.variables, "text": True, "errors": "replace"}
    command, last = [ROOT / "tests/suite/measure", "test", test.name, *test.command], ""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options) as process:
        for line in process.stdout:
            print(line, end="", flush=True)
            last = line.strip() or last
            if line.startswith("skipped: "):
                test.excuse = last.removeprefix("skipped: ")
    if process.returncode == CANNOT_RUN:
        test.excuse = last
    elif process.returncode != 0:
        test.outcome = "failed"
        return
    test.outcome = "excused" if test.excuse else "passed"


def report(tests: list[Test], unselected: int) -> int:
    passed, failed, excused, waiting = ([it for it in tests if it.outcome == kind] for kind in ("passed", "failed", "excused", "waiting"))
    print()
    for test in excused:
        print(f"did not run: {test.name}: {test.excuse}")
    if waiting:
        print(f"did not run: {len(waiting)} tests, from {waiting[0].name} on: the run was interrupted")
    if unselected:
        print(f"did not run: {unselected} tests that ONLY leaves out")
    for test in failed:
        print(f"FAILED: {test.name}")
    print(f"{len(passed)} passed, {len(failed)} failed, {len(excused) + len(waiting) + unselected} skipped")
    return 1 if failed or waiting else 0


def run_all(tests: list[Test], unselected: int = 0) -> int:
    for test in tests:
        test.outcome = "excused" if test.excuse else "waiting"
    try:
        for test in tests:
            if test.outcome == "waiting":
                run(test)
    except KeyboardInterrupt:
        pass
    return report(tests, unselected)
