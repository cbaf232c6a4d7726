"""What tests and phases cost: the lines that `measure` writes, and costs.txt, from which runs are planned."""

import os
import sys
from pathlib import Path
from typing import NamedTuple

from .catalogue import ROOT

TIMES = Path(os.environ.get("QUORATE_TIMES", ROOT / "target/times.txt"))
TABLE = Path(__file__).with_name("costs.txt")
HEAD = "# Wall and processor seconds of each test that takes long, on two cores of an AMD EPYC. `tests/run --record` adds the last run.\n"
RECORDED_S_MIN = 2
SHOWN = 20


class Cost(NamedTuple):
    wall_s: float
    processor_s: float


class Measured(NamedTuple):
    name: str
    cost: Cost
    has_passed: bool


def recorded() -> dict[str, Cost]:
    rows = (line.split(maxsplit=2) for line in TABLE.read_text().splitlines() if not line.startswith("#"))
    return {name: Cost(float(wall), float(processor)) for wall, processor, name in rows}


def begin_run() -> None:
    """Forgets the last run, unless this one is a part of a longer one."""
    if "QUORATE_TIMES" not in os.environ:
        TIMES.parent.mkdir(exist_ok=True)
        TIMES.write_text("")


def measured(wanted: str) -> list[Measured]:
    if not TIMES.exists():
        sys.exit(f"there is no {TIMES}: run some tests first")
    rows = (line.split(maxsplit=4) for line in TIMES.read_text().splitlines())
    return [Measured(name, Cost(int(wall) / 1e3, int(cpu) / 1e3), code == "0") for kind, code, wall, cpu, name in rows if kind == wanted]


def record(names: set[str], slow: set[str]) -> None:
    """Adds the tests that passed in the last run, and removes those that are not among `names` any more."""
    costs = recorded() | {it.name: it.cost for it in measured("test") if it.has_passed}
    kept = sorted((name, cost) for name, cost in costs.items() if name in names and (cost.wall_s >= RECORDED_S_MIN or name in slow))
    TABLE.write_text(HEAD + "".join(f"{max(cost.wall_s, 1):4.0f} {cost.processor_s:6.1f} {name}\n" for name, cost in kept))


def table(title: str, rows: list[Measured]) -> None:
    print(f"\n  wall s  processor s  {title}")
    for name, cost, has_passed in rows:
        print(f"{cost.wall_s:8.0f} {cost.processor_s:12.0f}  {name}{'' if has_passed else ': FAILED'}")


def report() -> None:
    tests = measured("test")
    failed = [it for it in tests if not it.has_passed]
    table(f"the {SHOWN} most expensive tests", sorted(tests, key=lambda it: -it.cost.processor_s)[:SHOWN])
    models = [line.partition(": ")[2] for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    table(f"phases, on {os.cpu_count()} cores ({models[0] if models else os.uname().machine})", measured("phase"))
    if failed:
        table("tests that failed or were interrupted", failed)
    print(f"\ntests: {len(tests) - len(failed)} passed, {len(failed)} failed")
