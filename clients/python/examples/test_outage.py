"""Tests against a cluster that fails. Install this package and pytest, and run `pytest` here."""

import pytest
from peerage.testing import DevCluster


def test_an_order_outlives_the_node_that_took_it(peerage_cluster: DevCluster) -> None:
    peerage_cluster.client(1).set("order:7", "paid")
    peerage_cluster.kill(1)
    assert peerage_cluster.client(2).get("order:7") == "paid"


@pytest.mark.peerage(sites={"eu": 1, "us": 1}, settings={"partitions": 16})
def test_both_sites_take_writes_while_they_are_apart(peerage_cluster: DevCluster) -> None:
    peerage_cluster.partition("eu", "us")
    peerage_cluster.client("eu", level="local").set("drink", "tea")
    peerage_cluster.client("us", level="local").set("drink", "coffee")
    peerage_cluster.heal()
    drinks = peerage_cluster.client(level="all").siblings("drink")
    assert sorted(drinks.values) == ["coffee", "tea"]
