"""Finds the project's tests. A test's name is that of its program, a space, and what cargo prints.

A test with #[ignore] is a slow one if its reason contains "make test-all", or names a variable that is set, as in "needs VARIABLE".
"""

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CARGO = os.environ.get("CARGO", "cargo")
# Always the whole workspace: another choice of packages has other features, and is compiled again.
WORKSPACE = ["--profile=quick", "--workspace"]
NEWER_ETCD = ROOT / "target/etcd-13/usr/bin/etcd"
# These tests run once more, with other variables: the beginnings of their names, the end of the new names, and the variables.
VARIANTS = [
    (("log etcd::conforms", "end_to_end store::one_connection_outlives"), "with Debian 13's etcd", {"QUORATE_ETCD": str(NEWER_ETCD)}),
    (("log tls::", "log etcd::conforms", "end_to_end database::"), "with portable TLS", {"QUORATE_TLS": "portable"}),
]


@dataclass(eq=False)
class Test:
    name: str
    command: list[str]
    directory: Path = ROOT
    variables: dict[str, str] = field(default_factory=dict)
    # Why no set runs it.
    excuse: str | None = None
    is_slow: bool = False


def printed(command: list[str], directory: Path = ROOT) -> list[str]:
    done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"no test has run, because this failed: {' '.join(command)}")
    return done.stdout.splitlines()


def excuse_of(reason: str) -> str | None:
    is_wanted = "make test-all" in reason or os.environ.get(reason.removeprefix("needs "))
    return None if is_wanted else reason


def tests_in(name: str, program: str, directory: Path) -> list[Test]:
    def listed(*options: str) -> list[str]:
        lines = printed([program, "--list", "--format=terse", *options], directory)
        return [line.removesuffix(": test") for line in lines if line.endswith(": test")]

    # The runner tells the reason only when it passes over the test.
    ignored, reasons = listed("--ignored"), {}
    for line in printed([program, "--exact", *ignored], directory) if ignored else []:
        test, found, reason = line.removeprefix("test ").partition(" ... ignored")
        if found:
            reasons[test] = excuse_of(reason.removeprefix(", ") or "it is ignored without a reason")
    command = [program, "--include-ignored", "--nocapture", "--format=terse", "--exact"]
    return [Test(f"{name} {it}", [*command, it], directory, excuse=reasons.get(it), is_slow=it in reasons) for it in listed()]


def rust_tests(targets: list[str]) -> list[Test]:
    """Builds the programs that these options of cargo choose, or all."""
    messages = map(json.loads, printed([CARGO, "test", *WORKSPACE, *targets, "--no-run", "--message-format=json-render-diagnostics"]))
    built = [message for message in messages if message.get("executable") and message["profile"]["test"]]
    programs = sorted((it["target"]["name"], it["executable"], Path(it["manifest_path"]).parent) for it in built)
    return [test for program in programs for test in tests_in(*program)]


def scripts() -> list[Test]:
    commands = {
        "examples in rustdoc": [CARGO, "test", *WORKSPACE, "--doc"],
        "sanitizers": ["tests/sanitize"],
        "arm64 host": ["tests/arm64-host"],
        "arm64 kernel": ["tests/arm64-kernel"],
        "Debian 13": ["tests/debian-13", "demo"],
        "fuzzers": ["tests/fuzz/run", "--discard", "5"],
    }
    return [Test(f"script {name}", command, is_slow=True) for name, command in commands.items()]


def all_tests() -> list[Test]:
    tests = rust_tests([])
    again = [
        replace(test, name=f"{test.name} {ending}", variables=variables)
        for beginnings, ending, variables in VARIANTS
        for test in tests
        if test.name.startswith(beginnings)
    ]
    return tests + again + scripts()


def only(tests: list[Test], parts: list[str]) -> list[Test]:
    """Those whose names contain one of `parts`; without any, all."""
    for part in parts:
        if not any(part in test.name for test in tests):
            sys.exit(f"none of the {len(tests)} tests of this set has {part!r} in its name: correct ONLY")
    return [test for test in tests if not parts or any(part in test.name for part in parts)]
