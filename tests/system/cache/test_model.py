# SPDX-License-Identifier: Apache-2.0
"""Seeded scripts give the same results in a guest as without omig (docs/internals/testing.md#the-model-test)."""
import os
import sys
import unittest

from model.scripts import TOPICS, Generator
from model.worlds import can_mount, first_difference, shrink

FIRST_SEED = int(os.environ.get("OMIG_TEST_SEED", 1))
SHRINKING_TRIES = 80


class Model(unittest.TestCase):
    SCRIPTS = len(TOPICS)

    def test_scripts(self) -> None:
        count = int(os.environ.get("OMIG_MODEL_SCRIPTS", self.SCRIPTS))
        self.assertGreater(count, 0, "OMIG_MODEL_SCRIPTS asks for no script")
        print(f"seeds {FIRST_SEED} to {FIRST_SEED + count - 1}", file=sys.stderr)
        failed = [seed for seed in range(FIRST_SEED, FIRST_SEED + count) if not self.passes(seed, shrinks=count == 1)]
        if failed:
            self.fail(f"seeds {failed} have failed; repeat and shrink one with OMIG_TEST_SEED={failed[0]} "
                      "OMIG_MODEL_SCRIPTS=1 tests/system/cache/in_lab [--delay MS] test_model.py")

    def passes(self, seed: int, shrinks: bool) -> bool:
        generator = Generator(seed)
        script = generator.script()
        file_system = generator.file_system if can_mount(generator.file_system) else "plain"
        difference = first_difference(script, file_system)
        if not difference:
            return True
        print(f"\nseed {seed} ({', '.join(generator.topics)}; {file_system} file system)", difference.report(script),
              sep="\n", file=sys.stderr)
        if shrinks and not difference.has_hung:
            script, difference = shrink(script, file_system, difference, SHRINKING_TRIES)
            print(f"\nshrunk to {len(script)} steps", difference.report(script), sep="\n", file=sys.stderr)
        return False


class ModelOnSlowLink(Model):
    """cache_test.cpp gives this class a longer delay, which keeps more calls under way at once."""
    SCRIPTS = 2


if __name__ == "__main__":
    unittest.main(defaultTest="Model")
