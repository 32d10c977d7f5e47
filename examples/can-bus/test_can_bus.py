"""Tests of the provider without a node. `wattle_provider.py` must be in PYTHONPATH."""

import socket
import struct
import tempfile
import unittest

from can_bus import Live, Replay, read_log


class Frames(unittest.TestCase):
    def log(self, text: str) -> str:
        file = tempfile.NamedTemporaryFile("w")
        self.addCleanup(file.close)
        print(text, file=file, flush=True)
        return file.name

    def test_a_socket_yields_only_data_frames(self) -> None:
        kernel, bus = socket.socketpair(type=socket.SOCK_DGRAM)
        with kernel, bus:
            for frame, expected in [
                (struct.pack("=IB3x8s", 0x12, 2, b"abcd"), ("can.012", b"ab")),
                (struct.pack("=IB3x64s", 0x8CF00400, 64, b"x" * 64), ("can.0CF00400", b"x" * 64)),
                (struct.pack("=IB3x8s", 0x40000012, 0, b""), None),
                (struct.pack("=IB3x8s", 0x20000004, 8, b""), None),
            ]:
                kernel.send(frame)
                message = Live(bus).receive(0)
                self.assertEqual(message and (message.subject, message.body[8:]), expected)
            self.assertIsNone(Live(bus).receive(0))

    def test_a_log_yields_only_data_frames(self) -> None:
        log = self.log("(1.0) can0 123#\n(2.0) can0 123#R4\n\n(3.0) can0 20000004#00\n(4.0) can0 0cf00400##16162 R")
        self.assertEqual(list(read_log(log)), [(1.0, "123", b""), (4.0, "0CF00400", b"ab")])

    def test_an_invalid_log_is_refused(self) -> None:
        for text, error in [("", "no data frames"), ("\n(1.0) can0 123#ABC", ":2: expected")]:
            with self.assertRaisesRegex(ValueError, error):
                Replay(self.log(text))
