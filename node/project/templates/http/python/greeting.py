def greeting(name: str) -> str:
    """Returns a greeting for a name."""
    return f"Hello, {name.strip() or 'world'}!\n"
