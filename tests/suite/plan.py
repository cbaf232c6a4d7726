"""Says which tests `make test` has, what a test needs, and how much of the host it takes."""

import math
import re
import tomllib
from pathlib import Path

from .catalogue import Test
from .costs import Cost, recorded

SETS = tomllib.loads(Path(__file__).with_name("sets.toml").read_text())
COSTS = recorded()
# Two cores have so many slots. A test takes some for being there, since its timers want a core at once, and more by the square of its
# load.
SLOTS = 20
SLOTS_MIN = 5
SLOTS_OF_A_CORE = 8
# An idle cluster takes half a core of a slow host, so three of them leave no time for any test. Two run together, unless one has taken
# more cores than this.
SHARING_LOAD_MAX = 1.25
# Of tests that costs.txt lacks.
UNKNOWN_SLOW, UNKNOWN = Cost(1200, 1200), Cost(1, 0.4)


def is_in(key: str, test: Test) -> bool:
    return any(re.search(pattern, test.name) for pattern in SETS[key])


def unmatched(tests: list[Test]) -> list[str]:
    patterns = (pattern for patterns in SETS.values() for pattern in patterns)
    return [pattern for pattern in patterns if not any(re.search(pattern, test.name) for test in tests)]


def is_short(test: Test) -> bool:
    return not test.is_slow and (test.name.split()[0] not in SETS["long_programs"] or test.name in SETS["main_job"])


def need(test: Test) -> str:
    return next((command for pattern, command in SETS["needs"].items() if re.search(pattern, test.name)), "")


def cost(test: Test) -> Cost:
    return COSTS.get(test.name, UNKNOWN_SLOW if test.is_slow else UNKNOWN)


def slots(test: Test) -> int:
    wall_s, processor_s = cost(test)
    load = processor_s / wall_s
    if is_in("clusters", test):
        return SLOTS // 2 if load <= SHARING_LOAD_MAX else SLOTS
    return min(SLOTS, SLOTS_MIN + math.floor(SLOTS_OF_A_CORE * load**2))
