"""Runs one function for each partition of a topic, in exactly one process at a time.

import baton_client as baton

def work(tenant):
    while tenant.wait(1):
        print(f"working on {tenant} with token {tenant.check()}")

baton.run(work, group="billing", topic="tenants")
"""

from ._guard import Guard, Lost
from ._member import Member
from ._run import run

__all__ = ["Guard", "Lost", "Member", "run"]
__version__ = "0.3.0"
