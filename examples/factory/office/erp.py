"""Requests to the ERP system, through `wasi:http`. The node does TLS."""

from urllib.parse import urlsplit

from componentize_py_types import Err, Ok
from wit_world.imports import outgoing_handler
from wit_world.imports import wasi_http_types as http

MAX_WRITE = 4096  # bytes, of one `blocking_write_and_flush`


def post(url: str, json: bytes) -> None:
    """Raises `ConnectionError` unless the server accepts the request."""
    parts = urlsplit(url)
    headers = [("content-type", b"application/json"), ("content-length", str(len(json)).encode())]
    request = http.OutgoingRequest(http.Fields.from_list(headers))
    request.set_method(http.Method_Post())
    request.set_scheme(http.Scheme_Http() if parts.scheme == "http" else http.Scheme_Https())
    request.set_authority(parts.netloc)
    request.set_path_with_query(f"{parts.path}?{parts.query}" if parts.query else parts.path)
    body = request.body()
    try:
        future = outgoing_handler.handle(request, None)
        with body.write() as stream:
            for start in range(0, len(json), MAX_WRITE):
                stream.blocking_write_and_flush(json[start : start + MAX_WRITE])
        http.OutgoingBody.finish(body, None)
    except Err as error:
        raise ConnectionError(f"can't send to {url}: {error.value}") from None

    with future.subscribe() as response:
        response.block()
    match future.get():
        case Ok(Ok(response)) if 200 <= response.status() < 300:
            return
        case Ok(Ok(response)):
            raise ConnectionError(f"{url} responded with status {response.status()}")
        case failure:
            raise ConnectionError(f"no response from {url}: {failure}")
