import os
from concurrent.futures import ThreadPoolExecutor

from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

import baton_client as baton
from baton_client.postgres import fence, register


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"
    name: Mapped[str] = mapped_column(primary_key=True)
    invoices: Mapped[int]


CONNECTIONS = 10
Session = sessionmaker(create_engine(os.environ["DATABASE_URL"], pool_size=CONNECTIONS))
database = ThreadPoolExecutor(CONNECTIONS)


def claim(tenant):
    with Session() as session:
        register(session, tenant)


def add_invoice(tenant):
    with Session.begin() as session:
        fence(session, tenant)
        session.get(Account, tenant.key).invoices += 1


def bill(tenant):
    database.submit(claim, tenant).result()
    while tenant.wait(1):
        database.submit(add_invoice, tenant).result()


baton.run(bill, group="billing", keys=True)
