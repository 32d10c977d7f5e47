"""Real hashes with a node's cost and limits, from the package argon2-cffi."""

import hashlib
import math
from enum import Enum
from importlib import import_module
from typing import Any

from .._error import Error

_MAX_BYTES = 64 << 10  # of a password, a salt and a key
_MAX_MEMORY = 64 << 10  # KiB, the default of `limits.memory`
_MAX_ARGON2_WORK = 4 << 20  # KiB times passes
_MAX_LANES = 255
_MAX_PBKDF2_ROUNDS = 10_000_000

Digest = Enum("Digest", ["SHA1", "SHA256", "SHA384", "SHA512"])


def hash(password: bytes) -> str:
    _check_lengths(len(password))
    return str(_argon2().PasswordHasher(time_cost=2, memory_cost=19 << 10, parallelism=1).hash(password))


def verify(password: bytes, hash: str) -> bool:
    _check_lengths(len(password))
    argon2 = _argon2()
    try:
        cost = argon2.extract_parameters(hash)
        work = cost.memory_cost * cost.time_cost
        if cost.memory_cost >= _MAX_MEMORY or work > _MAX_ARGON2_WORK or cost.parallelism > _MAX_LANES:
            raise Error("too-costly", "the cost of the hash exceeds a component's default limits")
        return bool(argon2.PasswordHasher().verify(hash, password))
    except argon2.exceptions.VerifyMismatchError:
        return False
    except (ValueError, argon2.exceptions.VerificationError):
        raise Error("invalid", "the hash is not a PHC string of Argon2 that can be verified") from None


def pbkdf2(digest: Digest, password: bytes, salt: bytes, iterations: int, length: int) -> bytes:
    _check_lengths(len(password), len(salt), length)
    name = digest.name.lower()
    if iterations * math.ceil(length / hashlib.new(name).digest_size) > _MAX_PBKDF2_ROUNDS:
        raise Error("too-costly", f"the limit of PBKDF2 is {_MAX_PBKDF2_ROUNDS} iterations for all blocks of the key")
    return hashlib.pbkdf2_hmac(name, password, salt, iterations, length)


def _check_lengths(*lengths: int) -> None:
    if max(lengths) > _MAX_BYTES:
        raise Error("too-costly", f"a password, a salt and a key have at most {_MAX_BYTES} bytes")


def _argon2() -> Any:
    try:
        return import_module("argon2")
    except ImportError:
        raise Error("not-found", "outside of a component, hashing needs a library: `pip install argon2-cffi`") from None
