"""Keeps the fence in a psycopg2 block that commits or rolls back by itself.

A connection's methods cannot be replaced, but its cursor factory can. So the block's cursors lock
the fence again before the first statement of a transaction.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from ._log import log

_STATEMENTS = ("execute", "executemany", "callproc", "copy_from", "copy_to", "copy_expert")
_TRANSACTION_STATUS_IDLE = 0
_TRANSACTION_STATUS_INERROR = 3


@dataclass
class _Block:
    lock: Callable[[], object]
    is_after_error: bool = False
    # The program has ended a failed transaction. Even `commit` rolls it back, without an error.
    has_failed_batch: bool = False

    def is_between_batches(self, connection: Any) -> bool:
        is_idle: bool = connection.get_transaction_status() == _TRANSACTION_STATUS_IDLE
        self.has_failed_batch |= is_idle and self.is_after_error
        return is_idle


# By the id of the connection.
_blocks: dict[int, _Block] = {}


@contextmanager
def locking_each_batch(connection: Any, name: str, lock: Callable[[], object]) -> Iterator[None]:
    with connection.cursor() as cursor:
        # A pool may have wrapped the connection.
        connection = cursor.connection
        kind: type = type(cursor)
    factory = connection.cursor_factory
    if factory in (None, kind) and _is_native(kind):
        connection.cursor_factory = _locking_cursor(kind)
    block = _blocks[id(connection)] = _Block(lock)
    try:
        yield
        block.is_between_batches(connection)
        if block.has_failed_batch:
            log.warning("%s: a fenced batch was rolled back after an SQL error", name)
    finally:
        del _blocks[id(connection)]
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
        if (block := _blocks.get(id(connection))) is None:
            return method(cursor, *arguments, **keywords)
        if block.is_between_batches(connection):
            try:
                block.lock()
            except BaseException:
                # Otherwise a retry would find an open transaction, and take it for a fenced one.
                with suppress(connection.Error):
                    connection.rollback()
                raise
        try:
            return method(cursor, *arguments, **keywords)
        finally:
            block.is_after_error = (
                connection.get_transaction_status() == _TRANSACTION_STATUS_INERROR
            )

    return run
