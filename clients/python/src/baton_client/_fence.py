"""The steps of the PostgreSQL fence, without I/O. `postgres` and `postgres_async` run them.

A step yields a statement and gets its first column back, or has the driver's error thrown into it.
"""

import itertools
import math
import re
from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, Literal

from ._errors import FenceBlocked, InvalidSetting, Lost, NotCommitted, NotInTransaction
from ._guard import Guard
from ._loading import Upcoming
from ._log import log, names

IDLE_SECONDS = 5.0
REGISTER_SECONDS = 5.0

TABLE = """create table if not exists baton_fence (
    resource text primary key,
    token bigint not null
)"""

# Each transaction of a fence holds this advisory lock, shared. It excludes nobody: it lets the next
# owner find the sessions that it may terminate.
_MARKER = "hashtextextended(cast(%s as text), 'baton_fence'::regclass::oid::bigint)"
_LIMITS = f"""set_config('idle_in_transaction_session_timeout', %s, true),
pg_try_advisory_xact_lock_shared({_MARKER})"""

_STORED = "select token from baton_fence where resource = %s"

# Changes nothing if the row has a higher token.
_REGISTER = f"""insert into baton_fence (resource, token)
select cast(%s as text), cast(%s as bigint)
from (select set_config('lock_timeout', %s, true) as waits, {_LIMITS}) limits
on conflict (resource) do update set token = excluded.token
where baton_fence.token <= excluded.token returning token"""

# The row lock keeps the next owner from registering until this transaction has ended.
_CHECK = f"""select txid_current(), {_LIMITS}
from baton_fence where resource = %s and token = %s for share"""

_STATUS = "select txid_status(cast(%s as bigint))"

_OTHERS = """pid <> pg_backend_pid()
and database = (select oid from pg_database where datname = current_database())"""

_TERMINATE = f"""select pid, pg_terminate_backend(pid) from pg_locks
where locktype = 'advisory' and objsubid = 1 and {_OTHERS}
and (classid::bigint << 32 | objid::bigint) = {_MARKER}
and not exists (select from baton_fence where resource = %s and token >= %s)"""

# The start of a transaction is hidden from other roles.
_BLOCKERS = f"""select distinct pid from pg_locks join pg_stat_activity using (pid)
where relation = 'baton_fence'::regclass and mode <> 'AccessShareLock' and {_OTHERS}
and coalesce(xact_start < now() - cast(cast(%s as text) as interval), true)"""

_LOCK_NOT_AVAILABLE = "55P03"
_INSUFFICIENT_PRIVILEGE = "42501"
_IN_FAILED_TRANSACTION = "25P02"


@dataclass(frozen=True)
class Statement:
    """SQL with `%s` for each argument."""

    text: str
    arguments: tuple[object, ...]

    def numbered(self, prefix: str) -> str:
        numbers = itertools.count(1)
        return re.sub("%s", lambda _: f"{prefix}{next(numbers)}", self.text)

    def for_sqlalchemy(self) -> tuple[Any, dict[str, object]]:
        from sqlalchemy import text

        return text(self.numbered(":p")), {f"p{n}": a for n, a in enumerate(self.arguments, 1)}


type Step = Statement | Literal["commit", "rollback"]
type Steps[T] = Generator[Step, list[Any], T]


def register(guard: Guard, timeout: float) -> Steps[None]:
    _refuse_upcoming(guard)
    limit = _milliseconds("timeout", timeout)
    # A failed attempt is rolled back, which must not take the caller's earlier work with it.
    yield "commit"
    if not (yield from _try_to_register(guard, limit)):
        yield from _terminate_former_owners(guard)
        if not (yield from _try_to_register(guard, limit)):
            blockers = yield Statement(_BLOCKERS, (f"{limit} ms",))
            yield "commit"
            raise FenceBlocked(
                f"the fence of {guard} is locked by a session that this process cannot terminate. "
                f"Use pg_terminate_backend; candidates: {names(blockers) or 'none'}"
            )


def _try_to_register(guard: Guard, limit: str) -> Steps[bool]:
    """False if the row stays locked."""
    resource, token = guard.resource, guard.check()
    try:
        # Without a lock first, so that neither a former owner nor this one waits for this one.
        stored = yield Statement(_STORED, (resource,))
        if not stored or stored[0] < token:
            # In one serializable transaction, the read would conflict with other keys' writes.
            yield "commit"
            stored = yield Statement(_REGISTER, (resource, token, limit, limit, resource))
    except Exception as error:
        if not _is_error(error, _LOCK_NOT_AVAILABLE):
            raise
        yield "rollback"
        return False
    yield "commit"
    if stored != [token]:
        raise Lost(f"another process owns {guard}")
    return True


def _terminate_former_owners(guard: Guard) -> Steps[None]:
    """No timeout ends the transaction of a process that is frozen while the server sends to it."""
    try:
        pids = yield Statement(_TERMINATE, (guard.resource, guard.resource, guard.check()))
    except Exception as error:
        if not _is_error(error, _INSUFFICIENT_PRIVILEGE):
            raise
        yield "rollback"
        return
    yield "commit"
    if pids:
        log.warning("%s: terminated database sessions of a previous owner: %s", guard, names(pids))


def lock(guard: Guard, idle_timeout: float | None) -> Steps[int]:
    """Checks the token and locks the fence. Returns the id of the transaction."""
    _refuse_upcoming(guard)
    limit = "0" if idle_timeout is None else _milliseconds("idle_timeout", idle_timeout)
    found = yield Statement(_CHECK, (limit, guard.resource, guard.resource, guard.check()))
    if not found:
        raise Lost(f"another process owns {guard}, or `register` was not called")
    return int(found[0])


def lock_in_transaction(guard: Guard, idle_timeout: float | None) -> Steps[None]:
    transaction = yield from lock(guard, idle_timeout)
    if (yield Statement(_STATUS, (transaction,))) != ["in progress"]:
        raise NotInTransaction(f"`fence` for {guard} needs an open transaction: begin one first")


def verify(guard: Guard, idle_timeout: float | None, transaction: int) -> Steps[None]:
    """Makes sure that a commit now stores the block's work under the token.

    PostgreSQL answers the COMMIT of a failed transaction with ROLLBACK, and no error.
    """
    try:
        status = yield Statement(_STATUS, (transaction,))
    except Exception as error:
        if not _is_error(error, _IN_FAILED_TRANSACTION):
            raise
        raise NotCommitted(
            f"a transaction for {guard} was rolled back: the block caught an SQL error. "
            "To continue after an error, wrap the statement in a savepoint"
        ) from None
    if status == ["committed"]:
        # The block has committed by itself. What followed may not have the lock.
        yield from lock(guard, idle_timeout)
    elif status != ["in progress"]:
        raise NotCommitted(f"the block rolled back a transaction for {guard}")


def is_sqlalchemy(database: object) -> bool:
    """A connection or a session, but not the proxy of a driver's connection."""
    return _is_from(database, "sqlalchemy") and not hasattr(database, "cursor")


def is_orm(database: object) -> bool:
    """Django's `connection`, or something of SQLAlchemy."""
    return hasattr(database, "in_atomic_block") or is_sqlalchemy(database)


def refuse_orm(database: object) -> None:
    if is_orm(database):
        raise InvalidSetting(
            "`fenced` takes a driver's connection. With an ORM, begin its own transaction and "
            "call `fence` in it"
        )


def _refuse_upcoming(guard: object) -> None:
    if isinstance(guard, Upcoming):
        raise InvalidSetting(
            f"`prepare` must not write: another process may still own {guard}. Use the fence in "
            "the handler, with its guard"
        )


def is_refusal_of_driver(connection: Any, error: Exception) -> bool:
    """Whether psycopg has refused a call because the caller's transaction block is open."""
    return isinstance(error, connection.ProgrammingError) and _sqlstate(error) is None


def plain_rows(_cursor: object) -> type[tuple[Any, ...]]:
    """A row factory for psycopg, in place of the connection's."""
    return tuple


def _is_from(value: object, package: str) -> bool:
    return any(kind.__module__.partition(".")[0] == package for kind in type(value).__mro__)


def _is_error(error: BaseException, state: str) -> bool:
    """ORMs wrap the driver's error."""
    return state in (_sqlstate(error), _sqlstate(error.__cause__))


def _sqlstate(error: BaseException | None) -> str | None:
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)


def _milliseconds(name: str, seconds: float) -> str:
    if not 0 < seconds < 2_000_000:
        raise InvalidSetting(f"`{name}` must be above 0 and below 2,000,000 s, not {seconds!r}")
    return str(math.ceil(seconds * 1_000))
