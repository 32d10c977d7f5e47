"""Makes `http.client`, and so `urllib`, hand whole requests to a function instead of a socket.

The standard library still writes the request and parses the response, so redirects, cookies, errors and the checks of
headers are its own.
"""

import http.client
import io
import re
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from email.errors import MissingHeaderBodySeparatorDefect
from typing import Any, NamedTuple

from ._host import to_bytes

# They describe one connection, which is the node's.
_HOP_BY_HOP = "connection", "host", "keep-alive", "transfer-encoding"


class Request(NamedTuple):
    """An outgoing request."""

    method: str
    url: str
    headers: dict[str, str]  # with names in lower case
    body: bytes


class Response(NamedTuple):
    """The response to an outgoing request."""

    status: int = 200
    body: str | bytes = b""
    headers: Mapping[str, str] | Iterable[tuple[str, str]] = ()


# Its second argument is the timeout in seconds.
Send = Callable[[Request, float | None], Response]


class ResponseTimeout(TimeoutError):
    """The server has accepted the connection, and is too slow."""


def replacements(send: Send) -> list[tuple[type, str, Callable[..., None]]]:
    """The methods to set, each with its class and name."""
    plain, secure = http.client.HTTPConnection, http.client.HTTPSConnection
    write_request = plain.request

    def connect(connection: http.client.HTTPConnection) -> None:
        connection.sock = _Socket(connection, "https" if isinstance(connection, secure) else "http", send)

    def request(connection: http.client.HTTPConnection, *arguments: Any, **options: Any) -> None:
        write_request(connection, *arguments, **options)
        # Not only in `getresponse`, because here `urllib` turns a failure to connect into a `URLError`.
        if isinstance(connection.sock, _Socket) and not connection.sock.awaits_body():
            connection.sock.exchange()

    return [(plain, "connect", connect), (secure, "connect", connect), (plain, "request", request)]


class _Socket:
    """Collects one request."""

    def __init__(self, connection: http.client.HTTPConnection, scheme: str, send: Send) -> None:
        self._connection, self._scheme, self._send = connection, scheme, send
        self._written = io.BytesIO()
        self._reply: io.BufferedIOBase | None = None

    def sendall(self, data: bytes) -> None:
        self._written.write(memoryview(data))

    def awaits_body(self) -> bool:
        """Whether the headers announce more than was written. The caller then adds the rest with `send`."""
        head, _, body = self._written.getvalue().partition(b"\r\n\r\n")
        if re.search(rb"(?im)^transfer-encoding:.*chunked", head):
            return not body.endswith(b"0\r\n\r\n")
        length = re.search(rb"(?im)^content-length: *(\d+)", head)
        return length is not None and len(body) < int(length[1])

    def exchange(self) -> io.BufferedIOBase:
        timeout = self._connection.timeout
        if not isinstance(timeout, int | float | None):
            timeout = socket.getdefaulttimeout()
        try:
            self._reply = _encode(self._send(self._request(), timeout))
        except ResponseTimeout as error:
            self._reply = _Failure(TimeoutError(*error.args))
        except Exception:
            self._connection.close()
            raise
        return self._reply

    def makefile(self, _mode: str) -> io.BufferedIOBase:
        try:
            return self._reply or self.exchange()
        except Exception as error:
            return _Failure(error)

    def close(self) -> None:
        self._written.close()

    def _request(self) -> Request:
        self._written.seek(0)
        method, target, _ = self._written.readline().decode().split(" ")
        if not target.startswith(("/", "?")) or vars(self._connection)["_tunnel_host"]:
            raise ValueError("a component can't send a request through a proxy: send it to the server itself")
        headers = http.client.parse_headers(self._written)
        # The parser stops at a name that it does not accept, which would drop all later headers.
        if any(isinstance(defect, MissingHeaderBodySeparatorDefect) for defect in headers.defects):
            raise ValueError("a header has an invalid name: use only ASCII, without spaces")
        is_chunked = "chunked" in headers.get("transfer-encoding", "").lower()
        body = b"".join(_chunks(self._written)) if is_chunked else self._written.read()

        url = f"{self._scheme}://{self._authority(headers['host'])}/{target.removeprefix('/')}"
        names = (name for name in map(str.lower, headers) if name not in _HOP_BY_HOP)
        sent = {name: ", ".join(headers.get_all(name, [])) for name in names}
        if is_chunked:
            sent["content-length"] = str(len(body))
        return Request(method, url, sent, body)

    def _authority(self, header: str | None) -> str:
        host, port = self._connection.host.lower(), self._connection.port
        host = f"[{host}]" if ":" in host else host if host.isascii() else host.encode("idna").decode()
        # `urllib` decodes `a%2F.b` to `a/.b`, which in a URL would be the host `a`.
        if re.search(r"[/?#@\\]", host):
            raise OSError(f"`{host}` is not a valid host name")
        authority = host if port == self._connection.default_port else f"{host}:{port}"
        if header and header.lower() not in (authority, f"{host}:{port}"):
            raise ValueError(f"a component can't send the header `Host: {header}` to {authority}: leave it out")
        return authority


class _Failure(io.BytesIO):
    """Raises an error in place of the status line. `HTTPResponse` can't clean up after one from `makefile`."""

    def __init__(self, error: Exception) -> None:
        self._error = error

    def readline(self, _size: int | None = None, /) -> bytes:
        raise self._error


def _encode(response: Response) -> io.BufferedIOBase:
    status, body, headers = response
    lines = [f"HTTP/1.1 {status} {http.client.responses.get(status, '')}", "connection: close"]
    pairs = headers.items() if isinstance(headers, Mapping) else headers
    lines += [f"{name}: {value}" for name, value in pairs if name.lower() not in _HOP_BY_HOP]
    head = "\r\n".join([*lines, "", ""]).encode("latin-1")
    return io.BufferedReader(io.BytesIO(head + to_bytes(body)))


def _chunks(body: io.BufferedIOBase) -> Iterator[bytes]:
    while size := int(body.readline(), 16):
        yield body.read(size)
        body.readline()
