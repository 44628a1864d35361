"""Handlers that share a database connection take turns with it.

A `fenced` block that begins during that of another handler would be a savepoint in it: it would
return, and the other block's rollback would undo its work.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from weakref import WeakValueDictionary


class _Turns:
    """Of one connection. It exists while somebody has the turn or waits for it."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.async_lock = asyncio.Lock()
        # Identifies the present turn.
        self.turn: object = None

    @property
    def is_mine(self) -> bool:
        """Whether the caller is inside the block that has the turn, or a task of that block."""
        return any(turns is self and turn is self.turn for turns, turn in _taken.get())

    @contextmanager
    def taken(self) -> Iterator[None]:
        self.turn, before = object(), _taken.get()
        _taken.set((*before, (self, self.turn)))
        try:
            yield
        finally:
            self.turn = None
            _taken.set(before)


_taken: ContextVar[tuple[tuple[_Turns, object], ...]] = ContextVar("baton_turns", default=())
_by_connection: WeakValueDictionary[int, _Turns] = WeakValueDictionary()
_lookup = threading.Lock()


def _turns_of(connection: object) -> _Turns:
    with _lookup:
        return _by_connection.setdefault(id(connection), _Turns())


@contextmanager
def turn(connection: object) -> Iterator[None]:
    turns = _turns_of(connection)
    if turns.is_mine:
        yield
        return
    with turns.lock, turns.taken():
        yield


@asynccontextmanager
async def async_turn(connection: object) -> AsyncIterator[None]:
    turns = _turns_of(connection)
    if turns.is_mine:
        yield
        return
    async with turns.async_lock:
        with turns.taken():
            yield
