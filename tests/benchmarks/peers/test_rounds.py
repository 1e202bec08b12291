"""Checks which cycles count, and that two holders are noticed."""

import unittest

from rounds import Cycle, Figures, Round, RoundFailed, check_exclusion, figures_of


def cycle(asked_ms: int, granted_ms: int, releasing_ms: int, released_ms: int) -> Cycle:
    return Cycle(1000 * asked_ms, 1000 * granted_ms, 1000 * releasing_ms, 1000 * released_ms)


class Rounds(unittest.TestCase):
    def test_a_cycle_that_ends_after_the_round_counts_only_for_the_longest_wait(self) -> None:
        before = cycle(-9000, -20, -19, -10)
        inside = [cycle(-5, 1, 1, 5), cycle(10, 20, 20, 40), cycle(2990, 2995, 2995, 2999)]
        starved = cycle(100, 3100, 3100, 3105)
        played = Round([before, *inside, starved], seconds=3, client_cpu_s=3, server_cpu_s=6)
        expected = Figures(
            cycles_per_second=1,
            client_cpu_us=1e6,
            server_cpu_us=2e6,
            p99_ms=30,
            longest_wait_ms=3000,
        )
        self.assertEqual(figures_of(played), expected)

    def test_a_grant_may_arrive_during_a_release_but_not_before_it(self) -> None:
        first = cycle(0, 10, 20, 30)
        check_exclusion("a", [cycle(0, 25, 26, 40), first])
        with self.assertRaisesRegex(RoundFailed, "two holders"):
            check_exclusion("a", [cycle(0, 15, 26, 40), first])
