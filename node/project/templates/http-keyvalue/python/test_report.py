import unittest

from report import report


class ReportTest(unittest.TestCase):
    def test_reports_first_and_later_visits(self):
        self.assertEqual(report("/", 1), "This is the first visit to /.\n")
        self.assertEqual(report("/tea", 2), "/tea was visited 2 times.\n")
