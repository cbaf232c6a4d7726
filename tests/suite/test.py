"""`make check` runs these."""

import contextlib
import io
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from . import journal, plan, runner
from .catalogue import Test
from .costs import Cost
from .journal import Journal


class Runs(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.file = self.directory / "journal"
        self.enterContext(patch.object(runner, "TIMES", self.directory / "times"))
        self.enterContext(patch.object(runner, "WAITING_SLOTS", 20))
        self.enterContext(patch.dict(os.environ, QUORATE_REQUIRE="0"))
        self.sources = self.enterContext(patch.object(journal, "digest_of_sources", return_value="one"))
        self.said = self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def scripts(self, **scripts):
        return [Test(name, ["sh", "-c", script], self.directory) for name, script in scripts.items()]

    def test_tests_run_side_by_side_and_each_outcome_is_told(self):
        tests = self.scripts(
            first="touch first; until [ -e second ]; do sleep 0.01; done",
            second="touch second; until [ -e first ]; do sleep 0.01; done",
            fails="echo the cause; exit 3",
            skips="echo 'skipped: no root'",
            cannot="echo no disk; exit 77",
        )
        outcomes = Journal(None)
        runner.run_all(tests, outcomes)
        self.assertEqual(outcomes.finish(tests), 1)
        for line in ("the cause", "FAILED: fails: exit code 3", "skips: no root", "cannot: no disk", "2 passed, 1 failed, 2 skipped"):
            self.assertIn(line, self.said.getvalue())

    def test_a_test_that_hangs_fails(self):
        outcomes = Journal(None)
        with patch.object(runner, "HANGS_AFTER_S", -3):
            runner.run_all(self.scripts(hangs="sleep 600"), outcomes)
        self.assertEqual(outcomes.outcomes, {"hangs": (journal.FAILED, "it hangs")})

    def test_an_interrupted_run_keeps_its_outcomes_until_it_ends_or_the_sources_change(self):
        interrupt = f"until [ $(wc -l <journal) = 3 ]; do sleep 0.01; done; kill {os.getpid()}; sleep 600"
        tests = self.scripts(passes="true", fails="false", interrupted=interrupt)
        with self.assertRaises(KeyboardInterrupt):
            runner.run_all(tests, Journal(self.file))
        kept = self.file.read_text()
        self.file.write_text(kept + "interrupted\tpas")
        continued = Journal(self.file)
        self.assertEqual(set(continued.outcomes), {"passes", "fails"})
        runner.run_all(self.scripts(interrupted="true"), continued)
        self.assertEqual(continued.finish(tests), 1)
        self.assertEqual(Journal(self.file).outcomes, {})
        self.file.write_text(kept)
        self.sources.return_value = "another"
        self.assertEqual(Journal(self.file).outcomes, {})


class Plan(unittest.TestCase):
    def test_two_clusters_share_two_cores_unless_one_needs_both(self):
        loads = {"lab idle": Cost(100, 5), "end_to_end usual": Cost(100, 100), "lab busy": Cost(100, 150)}
        with patch.object(plan, "COSTS", loads):
            self.assertEqual([plan.SLOTS // plan.slots(Test(name, [])) for name in loads], [2, 2, 1])


class Measure(unittest.TestCase):
    def test_it_passes_a_failure_on_and_counts_a_grandchild(self):
        spin = "python3 -c 'import time\nwhile time.process_time() < 0.3: pass'; exit 3"
        with tempfile.NamedTemporaryFile("r") as times:
            command = [runner.MEASURE, "test", "two words", "sh", "-c", spin]
            done = subprocess.run(command, env=os.environ | {"QUORATE_TIMES": times.name}, check=False)
            kind, code, wall_ms, processor_ms, name = times.read().split(maxsplit=4)
        self.assertEqual((done.returncode, kind, code, name), (3, "test", "3", "two words\n"))
        self.assertGreater(min(int(wall_ms), int(processor_ms)), 250)
