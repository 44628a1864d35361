"""Runs members of the Python client in its argument, each in a thread. See ../README.md."""

import asyncio
import os
import sys
import threading

from consumers import CONSUMERS, LibrdkafkaShare
from member import Client, Member
from transactions import PRODUCERS


def create_client(library: str, member: Member) -> Client:
    if member.protocol == "share":
        return LibrdkafkaShare(member)
    return (PRODUCERS if member.protocol == "transactions" else CONSUMERS)[library](member)


async def execute(client: Client, command: str, values: list[bytes]) -> None:
    try:
        if command == "commit":
            await client.commit()
        else:
            await client.copy(values, is_committed=command == "copy")
    except Exception as error:  # Each library has exceptions of its own.
        client.member.say("failed", repr(error))
    else:
        values.clear()
        client.member.say("done")


async def serve(client: Client) -> None:
    member = client.member
    values: list[bytes] = []
    await client.start()
    while not member.is_stopping:
        for partition, offset, value in await client.poll():
            member.say("record", partition, offset, value.decode())
            values.append(value)
        if not member.commands.empty():
            await execute(client, member.commands.get(), values)
    await asyncio.sleep(member.seconds("close_ms"))
    await client.close()


def run(library: str, member: Member) -> None:
    try:
        asyncio.run(serve(create_client(library, member)))
    except Exception as error:
        member.say("failed", repr(error))
    member.say("closed")


def main(library: str) -> None:
    members = {}
    print("ready", flush=True)
    for command, name, *words in map(str.split, sys.stdin):
        if command == "start":
            protocol, bootstrap, group, topic, *pairs = words
            options = dict(pair.split("=") for pair in pairs)
            members[name] = Member(name, protocol, bootstrap, group, topic, options)
            threading.Thread(target=run, args=(library, members[name])).start()
        elif command == "stop":
            members.pop(name).is_stopping = True
        else:
            members[name].commands.put(command)
    os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1])
