"""The nodes and the network between them, which delays, reorders, loses and duplicates."""

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import TypeVar

from .replica import Replica
from .rules import Rules
from .scenario import Scenario
from .scheduler import Process, Scheduler

T = TypeVar("T")


class Cluster(Scheduler):
    def __init__(self, rules: Rules, scenario: Scenario, rng: Random) -> None:
        super().__init__()
        self.rules = rules
        self.scenario = scenario
        self.rng = rng
        self.nodes = [
            Replica(number, rng.uniform(-scenario.skew, scenario.skew), rules)
            for number in range(scenario.nodes)
        ]
        self.replicas = {
            "a": self.nodes[: scenario.replicas],
            "b": self.nodes[-scenario.replicas :],
        }
        self.majority = scenario.replicas // 2 + 1
        self.reached: Counter[str] = Counter()
        """How often each rare path was taken."""
        self._stall_step = 0
        self._stall = 0.0
        self._latency = {
            (source, target): 0.2 if source is target else rng.choice([0.3, 0.3, 1, 8])
            for source in self.nodes
            for target in self.nodes
        }

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def peers(self, node: Replica, key: str) -> list[Replica]:
        return [it for it in self.replicas[key] if it is not node]

    def crash(self, node: Replica) -> None:
        """The node loses its memory and its requests, and restarts at once."""
        self.cancel_tasks_of(node)
        node.restart()

    def isolate(self, node: Replica) -> None:
        node.isolated_until = self.now + self.rng.uniform(0, 60)

    def delay(self, source: Replica, target: Replica) -> float:
        delay = self.rng.expovariate(1) * self._latency[source, target]
        if self.chance(self.scenario.stragglers):
            delay *= 25
        if source is target:
            return delay
        if self._stall_step != self.steps:
            self._stall_step = self.steps
            self._stall = self.rng.uniform(0, 60) if self.chance(self.scenario.stalls) else 0
        if self._stall and self.chance(0.8):
            delay += self._stall
        return delay + max(0, source.isolated_until - self.now, target.isolated_until - self.now)

    def call(
        self,
        source: Replica,
        target: Replica,
        handler: Callable[[Callable[[T], None]], Process[None]],
        is_reliable: bool = False,
    ) -> list[T]:
        """Runs a handler at the target for each copy of a message that arrives.

        The handler may answer any number of times. Returns the list that gets the answers.
        A reliable call, which only the log makes, survives every fault.
        """
        answers: list[T] = []

        def answer(reply: T) -> None:
            self._send(target, source, lambda: answers.append(reply), is_reliable)

        owner = None if is_reliable else target
        self._send(source, target, lambda: self.spawn(handler(answer), owner), is_reliable)
        return answers

    def ask(
        self,
        source: Replica,
        target: Replica,
        handler: Callable[[], Process[T]],
        is_reliable: bool = False,
    ) -> list[T]:
        """Like `call`, for a handler whose one answer is its result."""

        def handle(answer: Callable[[T], None]) -> Process[None]:
            answer((yield from handler()))

        return self.call(source, target, handle, is_reliable)

    def together(self, node: Replica, processes: list[Process[T]]) -> Process[list[T]]:
        """Runs the processes concurrently. Never returns if one of them times out."""
        tasks = [self.spawn(it, node, self.scenario.timeout) for it in processes]
        yield lambda: all(it.has_result() for it in tasks)
        return [it.result for it in tasks]

    def _send(
        self, source: Replica, target: Replica, action: Callable[[], object], is_reliable: bool
    ) -> None:
        restarts = target.restarts

        def deliver() -> None:
            # A message dies with its connection if the receiver restarts.
            if is_reliable or target.restarts == restarts:
                action()

        is_exact = is_reliable or source is target
        if is_exact or not self.chance(self.scenario.loss):
            self.after(self.delay(source, target), deliver)
        if not is_exact and self.chance(self.scenario.duplicates):
            self.after(self.delay(source, target) + self.rng.uniform(0, 40), deliver)
