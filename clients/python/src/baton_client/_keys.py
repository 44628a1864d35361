"""Changes and lists the keys of a group."""

import asyncio
import builtins
from collections.abc import Iterable
from dataclasses import dataclass, field, fields
from typing import Any, Unpack
from urllib.parse import quote, urlencode

from ._access import Access, ConnectionOptions
from ._blocking import Caller
from ._errors import InvalidSetting, Refused
from ._machine import Json
from ._tickets import Change

TIMEOUT_SECONDS = 30.0
# A node gets this long to answer, and more for a change of many keys.
ATTEMPT_SECONDS = 5.0
SECONDS_PER_KEY = 250e-6


@dataclass(frozen=True)
class KeySpec:
    """A key for `Keys.add` or `Keys.replace`. An existing key keeps whatever is None here."""

    key: str
    value: str | None = None
    """Configuration for its owner: at most 1 KiB. "" removes the value."""
    pool: str | None = None
    """Only members that serve this pool get the key. A new key is in the pool `default`."""
    weight: int | None = None


type Specs = str | KeySpec | Iterable[str | KeySpec]


@dataclass(frozen=True)
class KeysChange:
    """What a change did. Each list has at most 1,000 names; the counts are complete."""

    count: int
    """The number of keys afterwards."""
    added: list[str]
    added_count: int
    removed: list[str]
    removed_count: int
    reweighted: list[str]
    reweighted_count: int
    changed: list[str] = field(default_factory=list)
    """Existing keys that got another value."""
    changed_count: int = 0
    moved: list[str] = field(default_factory=list)
    """Existing keys that got another pool."""
    moved_count: int = 0
    restored: list[str] = field(default_factory=list)
    """Added keys that got back what they had when they were removed, such as their offsets."""
    restored_count: int = 0


@dataclass(frozen=True)
class KeyInfo:
    """A key with its owner, as `Keys.list` returns it."""

    key: str
    weight: int
    state: str
    member_id: str | None
    address: str | None
    token: int | None
    offset: int | None
    value: str | None = None
    pool: str | None = None
    """None for the default pool."""
    value_masked: bool = False
    """A credential in `value` is masked, because the caller may not join the group."""


class Keys:
    """The keys of a group, for a program that need not be a member. Threads may share it.

    Each change is atomic, and creates the group if necessary. It is retried until `timeout`. If a
    successful attempt's response is lost, the result reports no change. Once a call has ended, none
    of its attempts can undo a later change, unless it was interrupted or cancelled.
    """

    def __init__(self, group: str, **options: Unpack[ConnectionOptions]) -> None:
        self._group_path = group_path(group)
        self._caller = Caller(Access(**options))

    @classmethod
    def _through(cls, caller: Caller, group: str) -> Keys:
        keys = cls.__new__(cls)
        keys._group_path = group_path(group)
        keys._caller = caller
        return keys

    def add(
        self,
        names: Specs,
        weight: int | None = None,
        timeout: float = TIMEOUT_SECONDS,
        *,
        value: str | None = None,
        pool: str | None = None,
        force: bool = False,
        restore: bool = True,
    ) -> KeysChange:
        """Adds one or more keys. For an existing key, it only updates what is given.

        `value`, `pool` and `weight` apply to every key whose `KeySpec` has none. A new value
        restarts the key. Moving a working key to a pool without members needs `force`.

        A key that was removed within the last day gets its offset, value, pool, weight and
        suspension back. If it has an offset or an owner, another value needs `force`. With
        `restore=False`, it starts fresh once its last owner has released it.
        """
        change = self._addition(names, KeySpec("", value, pool, weight), force, restore)
        return _parse_change(change.run(timeout))

    def remove(self, names: str | Iterable[str], timeout: float = TIMEOUT_SECONDS) -> KeysChange:
        """Removes one or more keys, which can be restored for a day. Unknown names are ignored."""
        return _parse_change(self._removal(names).run(timeout))

    def replace(
        self,
        names: Specs,
        force: bool = False,
        timeout: float = TIMEOUT_SECONDS,
        *,
        restore: bool = True,
    ) -> KeysChange:
        """Makes `names` the group's keys. Existing keys keep what their `KeySpec` leaves out.

        Removing more than half of the keys, or changing their values, needs `force`. So does moving
        a working key to a pool without members. `restore` is as in `add`.
        """
        return _parse_change(self._replacement(names, force, restore).run(timeout))

    def list(self, prefix: str = "", timeout: float = TIMEOUT_SECONDS) -> builtins.list[KeyInfo]:
        """The keys, ordered by name. They are read in pages of 1,000, each within `timeout`."""
        found: list[KeyInfo] = []
        query = {"prefix": prefix}
        while True:
            path = f"{self._group_path}/keys?{urlencode(query)}"
            try:
                page = self._caller.call("GET", path, None, timeout, ATTEMPT_SECONDS)
            except Refused as error:
                if error.code == "UNKNOWN_GROUP":
                    return []
                raise
            found += (_parse(KeyInfo, item) for item in page["items"])
            if page["next"] is None:
                return found
            query["page"] = page["next"]

    async def add_async(
        self,
        names: Specs,
        weight: int | None = None,
        timeout: float = TIMEOUT_SECONDS,
        *,
        value: str | None = None,
        pool: str | None = None,
        force: bool = False,
        restore: bool = True,
    ) -> KeysChange:
        """`add` for asyncio."""
        change = self._addition(names, KeySpec("", value, pool, weight), force, restore)
        return _parse_change(await change.run_async(timeout))

    async def remove_async(
        self, names: str | Iterable[str], timeout: float = TIMEOUT_SECONDS
    ) -> KeysChange:
        """`remove` for asyncio."""
        return _parse_change(await self._removal(names).run_async(timeout))

    async def replace_async(
        self,
        names: Specs,
        force: bool = False,
        timeout: float = TIMEOUT_SECONDS,
        *,
        restore: bool = True,
    ) -> KeysChange:
        """`replace` for asyncio."""
        return _parse_change(await self._replacement(names, force, restore).run_async(timeout))

    async def list_async(
        self, prefix: str = "", timeout: float = TIMEOUT_SECONDS
    ) -> builtins.list[KeyInfo]:
        """`list` for asyncio."""
        return await asyncio.to_thread(self.list, prefix, timeout)

    def _addition(self, names: Specs, defaults: KeySpec, force: bool, restore: bool) -> Change:
        added = [_item(defaults) | item for item in _items(names)]
        return self._change("PATCH", _query(force, restore), "add", added)

    def _removal(self, names: str | Iterable[str]) -> Change:
        return self._change("PATCH", "", "remove", _names(names))

    def _replacement(self, names: Specs, force: bool, restore: bool) -> Change:
        return self._change("PUT", _query(force, restore), "keys", _items(names))

    def _change(self, method: str, query: str, name: str, items: builtins.list[Any]) -> Change:
        tickets = f"{self._group_path}/tickets"
        path = f"{self._group_path}/keys{query}"
        attempt = ATTEMPT_SECONDS + len(items) * SECONDS_PER_KEY
        return Change(self._caller, tickets, method, path, {name: items}, attempt)


def group_path(group: str) -> str:
    if not group or not isinstance(group, str):
        raise InvalidSetting("a group name is required")
    return f"/v1/groups/{quote(group, '')}"


def check_name(name: object) -> str:
    if not isinstance(name, str):
        raise InvalidSetting(f"a key must be a string, not {type(name).__name__}: {name!r}")
    return name


def _query(force: bool, restore: bool) -> str:
    return ("?restore=true" if restore else "?restore=false") + ("&force=true" if force else "")


def _items(specs: Specs) -> list[Json]:
    if isinstance(specs, str | bytes) or not isinstance(specs, Iterable):
        specs = [specs]
    return [_item(spec if isinstance(spec, KeySpec) else KeySpec(spec)) for spec in specs]


def _item(spec: KeySpec) -> Json:
    check_name(spec.key)
    return {name: value for name, value in vars(spec).items() if value is not None}


def _names(names: str | Iterable[str]) -> list[str]:
    if isinstance(names, str | bytes) or not isinstance(names, Iterable):
        return [check_name(names)]
    return [check_name(name) for name in names]


def _parse_change(found: Json) -> KeysChange:
    restored = found.get("restored") or {"count": 0, "keys": []}
    names = [key["key"] for key in restored["keys"]]
    return _parse(KeysChange, found | {"restored": names, "restored_count": restored["count"]})


def _parse[T](kind: type[T], found: Json) -> T:
    """A newer server may send more fields."""
    return kind(**{f.name: found[f.name] for f in fields(kind) if f.name in found})  # type: ignore[arg-type]
