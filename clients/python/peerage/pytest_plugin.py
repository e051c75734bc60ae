"""The fixture ``peerage_cluster``, which pytest finds once this package is installed."""

from collections.abc import Iterator

import pytest

from .testing import DevCluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "peerage(nodes, sites, settings): shapes peerage_cluster")


@pytest.fixture
def peerage_cluster(request: pytest.FixtureRequest) -> Iterator[DevCluster]:
    """A new cluster for one test. The mark ``peerage`` takes the arguments of ``DevCluster``."""
    mark = request.node.get_closest_marker("peerage")
    with DevCluster(*mark.args, **mark.kwargs) if mark else DevCluster() as cluster:
        yield cluster
