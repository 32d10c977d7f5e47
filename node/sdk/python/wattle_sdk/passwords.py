"""Password hashing with Argon2id, which the node computes at native speed."""

import hashlib

from ._error import Error
from ._host import Interface, call, to_bytes

_hashing = Interface("wattle:passwords/hashing@0.1.0", "passwords")


def hash(password: str | bytes) -> str:
    """Returns a PHC string to store, which contains a random salt and the cost."""
    return str(call(_hashing.hash, to_bytes(password)))


def verify(password: str | bytes, hash: str) -> bool:
    """Whether the password matches a PHC string of Argon2. A malformed hash is an error, and not a mismatch."""
    return bool(call(_hashing.verify, to_bytes(password), hash))


def pbkdf2_hmac(hash_name: str, password: bytes, salt: bytes, iterations: int, dklen: int | None = None) -> bytes:
    """`hashlib.pbkdf2_hmac`, which in a component is this function."""
    digest = hashlib.new(hash_name.lower().replace("-", ""))
    case = _hashing.Digest.__members__.get(digest.name.upper())
    if case is None:
        raise ValueError(f"unsupported hash type {hash_name}: a node has sha1, sha256, sha384 and sha512")
    length = digest.digest_size if dklen is None else dklen
    if iterations < 1 or length < 1:
        raise ValueError("the iterations and the key's length must be greater than 0")
    if max(iterations, length) >= 2**32:
        raise Error("too-costly", "the iterations or the key's length exceed a node's limits")
    return bytes(call(_hashing.pbkdf2, case, bytes(memoryview(password)), bytes(memoryview(salt)), iterations, length))
