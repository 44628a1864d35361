"""Keeps the fence in a psycopg2 block that commits or rolls back by itself.

A connection's methods cannot be replaced, but its cursor factory can. So the block's cursors lock
the fence again before the first statement of a transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import Any

_STATEMENTS = ("execute", "executemany", "callproc", "copy_from", "copy_to", "copy_expert")
_TRANSACTION_STATUS_IDLE = 0

# By the id of the connection.
_locks: dict[int, Callable[[], object]] = {}


@contextmanager
def locking_each_batch(connection: Any, lock: Callable[[], object]) -> Iterator[None]:
    with connection.cursor() as cursor:
        # A pool may have wrapped the connection.
        connection = cursor.connection
        kind: type = type(cursor)
    factory = connection.cursor_factory
    if factory in (None, kind) and _is_native(kind):
        connection.cursor_factory = _locking_cursor(kind)
    _locks[id(connection)] = lock
    try:
        yield
    finally:
        del _locks[id(connection)]
        connection.cursor_factory = factory


def _is_native(kind: type) -> bool:
    """Whether the driver creates such cursors, and not a wrapper such as a tracer."""
    return any(base.__module__ == "psycopg2.extensions" for base in kind.__mro__)


@lru_cache
def _locking_cursor(base: type) -> type:
    methods = {name: _after_lock(getattr(base, name)) for name in _STATEMENTS}
    return type(base.__name__, (base,), methods)


def _after_lock(method: Callable[..., object]) -> Callable[..., object]:
    def run(cursor: Any, *arguments: object, **keywords: object) -> object:
        connection = cursor.connection
        lock = _locks.get(id(connection))
        if lock and connection.get_transaction_status() == _TRANSACTION_STATUS_IDLE:
            try:
                lock()
            except BaseException:
                # Otherwise a retry would find an open transaction, and take it for a fenced one.
                with suppress(connection.Error):
                    connection.rollback()
                raise
        return method(cursor, *arguments, **keywords)

    return run
