"""A fence for PostgreSQL: a transaction that only the owner of a partition can commit.

`check` alone is not enough. A process can be frozen after it, and write when another process has
long taken over. The table `baton_fence` has the newest token of each partition. A new owner
registers its token before it reads, and each transaction holds the row until it ends.

Works with psycopg (3) and psycopg2; `register` and `fence` also with SQLAlchemy and Django.
`postgres_async` is for asyncio.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from importlib import import_module
from typing import Any

from . import _fence
from ._batches import locking_each_batch
from ._errors import InvalidSetting, Lost
from ._fence import IDLE_SECONDS, REGISTER_SECONDS, TABLE, Step, Steps
from ._guard import Guard
from ._turns import turn

# For programs that run the fence themselves. Each takes the resource and the token.
REGISTER = """insert into baton_fence (resource, token) values (%s, %s)
on conflict (resource) do update set token = excluded.token
where baton_fence.token <= excluded.token"""
CHECK = """select set_config('idle_in_transaction_session_timeout', '5000', true)
from baton_fence where resource = %s and token = %s for share"""


def register(connection: Any, guard: Guard, timeout: float = REGISTER_SECONDS) -> None:
    """Makes this process the owner in the database, and commits. Call it before the first read.

    From then on, no former owner can commit a fenced transaction. If such a transaction stays open
    for `timeout` seconds, its session is terminated. Raises `Lost` if there is a newer owner.
    """
    with nullcontext() if _fence.is_orm(connection) else turn(connection):
        _run(connection, _fence.register(guard, timeout))


@contextmanager
def fenced[C](
    connection: C, guard: Guard, idle_timeout: float | None = IDLE_SECONDS
) -> Iterator[C]:
    """A transaction that is committed only if this process still owns the partition.

    If the block ends without an error, its work is committed. Only inside an explicit transaction,
    such as psycopg's `transaction()`, is the commit left to the caller. PostgreSQL closes the
    connection if the block spends more than `idle_timeout` seconds between two statements.
    """
    _fence.refuse_orm(connection)

    def lock() -> int:
        return _run(connection, _fence.lock(guard, idle_timeout))

    # psycopg itself refuses a commit or rollback inside the block.
    is_psycopg = hasattr(connection, "transaction")
    begin = _psycopg_transaction if is_psycopg else _psycopg2_transaction
    with turn(connection), begin(connection):
        transaction = lock()
        with nullcontext() if is_psycopg else locking_each_batch(connection, str(guard), lock):
            yield connection
        _run(connection, _fence.verify(guard, idle_timeout, transaction))


def fence(transaction: Any, guard: Guard, idle_timeout: float | None = IDLE_SECONDS) -> None:
    """Fences a transaction that the caller has begun and will commit. Raises `Lost` if another
    process owns the partition.

    `transaction` is a driver's connection, a SQLAlchemy session or connection, or Django's
    `connection`. The fence lasts until the next commit or rollback.
    """
    _run(transaction, _fence.lock_in_transaction(guard, idle_timeout))


@contextmanager
def _psycopg_transaction(connection: Any) -> Iterator[None]:
    # After the driver's implicit BEGIN, `transaction()` is only a savepoint.
    try:
        with connection.transaction():
            yield
    except BaseException:
        if connection.info.transaction_status.name == "INERROR":
            with suppress(connection.Error):
                connection.rollback()
        raise
    if not connection.autocommit:
        try:
            connection.commit()
        except Exception as error:
            if not _fence.is_refusal_of_driver(connection, error):
                raise


@contextmanager
def _psycopg2_transaction(connection: Any) -> Iterator[None]:
    with ExitStack() as stack:
        try:
            stack.enter_context(connection)
        except connection.ProgrammingError as error:
            raise InvalidSetting(
                "`fenced` cannot commit inside psycopg2's `with connection:`, which is a "
                "transaction. Call `fence` there, or use `contextlib.closing(connection)`"
            ) from error
        yield


def _run[T](database: Any, steps: Steps[T]) -> T:
    try:
        step = next(steps)
        while True:
            try:
                column = _execute(database, step)
            except Exception as error:
                step = steps.throw(error)
            else:
                step = steps.send(column)
    except StopIteration as end:
        result: T = end.value
        return result


def _execute(database: Any, step: Step) -> list[Any]:
    if isinstance(step, str):
        getattr(database, step)()
        return []
    if _fence.is_sqlalchemy(database):
        return [row[0] for row in database.execute(*step.for_sqlalchemy())]
    with _plain_cursor(database) as cursor:
        cursor.execute(step.text, step.arguments)
        return [row[0] for row in cursor.fetchall()]


def _plain_cursor(database: Any) -> Any:
    """The program's own cursors may return dictionaries or objects."""
    if hasattr(database, "row_factory"):
        return database.cursor(row_factory=_fence.plain_rows)
    if hasattr(database, "cursor_factory"):
        return database.cursor(cursor_factory=import_module("psycopg2.extensions").cursor)
    return database.cursor()


__all__ = ["CHECK", "REGISTER", "TABLE", "Lost", "fence", "fenced", "register"]
