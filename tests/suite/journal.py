"""The outcomes of a run. A journal with a file outlasts an interruption, as long as the sources stay the same."""

import hashlib
import subprocess
from pathlib import Path

from .catalogue import ROOT, Test

PASSED, FAILED, SKIPPED = "passed", "FAILED", "skipped"


def digest_of_sources() -> str:
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True)
    digest = hashlib.sha256()
    for name in sorted(name for name in listed.split("\0") if (ROOT / name).is_file()):
        digest.update(name.encode() + hashlib.sha256((ROOT / name).read_bytes()).digest())
    return digest.hexdigest()


class Journal:
    """The file has the digest of the sources, and then a line for each test: its name, its outcome and a reason, between tabs."""

    def __init__(self, file: Path | None) -> None:
        self.file = file
        self.outcomes: dict[str, tuple[str, str]] = {}
        if not file:
            return
        head = digest_of_sources()
        # A line without its end is from a power cut.
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        if lines[:1] != [head]:
            lines = [head]
        file.write_text("".join(f"{line}\n" for line in lines))
        self.outcomes = {name: (outcome, reason) for name, outcome, reason in (line.split("\t", 2) for line in lines[1:])}

    def add(self, test: Test, outcome: str, reason: str) -> None:
        self.outcomes[test.name] = (outcome, reason)
        if self.file:
            with self.file.open("a") as file:
                file.write(f"{test.name}\t{outcome}\t{reason}\n")

    def finish(self, tests: list[Test]) -> int:
        """Says which tests failed, and which did not run and why. Returns the exit code."""
        ended = [(test.name, *((SKIPPED, test.excuse) if test.excuse else self.outcomes[test.name])) for test in tests]
        count = {kind: sum(outcome == kind for _, outcome, _ in ended) for kind in (PASSED, SKIPPED, FAILED)}
        print()
        for kind in (SKIPPED, FAILED):
            print("".join(f"{kind}: {name}: {reason}\n" for name, outcome, reason in ended if outcome == kind), end="")
        print(f"{count[PASSED]} passed, {count[FAILED]} failed, {count[SKIPPED]} skipped")
        if self.file:
            self.file.unlink()
        return int(count[FAILED] > 0)
