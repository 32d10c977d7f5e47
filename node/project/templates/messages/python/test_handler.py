import os
import time
import unittest
from subprocess import check_output


# `wattle test` runs the built component on a node, sets this variable, and leads `wattle` commands there.
@unittest.skipUnless(os.environ.get("WATTLE_TEST_URL"), "run `wattle test`")
class HandlerTest(unittest.TestCase):
    def test_logs_a_message_on_a_node(self) -> None:
        check_output(["wattle", "message", "publish", "notes.tea", "is ready", "--durable"])
        for _ in range(100):
            if b"tea: is ready" in check_output(["wattle", "logs", "{{name}}/handler"]):
                return
            time.sleep(0.1)
        self.fail("the message was not logged")
