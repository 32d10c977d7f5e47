"""Tests the provider protocol from the node's side."""

import json
import os
import socket
import struct
import tempfile
import threading
import unittest

import store
import wattle_provider


class Node:
    """The other end of a provider."""

    def __init__(self, open_store):
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(30)
        self.reader = self.socket.makefile("rb")
        self.thread = threading.Thread(target=self.run, args=(open_store, theirs))
        self.thread.start()
        self.last = 0

    def run(self, open_store, theirs):
        with theirs:
            try:
                wattle_provider.serve(open_store, theirs)
            except OSError:
                pass

    def send(self, head, data=b""):
        head = json.dumps(head).encode()
        self.socket.sendall(struct.pack(">II", len(head), len(data)) + head + data)

    def read(self):
        head, data = struct.unpack(">II", self.reader.read(8))
        return json.loads(self.reader.read(head)), self.reader.read(data)

    def ask(self, what, data=b"", **more):
        self.last += 1
        self.send(dict(more, id=self.last, do=what), data)
        answer, data = self.read()
        assert answer.pop("id") == self.last
        return answer, data

    def close(self):
        self.reader.close()
        self.socket.close()
        self.thread.join()


class Served(unittest.TestCase):
    def setUp(self):
        self.folder = tempfile.TemporaryDirectory()
        self.addCleanup(self.folder.cleanup)
        path = os.path.join(self.folder.name, "entries.sqlite")
        self.node = Node(lambda welcome: store.Store(path))
        self.addCleanup(self.node.close)
        self.node.send({"protocol": 1, "provider": "shop/carts", "settings": {}})
        self.assertEqual(self.node.read()[0]["protocol"], 1)

    def test_values_are_bytes_and_may_be_missing(self):
        ask = self.node.ask
        self.assertEqual(ask("get", bucket="b", key="k"), ({"sizes": [None]}, b""))
        self.assertEqual(ask("set", b"\0\xff", bucket="b", key="k"), ({}, b""))
        self.assertEqual(ask("set", b"", bucket="b", key="empty"), ({}, b""))
        answer = ask("get-many", bucket="b", keys=["k", "none", "empty"])
        self.assertEqual(answer, ({"sizes": [2, None, 0]}, b"\0\xff"))
        self.assertEqual(ask("exists", bucket="other", key="k"), ({"exists": False}, b""))

    def test_several_values_come_one_after_the_other(self):
        ask = self.node.ask
        ask("set-many", b"123", bucket="b", keys=["x", "y"], sizes=[1, 2])
        self.assertEqual(ask("get", bucket="b", key="y")[1], b"23")
        self.assertEqual(ask("increment", bucket="b", key="y", delta=2)[0], {"number": 25})
        self.assertEqual(ask("list-keys", bucket="b")[0], {"keys": ["x", "y"], "cursor": None})
        self.assertEqual(ask("all-keys")[0], {"pairs": [["b", "x"], ["b", "y"]], "next": None})

    def test_an_error_is_one_of_its_request(self):
        ask = self.node.ask
        ask("set", b"tea", bucket="b", key="k")
        self.assertIn("not a number", ask("increment", bucket="b", key="k", delta=1)[0]["error"])
        self.assertIn("does not know", ask("fly")[0]["error"])
        self.assertEqual(ask("health"), ({}, b""))
        self.assertEqual(ask("drain"), ({}, b""))
        self.node.thread.join(30)
        self.assertFalse(self.node.thread.is_alive())


if __name__ == "__main__":
    unittest.main()
