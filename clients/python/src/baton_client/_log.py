"""The library's log."""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

log = logging.getLogger("baton_client")

NAMES_MAX = 20


def printable(text: object) -> str:
    """Text of others, unable to start a line or to control a terminal."""
    return "".join(c if c.isprintable() else repr(c)[1:-1] for c in str(text))


def names(items: Sequence[object]) -> str:
    """A list for one line."""
    more = f" and {len(items) - NAMES_MAX} more" if len(items) > NAMES_MAX else ""
    return ", ".join(map(str, items[:NAMES_MAX])) + more


@contextmanager
def default_logging() -> Iterator[None]:
    """Logs to standard error from INFO up, unless the program has configured logging."""
    if log.hasHandlers() or log.level != logging.NOTSET:
        yield
        return
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s baton: %(message)s"))
    # The program may configure it later.
    handler.addFilter(lambda _: not logging.root.handlers)
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    try:
        yield
    finally:
        log.removeHandler(handler)
        log.setLevel(logging.NOTSET)
