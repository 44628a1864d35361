from contextlib import contextmanager

FENCE = """create table baton_fence (
    resource varbinary(1000) primary key,
    token bigint not null, writes bigint not null default 0)"""


@contextmanager
def transaction(db):
    with db.cursor() as cursor:
        cursor.execute("set wait_timeout = 5")
        try:
            db.begin()
            yield cursor
            db.commit()
        finally:
            db.rollback()
            cursor.execute("set wait_timeout = default")


def register(db, tenant):
    with transaction(db) as cursor:
        cursor.execute(
            "insert into baton_fence (resource, token) values (%s, %s)"
            " on duplicate key update token = greatest(token, values(token))",
            (tenant.resource, tenant.check()),
        )


def save(db, tenant, value):
    with transaction(db) as cursor:
        fence = "update baton_fence set writes = writes + 1 where resource = %s and token = %s"
        if not cursor.execute(fence, (tenant.resource, tenant.check())):
            raise PermissionError(f"another process owns {tenant}")
        cursor.execute("update account set total = %s where name = %s", (value, tenant.key))
