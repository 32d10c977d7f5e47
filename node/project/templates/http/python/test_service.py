import os
import unittest
from urllib.request import urlopen

ROUTE = "/"

# `wattle test` runs the built component on a node, and sets this variable.
GATEWAY = os.environ.get("WATTLE_TEST_URL")


@unittest.skipUnless(GATEWAY, "run `wattle test`")
class ServiceTest(unittest.TestCase):
    def test_greets_on_a_node(self):
        with urlopen(f"{GATEWAY}{ROUTE}", data=b"Ada") as response:
            self.assertEqual(response.read().decode(), "Hello, Ada!\n")
