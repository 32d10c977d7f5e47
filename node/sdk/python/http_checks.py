"""Outgoing requests, which behave the same in CPython, on the fake and on a node.

`python3 http_checks.py PORT` runs the server that they need.
"""

import http.client
import io
import json
import socket
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.request import HTTPCookieProcessor, Request, build_opener, urlopen

from wattle_sdk import _http
from wattle_sdk._host import to_bytes

LARGE = bytes(range(251)) * 2000
CHUNKED = b"5\r\nlater\r\n0\r\n\r\n"


def serve(request: _http.Request) -> _http.Response:
    path = request.url.split("/", 3)[3]
    match path:
        case "large":
            return _http.Response(200, request.body)
        case "moved":
            return _http.Response(303, "", [("set-cookie", "a=1"), ("set-cookie", "b=2"), ("location", "/echo")])
        case "missing":
            return _http.Response(404, "no such order", {"x-note": "thé"})
        case "short":
            return _http.Response(200, "half", {"content-length": "8"})
        case "slow":
            raise TimeoutError
    headers = {name: request.headers.get(name) for name in ("content-type", "cookie", "x-note")}
    return _http.Response(201, json.dumps([request.method, path, request.body.decode(), headers]))


def error_of(action: Callable[[], object]) -> Any:
    try:
        action()
    except Exception as error:
        return error
    raise AssertionError("expected an error")


def check(server: str) -> None:
    with urlopen(Request(f"{server}/echo?a=%20#part", b"{}", {"Content-Type": "a/b", "X-Note": "thé"})) as response:
        assert (response.status, response.reason) == (201, "Created")
        headers = {"content-type": "a/b", "cookie": None, "x-note": "thé"}
        assert json.load(response) == ["POST", "echo?a=%20", "{}", headers]
    for method in "GET", "DELETE", "PUT", "REPORT":
        assert json.load(urlopen(Request(f"{server}?a", method=method)))[:3] == [method, "?a", ""]
    assert urlopen(Request(f"{server}/echo", method="HEAD")).read() == b""
    for data in LARGE, io.BytesIO(LARGE):
        assert urlopen(f"{server}/large", data, timeout=20).read() == LARGE

    method, path, _, headers = json.load(build_opener(HTTPCookieProcessor()).open(f"{server}/moved", b"order"))
    assert (method, path, headers["cookie"]) == ("GET", "echo", "a=1; b=2")

    connection = http.client.HTTPConnection(server.removeprefix("http://"))
    for body in "first", "second":
        connection.request("PATCH", "/echo", body)
        assert json.load(connection.getresponse())[:3] == ["PATCH", "echo", body]
    for framing, sent in ({"Content-Length": "5"}, b"later"), ({"Transfer-Encoding": "chunked"}, CHUNKED):
        connection.request("PUT", "/echo", headers=framing)
        connection.send(sent)
        assert json.load(connection.getresponse())[2] == "later"
    connection.putrequest("GET", "/echo")
    connection.endheaders()
    assert json.load(connection.getresponse())[0] == "GET"
    connection.close()

    with error_of(lambda: urlopen(f"{server}/missing")) as error:
        assert isinstance(error, HTTPError), error
        assert (error.code, error.read(), error.headers["X-Note"]) == (404, b"no such order", "thé")
    assert isinstance(error_of(lambda: urlopen(f"{server}/short").read()), http.client.IncompleteRead | URLError)
    assert isinstance(error_of(lambda: urlopen(Request(server, headers={"X-Note": "a\r\nb: c"}))), ValueError)
    assert isinstance(error_of(lambda: urlopen(f"{server}/slow", timeout=0.5)), TimeoutError)
    socket.setdefaulttimeout(0.5)
    error = error_of(lambda: urlopen(f"{server}/slow"))
    socket.setdefaulttimeout(None)
    assert isinstance(error, TimeoutError), error


def check_node(server: str) -> None:
    """The link allows only this server."""
    check(server)
    assert "Host: other" in str(error_of(lambda: urlopen(Request(server, headers={"Host": "other"}))))
    assert "upgrade: h2c" in str(error_of(lambda: urlopen(Request(server, headers={"Upgrade": "h2c"}))))
    # The server speaks no TLS.
    error = error_of(lambda: urlopen(server.replace("http:", "https:"), timeout=20))
    assert isinstance(error, URLError) and "tls" in str(error), error


if __name__ == "__main__":
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    class Handler(BaseHTTPRequestHandler):
        def handle_one_request(self) -> None:
            if self.connection.recv(1, socket.MSG_PEEK) == b"\x16":
                self.wfile.write(b"HTTP/1.1 400 This is not TLS\r\n\r\n")
            else:
                super().handle_one_request()

        def do_GET(self) -> None:
            headers = {name.lower(): value for name, value in self.headers.items()}
            if "transfer-encoding" in headers:
                body = b"".join(_http._chunks(self.rfile)) + self.rfile.readline().strip()
            else:
                body = self.rfile.read(int(headers.get("content-length", 0)))
            try:
                response = serve(_http.Request(self.command, f"http://server/{self.path.lstrip('/')}", headers, body))
            except TimeoutError:
                time.sleep(60)
                return
            self.send_response(response.status)
            for name, value in response.headers.items() if isinstance(response.headers, Mapping) else response.headers:
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else to_bytes(response.body))

        do_DELETE = do_HEAD = do_PATCH = do_POST = do_PUT = do_REPORT = do_GET

    server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
    print(server.server_port, flush=True)
    server.serve_forever()
