"""Encodes Redis commands independently of the package."""


def as_bytes(arg: bytes | str | int) -> bytes:
    return arg if isinstance(arg, bytes) else str(arg).encode()


def encoded(*args: bytes | str | int) -> bytes:
    """Return a command as clients send it."""
    parts = [b"$%d\r\n%b\r\n" % (len(part), part) for part in map(as_bytes, args)]
    return b"*%d\r\n" % len(parts) + b"".join(parts)
