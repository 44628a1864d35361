"""Options and errors: each is typed, described and checked."""

import inspect
import pickle
import re
from pathlib import Path

import pytest

import baton_client as baton
from baton_client._access import Access, Server

README = (Path(__file__).parents[1] / "README.md").read_text()
WORK = {"handler", "group", "topic", "keys", "singleton"}
OPTIONS = sorted(set(inspect.signature(baton.Member).parameters) - WORK)


def test_every_option_is_typed_and_described():
    # The types of these two depend on the handler's, so the overloads have them.
    typed = [option for option in OPTIONS if option not in ("prepare", "discard")]
    assert sorted(baton.Options.__annotations__) == typed
    source = inspect.getsource(baton.ConnectionOptions) + inspect.getsource(baton.Options)
    for option in typed:
        assert re.search(rf'\n    {option}: .*\n    """', source)
    for option in OPTIONS:
        assert f"\n| `{option}` |" in README


def test_every_error_is_in_the_family_and_described():
    errors = [getattr(baton, name) for name in baton.__all__]
    errors = [e for e in errors if isinstance(e, type) and issubclass(e, BaseException)]
    assert len(errors) > 5
    for error in errors:
        assert issubclass(error, baton.BatonError) and f"`{error.__name__}`" in README
        # As when it comes from a process pool.
        copy = pickle.loads(pickle.dumps(error("text", code="CODE")))
        assert (str(copy), copy.code) == ("text", "CODE")


def generator(tenant):
    yield


@pytest.mark.parametrize(
    "wrong",
    [
        *({option: -1} for option in OPTIONS if option.endswith(("timeout", "failures"))),
        {"max_backoff": 0},
        {"stall_timeout": "30"},
        {"stall_timeout": float("nan")},
        {"handler": None},
        pytest.param({"handler": generator}, id="generator"),
        {"topic": []},
        {"servers": " , "},
        {"servers": "localhost:port"},
        {"servers": "http://user:password@localhost"},
        {"token": "two\nlines"},
        {"token": "a", "token_file": __file__},
        {"token_file": "missing"},
        {"ca": "missing"},
        {"cluster": "production"},
    ],
    ids=str,
)
def test_what_cannot_work_is_refused_at_the_start(wrong):
    with pytest.raises(baton.InvalidSetting):
        baton.Member(**{"handler": print, "group": "g", "topic": "t"} | wrong)


@pytest.mark.parametrize(
    ("address", "server"),
    [
        ("node", Server("node", 7600, False, "")),
        (" [::1]:7601 ", Server("::1", 7601, False, "")),
        ("HTTPS://node/", Server("node", 443, True, "")),
        ("http://node/a/baton/", Server("node", 80, False, "/a/baton")),
        ("http://node:7600/v1", Server("node", 7600, False, "")),
    ],
)
def test_addresses(address, server):
    assert Server.parse(address, tls=False) == server


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_token_file_as_people_save_it(tmp_path, encoding):
    file = tmp_path / "token"
    file.write_bytes("secret \r\n\r\n".encode(encoding))
    assert Access("node", None, None, file).token == "secret"
