import unittest

from greeting import greeting


class GreetingTest(unittest.TestCase):
    def test_greets_by_name(self):
        self.assertEqual(greeting(" Ada \n"), "Hello, Ada!\n")
        self.assertEqual(greeting(""), "Hello, world!\n")
