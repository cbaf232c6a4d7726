"""`make check` runs these."""

import os
import subprocess
import tempfile
import unittest
from unittest.mock import patch

from . import nextest, plan
from .catalogue import Test
from .costs import Cost


class Slices(unittest.TestCase):
    def test_each_measured_slow_test_is_in_one_slice_that_is_short_and_builds_one_release_at_most(self):
        costs = {f"lab t{n}": Cost(1 + 7 * n, n * n % 90) for n in range(80)}
        costs |= {f"end_to_end release::{name}": Cost(9, 9) for name in ("a", "of_0_2", "three_hosts")}
        slow = [Test(name, [], is_ignored=True) for name in costs]
        others = [Test("lab fixed", []), Test("lab new", [], is_ignored=True), Test("lab play", [], is_ignored=True, excuse="for people")]
        with patch.dict(plan.COSTS, costs):
            slices = plan.slices(slow + others)
            self.assertCountEqual([test for part in slices for test in part], slow)
            self.assertEqual(slices, plan.slices(slow[::-1]))
            for part in slices:
                self.assertTrue(len(part) == 1 or sum(map(plan.added_s, part)) <= plan.SLICE_S)
                self.assertLessEqual(len(set(map(plan.need, part)) - {""}), 1)


class Measure(unittest.TestCase):
    def test_it_passes_a_failure_on_and_counts_a_grandchild(self):
        spin = "python3 -c 'import time\nwhile time.process_time() < 0.3: pass'; exit 3"
        with tempfile.NamedTemporaryFile("r") as times:
            command = [nextest.MEASURE, "test", "two words", "sh", "-c", spin]
            done = subprocess.run(command, env=os.environ | {"QUORATE_TIMES": times.name}, check=False)
            kind, code, wall_ms, processor_ms, name = times.read().split(maxsplit=4)
        self.assertEqual((done.returncode, kind, code, name), (3, "test", "3", "two words\n"))
        self.assertGreater(min(int(wall_ms), int(processor_ms)), 250)
