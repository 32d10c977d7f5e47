import json
import unittest

import summaries
from wattle_sdk import testing


class SummariesTest(unittest.TestCase):
    def test_shifts_follow_daylight_saving_time(self) -> None:
        self.assertEqual(summaries.shift_of("2026-03-28 04:30:00", "Europe/Berlin"), "2026-03-27 night")
        self.assertEqual(summaries.shift_of("2026-03-29 04:30:00", "Europe/Berlin"), "2026-03-29 early")

    def test_a_shift_is_reported_again_only_after_a_late_reading(self) -> None:
        testing.reset()
        testing.migrate("../sql")
        testing.set_config("zone", "Europe/Berlin")
        posted: list[bytes] = []

        summaries.add("north", "oven", 180.0, "2026-03-02 08:00:00")
        summaries.report(posted.append)
        summaries.report(posted.append)
        summaries.add("north", "oven", 200.0, "2026-03-02 07:00:00")
        summaries.report(posted.append)

        self.assertEqual([json.loads(body)[0]["mean"] for body in posted], [180.0, 190.0])
