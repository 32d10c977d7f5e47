"""The SDK for Wattle components. Outside of a component it uses in-memory fakes: see `wattle_sdk.testing`."""

from ._error import Error

__all__ = ["Error"]
