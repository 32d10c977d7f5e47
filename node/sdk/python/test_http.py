import os
import subprocess
import sys
import unittest
from unittest import mock
from urllib.error import URLError
from urllib.request import Request, urlopen

import http_checks
from wattle_sdk import testing


class OutgoingRequests(unittest.TestCase):
    def test_cpython_passes_the_checks_of_a_node(self) -> None:
        command = [sys.executable, "-B", http_checks.__file__, "0"]
        server = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        self.addCleanup(server.kill)
        assert server.stdout
        with mock.patch.dict(os.environ, no_proxy="*"):
            http_checks.check(f"http://127.0.0.1:{int(server.stdout.readline())}")

    def test_the_fake_passes_them(self) -> None:
        with testing.serve_http(http_checks.serve):
            http_checks.check("http://erp.example:8080")

    def test_the_fake_lists_the_requests_whatever_proxy_the_machine_has(self) -> None:
        self.enterContext(mock.patch.dict(os.environ, https_proxy="http://proxy.example"))
        self.enterContext(mock.patch("urllib.request._opener", None))
        with testing.serve_http(lambda _: testing.Response(204)) as requests:
            self.assertEqual(urlopen("https://erp.example:443/orders", b"tea").status, 204)
            with self.assertRaisesRegex(ValueError, "Host: other"):
                urlopen(Request("https://erp.example", headers={"Host": "other"}))
        [(method, url, headers, body)] = requests
        self.assertEqual((method, url, body), ("POST", "https://erp.example/orders", b"tea"))
        self.assertEqual(headers["content-length"], "3")

    def test_a_request_that_would_change_on_its_way_is_refused(self) -> None:
        with testing.serve_http(lambda _: testing.Response()) as requests:
            for host in "a%2F.example", "a%3F.example", "a%23.example", "a.example@b":
                self.assertRaisesRegex(URLError, "not a valid host", urlopen, f"http://{host}/")
            request = Request("http://erp.example", headers={"X Note": "a", "If-Match": "7"})
            self.assertRaisesRegex(ValueError, "invalid name", urlopen, request)
        self.assertEqual(requests, [])

    def test_a_failure_to_connect_is_a_url_error(self) -> None:
        with testing.serve_http(mock.Mock(side_effect=ConnectionRefusedError)), self.assertRaises(URLError) as caught:
            urlopen("http://erp.example")
        self.assertIsInstance(caught.exception.reason, ConnectionRefusedError)
