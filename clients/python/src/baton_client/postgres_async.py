"""The asyncio version of `baton_client.postgres`.

Works with psycopg's AsyncConnection and with asyncpg; `register` and `fence` also with SQLAlchemy's
AsyncSession and AsyncConnection.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from typing import Any

from . import _fence
from ._errors import Lost
from ._fence import IDLE_SECONDS, REGISTER_SECONDS, TABLE, Step, Steps
from ._guard import Guard
from ._turns import async_turn
from .postgres import CHECK, REGISTER


async def register(connection: Any, guard: Guard, timeout: float = REGISTER_SECONDS) -> None:
    """`postgres.register` for asyncio."""
    # A pool of asyncpg and the sessions of an ORM have no `transaction`.
    async with async_turn(connection) if hasattr(connection, "transaction") else nullcontext():
        await _run(connection, _fence.register(guard, timeout))


@asynccontextmanager
async def fenced[C](
    connection: C, guard: Guard, idle_timeout: float | None = IDLE_SECONDS
) -> AsyncIterator[C]:
    """`postgres.fenced` for asyncio."""
    _fence.refuse_orm(connection)
    database: Any = connection
    # asyncpg has no implicit BEGIN.
    begin = database.transaction() if _is_asyncpg(database) else _psycopg_transaction(database)
    async with async_turn(database), begin:
        transaction = await _run(database, _fence.lock(guard, idle_timeout))
        yield connection
        await _run(database, _fence.verify(guard, idle_timeout, transaction))


async def fence(transaction: Any, guard: Guard, idle_timeout: float | None = IDLE_SECONDS) -> None:
    """`postgres.fence` for asyncio."""
    await _run(transaction, _fence.lock_in_transaction(guard, idle_timeout))


@asynccontextmanager
async def _psycopg_transaction(connection: Any) -> AsyncIterator[None]:
    # After the driver's implicit BEGIN, `transaction()` is only a savepoint.
    try:
        async with connection.transaction():
            yield
    except BaseException:
        if connection.info.transaction_status.name == "INERROR":
            with suppress(connection.Error):
                await connection.rollback()
        raise
    if not connection.autocommit:
        try:
            await connection.commit()
        except Exception as error:
            if not _fence.is_refusal_of_driver(connection, error):
                raise


async def _run[T](database: Any, steps: Steps[T]) -> T:
    try:
        step = next(steps)
        while True:
            try:
                column = await _execute(database, step)
            except Exception as error:
                step = steps.throw(error)
            else:
                step = steps.send(column)
    except StopIteration as end:
        result: T = end.value
        return result


async def _execute(database: Any, step: Step) -> list[Any]:
    if isinstance(step, str):
        if not _is_asyncpg(database):
            await getattr(database, step)()
        return []
    if _fence.is_sqlalchemy(database):
        rows = await database.execute(*step.for_sqlalchemy())
    elif _is_asyncpg(database):
        rows = await database.fetch(step.numbered("$"), *step.arguments)
    else:
        async with database.cursor(row_factory=_fence.plain_rows) as cursor:
            await cursor.execute(step.text, step.arguments)
            rows = await cursor.fetchall()
    return [row[0] for row in rows]


def _is_asyncpg(connection: Any) -> bool:
    return hasattr(connection, "fetchrow")


__all__ = ["CHECK", "REGISTER", "TABLE", "Lost", "fence", "fenced", "register"]
