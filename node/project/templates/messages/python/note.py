def note(subject: str, body: bytes) -> str:
    """Formats the log line for a message."""
    try:
        text = body.decode()
    except UnicodeDecodeError:
        raise ValueError(f"{subject}: expected text") from None
    return f"{subject.removeprefix('notes.')}: {text.strip()}"
