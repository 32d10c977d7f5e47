"""Sends the requests of `http.client` through `wasi:http`. The build installs this if the world imports that."""

import http.client
import re
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

from ._host import Interface, _Err, imported_version
from ._http import Request, Response, ResponseTimeout, replacements

_VERSION = imported_version("wasi:http/outgoing-handler")
_handler = Interface(f"wasi:http/outgoing-handler@{_VERSION}", "http")
_types = Interface(f"wasi:http/types@{_VERSION}", "http")

_MAX_WRITE_BYTES = 4096  # of one `blocking-write-and-flush`
_MAX_READ_BYTES = 64 << 10

_ERRORS: dict[str, type[OSError]] = {
    "connection refused": ConnectionRefusedError,
    "connection terminated": ConnectionResetError,
    "connection timeout": TimeoutError,
    "connection read timeout": ResponseTimeout,
    "http response timeout": ResponseTimeout,
}


class HTTPSConnection(http.client.HTTPConnection):
    """The engine's `http.client` lacks this class, because it has no TLS. The node does that."""

    default_port = http.client.HTTPS_PORT

    def __init__(self, host: str, port: int | None = None, *, context: object = None, **options: Any) -> None:
        super().__init__(host, port, **options)


def install() -> None:
    """Call it before `urllib.request` is imported, which has a handler for HTTPS only if it finds that class."""
    vars(http.client).update(HTTPSConnection=HTTPSConnection, _create_https_context=lambda _: SimpleNamespace())
    for owner, name, method in replacements(_send):
        setattr(owner, name, method)


def _send(request: Request, timeout: float | None) -> Response:
    outgoing = _lower(request)
    body = outgoing.body() if request.body else None
    try:
        with _handler.handle(outgoing, _options(timeout)) as future:
            if body:
                _write(body, request.body)
            with future.subscribe() as arrival:
                arrival.block()
            outcome = future.get().value
            if isinstance(outcome, _Err):
                raise outcome
            with outcome.value as response:
                return _lift(response)
    except _Err as error:
        raise _convert(error.value, request.url.split("/")[2]) from None


def _lower(request: Request) -> Any:
    fields = _types.Fields()
    for name, value in request.headers.items():
        try:
            fields.append(name, value.encode("latin-1"))
        except _Err:
            raise ValueError(f"a component can't send the header `{name}: {value}`: leave it out") from None
    outgoing = _types.OutgoingRequest(fields)
    scheme, _, authority, path = request.url.split("/", 3)
    try:
        outgoing.set_method(_types.Method_Other(request.method))
        outgoing.set_scheme(_types.Scheme_Https() if scheme == "https:" else _types.Scheme_Http())
        outgoing.set_authority(authority)
        outgoing.set_path_with_query(f"/{path}")
    except _Err:
        raise http.client.InvalidURL(f"not a valid method and URL: {request.method} {request.url}") from None
    return outgoing


def _options(timeout: float | None) -> Any:
    options = _types.RequestOptions()
    for set_timeout in options.set_connect_timeout, options.set_first_byte_timeout, options.set_between_bytes_timeout:
        set_timeout(None if timeout is None else int(timeout * 1e9))
    return options


def _write(body: Any, data: bytes) -> None:
    # If the stream ends early, the server has already responded, or the missing response has the better error.
    with suppress(_Err), body.write() as stream:
        for start in range(0, len(data), _MAX_WRITE_BYTES):
            stream.blocking_write_and_flush(data[start : start + _MAX_WRITE_BYTES])
    with suppress(_Err):
        _types.OutgoingBody.finish(body, None)


def _lift(response: Any) -> Response:
    with response.headers() as fields:
        headers = [(name, value.decode("latin-1")) for name, value in fields.entries()]
    pieces = []
    with response.consume() as body, body.stream() as stream:
        try:
            while True:
                pieces.append(stream.blocking_read(_MAX_READ_BYTES))
        except _Err as end:
            # The case `closed` has no value.
            if failure := getattr(end.value, "value", None):
                with failure:
                    if code := _types.http_error_code(failure):
                        raise _Err(code) from None
                    raise ConnectionError(f"the response is incomplete: {failure.to_debug_string()}") from None
    return Response(response.status(), b"".join(pieces), headers)


def _convert(code: Any, host: str) -> OSError:
    name = " ".join(re.findall("[A-Z][a-z]*", type(code).__name__.partition("_")[2])).lower()
    if name == "http request denied":
        return PermissionError(f"no link allows this request to {host}: run `wattle add http --host {host}`")
    detail = getattr(code, "value", None)
    return _ERRORS.get(name, ConnectionError)(f"{host}: {name}" + (f": {detail}" if detail else ""))
