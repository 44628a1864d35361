"""The fence, with a real PostgreSQL."""

import asyncio
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from urllib.parse import urlsplit

import asyncpg
import django.db
import psycopg
import psycopg2
import pytest
import sqlalchemy
from django.conf import settings
from django.db.transaction import atomic
from psycopg.rows import dict_row
from psycopg2.extras import RealDictConnection, RealDictCursor
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

import baton_client as baton
from baton_client import _fence, kafka, postgres, postgres_async, testing

READ, WRITE = "select n from account", "update account set n = %s"


@pytest.fixture(params=["psycopg", "psycopg2"])
def connect(request, postgres_url):
    driver = pytest.importorskip(request.param)
    with driver.connect(postgres_url) as setup, setup.cursor() as cursor:
        cursor.execute("drop table if exists baton_fence, account")
        cursor.execute(postgres.TABLE)
        cursor.execute("create table account as select 0 as n")
    return lambda: driver.connect(postgres_url)


def balance(connection):
    with connection.cursor() as cursor:
        cursor.execute(READ)
        return cursor.fetchone()[0]


def write(connection, amount):
    with connection.cursor() as cursor:
        cursor.execute(WRITE, (amount,))


def test_a_former_owner_cannot_commit(connect):
    former, owner = (testing.guard("tenants", 1, token=token) for token in (5, 6))
    one, two = connect(), connect()
    postgres.register(one, former)
    with postgres.fenced(one, former) as database:
        write(database, 1)
    postgres.register(two, owner)
    for attempt in (lambda: postgres.register(one, former), lambda: fenced_write(one, former, 9)):
        with pytest.raises(baton.Lost):
            attempt()
    fenced_write(two, owner, 2)
    assert balance(two) == 2
    one.close()
    two.close()


def fenced_write(connection, guard, amount):
    with postgres.fenced(connection, guard) as database:
        write(database, amount)


def test_a_transaction_without_registration_is_refused(connect):
    connection = connect()
    with pytest.raises(baton.Lost, match="register"):
        fenced_write(connection, testing.guard("tenants", 2), 9)
    assert balance(connection) == 0
    connection.close()


def test_an_error_in_the_transaction_undoes_it(connect):
    connection, tenant = connect(), testing.guard("tenants", 3)
    postgres.register(connection, tenant)
    with pytest.raises(OSError, match="away"), postgres.fenced(connection, tenant) as database:
        write(database, 9)
        raise OSError("away")
    assert balance(connection) == 0
    connection.close()


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_the_fence_for_asyncio(connect, postgres_url, driver):
    library = pytest.importorskip(driver)

    async def main():
        open_connection = (
            library.connect if driver == "asyncpg" else library.AsyncConnection.connect
        )
        one, two = await open_connection(postgres_url), await open_connection(postgres_url)
        former, owner = (testing.guard("tenants", 4, token=token) for token in (5, 6))
        await postgres_async.register(one, former)
        await postgres_async.register(two, owner)
        with pytest.raises(baton.Lost):
            async with postgres_async.fenced(one, former) as database:
                await database.execute("update account set n = 9")
        async with postgres_async.fenced(two, owner) as database:
            await database.execute("update account set n = 3")
        await one.close()
        await two.close()

    asyncio.run(main())
    connection = connect()
    assert balance(connection) == 3
    connection.close()


@pytest.fixture
def tenant(connect):
    guard = testing.guard("tenants", 5, token=5)
    with closing(connect()) as connection:
        postgres.register(connection, guard)
    return guard


def stored(connect):
    with closing(connect()) as connection:
        return balance(connection)


@pytest.mark.parametrize("autocommit", [False, True])
def test_a_commit_after_the_block_is_harmless(connect, tenant, autocommit):
    with closing(connect()) as connection:
        connection.autocommit = autocommit
        balance(connection)
        fenced_write(connection, tenant, 4)
        assert stored(connect) == 4
        connection.commit()


def test_an_explicit_transaction_keeps_its_commit(connect, postgres_url, tenant):
    with psycopg.connect(postgres_url) as connection:
        with connection.transaction(force_rollback=True):
            fenced_write(connection, tenant, 9)
        with connection.transaction():
            fenced_write(connection, tenant, 4)
            assert stored(connect) == 0
        assert stored(connect) == 4


def test_an_error_at_the_commit_is_raised(connect, postgres_url, tenant):
    with psycopg.connect(postgres_url) as connection:
        connection.execute("""create function pg_temp.refuse() returns trigger language plpgsql
            as $$ begin raise syntax_error; end $$""")
        connection.execute("""create constraint trigger refuse after update on account
            initially deferred for each row execute function pg_temp.refuse()""")
        with pytest.raises(psycopg.ProgrammingError):
            fenced_write(connection, tenant, 9)
    assert stored(connect) == 0


def test_work_after_a_commit_in_the_block_is_fenced_too(connect, postgres_url, tenant):
    with closing(psycopg2.connect(postgres_url)) as connection, closing(connect()) as other:
        with pytest.raises(baton.Lost), postgres.fenced(connection, tenant):
            write(connection, 4)
            connection.commit()
            postgres.register(other, testing.guard("tenants", 5, token=6))
            write(connection, 9)
    assert stored(connect) == 4


def test_connections_may_return_dictionaries(connect, postgres_url, tenant):
    for connection in (
        psycopg.connect(postgres_url, row_factory=dict_row),
        psycopg2.connect(postgres_url, cursor_factory=RealDictCursor),
    ):
        with closing(connection):
            postgres.register(connection, tenant)
            fenced_write(connection, tenant, stored(connect) + 1)
    assert stored(connect) == 2


def test_fence_needs_a_transaction(connect, tenant):
    with closing(connect()) as connection:
        connection.autocommit = True
        with pytest.raises(baton.NotInTransaction):
            postgres.fence(connection, tenant)


def test_only_sessions_of_former_owners_are_terminated(connect, tenant):
    former, newer = (testing.guard("tenants", 5, token=token) for token in (4, 6))
    with closing(connect()) as holder, closing(connect()) as other:
        postgres.fence(holder, tenant, idle_timeout=None)
        postgres.register(other, tenant, timeout=0.1)
        with pytest.raises(baton.Lost):
            postgres.register(other, former, timeout=0.1)
        holder.commit()
        with holder.cursor() as cursor:
            cursor.execute("select pg_backend_pid() from baton_fence for update")
            with pytest.raises(baton.FenceBlocked, match=str(cursor.fetchone()[0])):
                postgres.register(other, newer, timeout=0.1)
        holder.commit()


def test_an_owner_that_is_frozen_in_register_is_terminated(connect, tenant):
    steps = _fence.register(testing.guard("tenants", 5, token=6), timeout=600)
    with closing(connect()) as frozen, closing(connect()) as other:
        step = next(steps)
        for _ in range(4):
            step = steps.send(postgres._execute(frozen, step))
        assert step == "commit"
        postgres.register(other, testing.guard("tenants", 5, token=7), timeout=1)


def test_a_session_of_another_role_is_named(connect, postgres_url, tenant):
    with psycopg.connect(postgres_url) as holder, psycopg.connect(postgres_url) as other:
        role = f"worker_{other.info.backend_pid}"
        other.execute(f"create role {role}; grant all on baton_fence to {role}; set role {role}")
        postgres.fence(holder, tenant, idle_timeout=None)
        with pytest.raises(baton.FenceBlocked, match=str(holder.info.backend_pid)):
            postgres.register(other, testing.guard("tenants", 5, token=6), timeout=0.1)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_sqlalchemy(connect, postgres_url, tenant, driver):
    engine = sqlalchemy.create_engine(postgres_url.replace(":", f"+{driver}:", 1))
    newer = testing.guard("tenants", 5, token=6)
    with Session(engine) as session, engine.connect() as connection:
        with pytest.raises(baton.InvalidSetting, match="fence"), postgres.fenced(session, tenant):
            pass
        postgres.fence(session, tenant, idle_timeout=None)
        session.execute(sqlalchemy.text("update account set n = 9"))
        postgres.register(connection, newer, timeout=1)
        with pytest.raises(sqlalchemy.exc.DBAPIError):
            session.commit()
        session.rollback()
        with pytest.raises(baton.Lost):
            postgres.fence(session, tenant)
    engine.dispose()
    assert stored(connect) == 0


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_sqlalchemy_with_asyncio(connect, postgres_url, tenant, driver):
    async def main():
        engine = create_async_engine(postgres_url.replace(":", f"+{driver}:", 1))
        newer = testing.guard("tenants", 5, token=6)
        async with AsyncSession(engine) as session:
            with closing(connect()) as holder:
                postgres.fence(holder, tenant, idle_timeout=None)
                await postgres_async.register(session, newer, timeout=1)
            async with session.begin():
                await postgres_async.fence(session, newer)
                await session.execute(sqlalchemy.text("update account set n = 4"))
            with pytest.raises(baton.Lost):
                await postgres_async.fence(session, tenant)
        await engine.dispose()

    asyncio.run(main())
    assert stored(connect) == 4


def test_django(connect, postgres_url, tenant):
    url = urlsplit(postgres_url)
    database = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}
    if not settings.configured:
        settings.configure(
            DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"} | database}
        )
        django.setup()
    newer = testing.guard("tenants", 5, token=6)
    with closing(django.db.connection) as connection, closing(connect()) as holder:
        postgres.fence(holder, tenant, idle_timeout=None)
        postgres.register(connection, newer, timeout=1)
        with pytest.raises(baton.NotInTransaction):
            postgres.fence(connection, newer)
        with atomic():
            postgres.fence(connection, newer)
            write(connection, 4)
        with pytest.raises(baton.Lost), atomic():
            write(connection, 9)
            postgres.fence(connection, tenant)
    assert stored(connect) == 4


def test_blocks_on_a_shared_connection_take_turns(connect, tenant):
    with closing(connect()) as shared, ThreadPoolExecutor() as threads:
        with pytest.raises(OSError), postgres.fenced(shared, tenant):
            other = threads.submit(fenced_write, shared, tenant, 4)
            assert not wait([other], 0.5).done
            raise OSError
        other.result()
    assert stored(connect) == 4


@pytest.mark.parametrize("open_connection", [psycopg.AsyncConnection.connect, asyncpg.connect])
def test_async_blocks_on_a_shared_connection_take_turns(
    connect, postgres_url, tenant, open_connection
):
    async def add(shared, amount, fails):
        # The inner block is part of the outer one.
        async with postgres_async.fenced(shared, tenant), postgres_async.fenced(shared, tenant):
            await shared.execute(f"update account set n = n + {amount}")
            if fails:
                await asyncio.sleep(0.3)
                raise OSError

    async def main():
        shared = await open_connection(postgres_url)
        blocks = (add(shared, 9, True), add(shared, 4, False))
        results = await asyncio.gather(*blocks, return_exceptions=True)
        await shared.close()
        return list(map(type, results))

    assert asyncio.run(main()) == [OSError, type(None)]
    assert stored(connect) == 4


def test_each_key_has_a_fence_of_its_own(connect):
    names = ["acme", "Acme", "acme ", "a/b", "a%2Fb", "%s :p1 $1 '", "🦀", "/" * 249]
    with closing(connect()) as connection:
        # The tokens fall, so a shared fence would refuse the later key.
        for number, name in enumerate(names):
            former, owner = (
                testing.guard(key=name, token=token - 2 * number, group="g" * 249)
                for token in (100, 101)
            )
            postgres.register(connection, former)
            postgres.register(connection, owner)
            fenced_write(connection, owner, number)
            with pytest.raises(baton.Lost):
                fenced_write(connection, former, 99)
            assert balance(connection) == number


@pytest.mark.parametrize("connect", ["psycopg2"], indirect=True)
@pytest.mark.parametrize(
    "options", [{"cursor_factory": RealDictCursor}, {"connection_factory": RealDictConnection}]
)
def test_a_block_keeps_the_kind_of_cursor_and_restores_the_factory(connect, postgres_url, options):
    guard = testing.guard("tenants", 1, token=5)
    with closing(psycopg2.connect(postgres_url, **options)) as database:
        factory = database.cursor_factory
        postgres.register(database, guard)
        with postgres.fenced(database, guard), database.cursor() as cursor:
            database.commit()
            cursor.execute(READ)
            assert cursor.fetchone() == {"n": 0}
        assert database.cursor_factory is factory


def test_lost_can_be_imported_from_the_modules_that_raise_it():
    assert postgres.Lost is postgres_async.Lost is kafka.Lost is baton.Lost
