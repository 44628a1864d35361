"""Runs one function for each partition of a topic, in exactly one process at a time.

import baton_client as baton

def work(tenant):
    while tenant.wait(1):
        print(f"working on {tenant} with token {tenant.check()}")

baton.run(work, group="billing", topic="tenants")
"""

from ._calls import Handler
from ._errors import (
    BatonError,
    FenceBlocked,
    InvalidSetting,
    KafkaError,
    Lost,
    MemberEnded,
    MissingFile,
    NoAnswer,
    NotCommitted,
    NotInTransaction,
    OffsetRefused,
    Refused,
)
from ._guard import Guard
from ._member import Member, Options, connected
from ._run import run

__all__ = [
    "BatonError",
    "FenceBlocked",
    "Guard",
    "Handler",
    "InvalidSetting",
    "KafkaError",
    "Lost",
    "Member",
    "MemberEnded",
    "MissingFile",
    "NoAnswer",
    "NotCommitted",
    "NotInTransaction",
    "OffsetRefused",
    "Options",
    "Refused",
    "connected",
    "run",
]
__version__ = "0.3.0"
