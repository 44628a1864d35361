"""A real server and a real PostgreSQL for the tests."""

import secrets

import pytest
from cluster import Server, new_database


@pytest.fixture(scope="session")
def postgres_url():
    """Each process of pytest-xdist has its own database."""
    with new_database(f"p{secrets.token_hex(6)}") as url:
        yield url


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    """One node with the topic `tenants`."""
    with Server(tmp_path_factory.mktemp("data")) as server:
        server.declare("tenants", 6)
        yield server
