import os
import unittest
from urllib.request import urlopen

ROUTE = "/"

# `wattle test` runs the built component on a node, and sets this variable.
GATEWAY = os.environ.get("WATTLE_TEST_URL")


@unittest.skipUnless(GATEWAY, "run `wattle test`")
class ServiceTest(unittest.TestCase):
    def test_counts_visits_on_a_node(self):
        for _ in range(2):
            with urlopen(f"{GATEWAY}{ROUTE}tea") as response:
                text = response.read().decode()
        self.assertRegex(text, r"/tea was visited \d+ times")
