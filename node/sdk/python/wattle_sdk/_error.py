class Error(Exception):
    """The error of all operations.

    `kind` is the contract's error case, such as `constraint` or `unavailable`; or `invalid` or `not-found` from
    the SDK.
    """

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(message)
        self.kind = kind
