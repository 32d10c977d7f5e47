"""Requests to the ERP system. The node does TLS."""

from urllib.request import Request, urlopen


def post(url: str, json: bytes) -> None:
    """Raises `OSError` unless the server accepts the request."""
    with urlopen(Request(url, json, {"content-type": "application/json"})) as response:
        # After a redirect, as to a login page, the status is that of a GET without the data.
        if response.url != url:
            raise ConnectionError(f"{url} redirects to {response.url}")
