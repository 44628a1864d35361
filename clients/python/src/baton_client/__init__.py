"""Runs one function for each key or partition, in exactly one process at a time.

import baton_client as baton

def work(tenant):
    while tenant.wait(1):
        print(f"working on {tenant} with token {tenant.check()}")

baton.run(work, group="billing", keys=True)
"""

from ._access import ConnectionOptions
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
    NoRoute,
    NotCommitted,
    NotInTransaction,
    NotOwner,
    OffsetRefused,
    Refused,
)
from ._guard import CommittedOffset, Guard
from ._hashes import partition_of
from ._keys import KeyInfo, Keys, KeysChange, KeySpec
from ._loading import Upcoming
from ._member import Member, Options, connected, ready
from ._router import Router
from ._run import run, singleton
from ._serving import Request

__all__ = [
    "BatonError",
    "CommittedOffset",
    "ConnectionOptions",
    "FenceBlocked",
    "Guard",
    "Handler",
    "InvalidSetting",
    "KafkaError",
    "KeyInfo",
    "KeySpec",
    "Keys",
    "KeysChange",
    "Lost",
    "Member",
    "MemberEnded",
    "MissingFile",
    "NoAnswer",
    "NoRoute",
    "NotCommitted",
    "NotInTransaction",
    "NotOwner",
    "OffsetRefused",
    "Options",
    "Refused",
    "Request",
    "Router",
    "Upcoming",
    "connected",
    "partition_of",
    "ready",
    "run",
    "singleton",
]
__version__ = "0.10.0"
