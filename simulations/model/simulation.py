"""Plays the history of one seed, and judges it."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, NamedTuple

from . import reads
from .checker import Operation, is_strictly_serializable
from .clients import Clients
from .cluster import Cluster
from .rules import Rules
from .scenario import NO_FAULTS, Scenario, draw
from .versions import KEYS

SIZES = ((3, 6), (3, 3), (4, 2), (4, 3))
"""Clients, and commands for each. In a short history, fewer later writes cover a mistake up."""


class Outcome(NamedTuple):
    scenario: Scenario
    history: list[Operation]
    is_serializable: bool
    is_stuck: bool
    """Whether a command got no answer although no fault excuses that."""
    reached: Counter[str]

    @property
    def is_right(self) -> bool:
        return self.is_serializable and not self.is_stuck


def play(seed: int, rules: Rules, fixed: Mapping[str, Any]) -> Outcome:
    """`fixed` overrides fields of the scenario that the seed draws."""
    rng = Random(seed)
    scenario = draw(rng)
    if rng.random() < 0.1:
        scenario = replace(scenario, **NO_FAULTS)
    scenario = replace(scenario, **fixed)
    cluster = Cluster(rules, scenario, rng)

    # A single key makes conflicts more frequent.
    workload = scenario.script or scenario.mix
    keys = KEYS if any(it in workload for it in ("mget", "mset", "run", ":b")) else KEYS[:1]
    clients = Clients(cluster, keys)
    for commands in _commands(scenario, rng):
        cluster.spawn(clients.client(commands))
    _schedule_disturbances(cluster, keys)
    cluster.run()
    is_stuck = scenario.must_answer and clients.unanswered > 0

    # A write that is lost, or that returns, may show only in a last read.
    unanswered = clients.unanswered
    last_reads = [f"get:{key}:{rng.randrange(scenario.nodes)}" for key in keys]
    cluster.scenario = replace(scenario, **NO_FAULTS)
    cluster.spawn(clients.client(last_reads))
    cluster.run()
    is_stuck |= clients.unanswered > unanswered

    history = clients.history
    return Outcome(scenario, history, is_strictly_serializable(history), is_stuck, cluster.reached)


def _commands(scenario: Scenario, rng: Random) -> list[list[str]]:
    if scenario.script:
        return [it.split() for it in scenario.script.split("|")]
    clients, length = rng.choice(SIZES)
    return [rng.choices(scenario.mix.split(), k=length) for _ in range(clients)]


def _schedule_disturbances(cluster: Cluster, keys: tuple[str, ...]) -> None:
    rng = cluster.rng
    for _ in range(cluster.scenario.crashes):
        cluster.after(rng.uniform(0, 60), partial(cluster.crash, rng.choice(cluster.nodes)))
    for _ in range(cluster.scenario.isolations):
        start = rng.expovariate(1) * rng.choice([2, 20])
        cluster.after(start, partial(cluster.isolate, rng.choice(cluster.nodes)))
    for _ in range(rng.choice([0, 6])):
        key = rng.choice(keys)
        node, peer = rng.sample(cluster.replicas[key], 2)
        exchange = reads.anti_entropy(cluster, node, peer, key)
        cluster.after(rng.uniform(0, 100), partial(cluster.spawn, exchange, node))
