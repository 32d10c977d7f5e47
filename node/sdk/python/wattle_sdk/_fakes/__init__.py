"""In-memory imitations of the generated bindings."""

from types import SimpleNamespace

from . import blobs, kv, messages, outbox, passwords, sql, websockets
from .state import state as _state

INTERFACES: dict[str, object] = {
    "wasi:blobstore/blobstore@0.2.0-draft": blobs,
    "wasi:blobstore/types@0.2.0-draft": blobs,
    "wasi:config/store@0.2.0-rc.1": SimpleNamespace(get=lambda name: _state.config.get(name)),
    "wasi:keyvalue/atomics@0.2.0-draft2": kv,
    "wasi:keyvalue/store@0.2.0-draft2": kv,
    "wattle:keyvalue/expiry@0.1.0": kv,
    "wattle:messaging/delivery@0.2.0": outbox,
    "wattle:messaging/outbox@0.2.0": outbox,
    "wattle:messaging/producer@0.1.0": messages,
    "wattle:passwords/hashing@0.1.0": passwords,
    "wattle:requests/requester@0.1.0": messages,
    "wattle:requests/responder@0.1.0": messages,
    "wattle:secrets/store@0.1.0": SimpleNamespace(get=lambda name: _state.secrets.get(name)),
    "wattle:sql/database@0.1.0": sql,
    "wattle:websocket/connections@0.1.0": websockets,
    "wattle:websocket/types@0.1.0": websockets,
}
