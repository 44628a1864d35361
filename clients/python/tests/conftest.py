"""A real server and a real PostgreSQL for the tests."""

import pytest
from cluster import Server, needed


@pytest.fixture(scope="session")
def postgres_url():
    return needed("BATON_POSTGRES", "the fence")


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    """One node with the topic `tenants`."""
    with Server(tmp_path_factory.mktemp("data")) as server:
        server.declare("tenants", 6)
        yield server
