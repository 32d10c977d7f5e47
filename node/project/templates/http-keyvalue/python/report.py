def report(path: str, visits: int) -> str:
    """Formats the visit count of a path."""
    if visits == 1:
        return f"This is the first visit to {path}.\n"
    return f"{path} was visited {visits} times.\n"
