from .. import _error


class Warning(Exception): ...


class Error(_error.Error): ...


class InterfaceError(Error): ...


class DatabaseError(Error): ...


class DataError(DatabaseError): ...


class OperationalError(DatabaseError): ...


class IntegrityError(DatabaseError): ...


class InternalError(DatabaseError): ...


class ProgrammingError(DatabaseError): ...


class NotSupportedError(DatabaseError): ...


_BY_KIND: dict[str, type[Error]] = {
    "constraint": IntegrityError,
    "invalid": ProgrammingError,
    "no-such-table": ProgrammingError,
    "not-found": InterfaceError,
    "rolled-back": InternalError,
    "syntax": ProgrammingError,
    "too-large": DataError,
}


def convert(error: _error.Error) -> Error:
    return _BY_KIND.get(error.kind, OperationalError)(error.kind, str(error))
