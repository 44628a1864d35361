"""The handler `loop` of ../README.md for the Python library of Baton 0.2.0."""

import os

import baton_client as baton


def work(guard: baton.Guard) -> None:
    os.write(1, f"start {guard.partition} {guard.token}\n".encode())
    while guard.wait(0.1):
        os.write(1, f"use {guard.partition} {guard.token}\n".encode())
    os.write(1, f"end {guard.partition}\n".encode())


baton.run(work, group=os.environ["GROUP"], topic=os.environ["TOPIC"])
