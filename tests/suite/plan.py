"""Divides the tests into the fixed set and the slices, and says how much of the host each one takes."""

import math
import re
import tomllib
from pathlib import Path

from .catalogue import Test
from .costs import Cost, recorded

SETS = tomllib.loads(Path(__file__).with_name("sets.toml").read_text())
COSTS = recorded()
# Two cores have so many slots. A test takes some for being there, since its timers want a core at once, and more by the square of its
# load: two or three ordinary clusters run together, and one that keeps both cores busy runs alone.
SLOTS = 20
SLOTS_MIN = 5
SLOTS_OF_A_CORE = 8
# On the host of costs.txt. A slow one takes nearly three times as long.
SLICE_S = 60
# Of a slow test that costs.txt lacks.
UNKNOWN = Cost(120, 200)


def is_in(key: str, test: Test) -> bool:
    return any(re.search(pattern, test.name) for pattern in SETS[key])


def unmatched(tests: list[Test]) -> list[str]:
    patterns = (pattern for patterns in SETS.values() for pattern in patterns)
    return [pattern for pattern in patterns if not any(re.search(pattern, test.name) for test in tests)]


def is_slow(test: Test) -> bool:
    return test.is_ignored or is_in("slow", test)


def is_main(test: Test) -> bool:
    return not is_slow(test) and (test.name.split()[0] not in SETS["long_programs"] or is_in("main_job", test))


def value(table: str, test: Test) -> str:
    return next((text for pattern, text in SETS[table].items() if re.search(pattern, test.name)), "")


def need(test: Test) -> str:
    return value("needs", test)


def cost(test: Test) -> Cost:
    return COSTS.get(test.name, UNKNOWN if is_slow(test) else Cost(1, 0.4))


def slots(test: Test) -> int:
    wall_s, processor_s = cost(test)
    if test.is_script or is_in("alone", test):
        return SLOTS
    return min(SLOTS, SLOTS_MIN + math.floor(SLOTS_OF_A_CORE * (processor_s / wall_s) ** 2))


def added_s(test: Test) -> float:
    """How much longer a run on two cores takes with this test."""
    wall_s, processor_s = cost(test)
    return max(processor_s / 2, 0 if is_in("computing", test) else wall_s * slots(test) / SLOTS)


def slow_tests(tests: list[Test]) -> list[Test]:
    return [test for test in tests if is_slow(test) and not test.excuse and not is_in("soak_only", test)]


def slices(tests: list[Test]) -> list[list[Test]]:
    """Each slow test with a recorded cost is in one slice. A slice takes more than SLICE_S only if it has a single test."""
    slow = (test for test in slow_tests(tests) if test.name in COSTS)
    found: list[list[Test]] = []
    for test in sorted(slow, key=lambda it: (not need(it), -added_s(it), it.name)):
        fitting = (part for part in found if need(test) in ("", need(part[0])) and sum(map(added_s, [*part, test])) <= SLICE_S)
        if part := next(fitting, None):
            part.append(test)
        else:
            found.append([test])
    return found
