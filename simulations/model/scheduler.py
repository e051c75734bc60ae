"""Virtual time. A process is a generator that yields each condition for which it waits."""

import heapq
import itertools
from collections.abc import Callable, Generator
from typing import Any, Generic, TypeVar

T = TypeVar("T")
Condition = Callable[[], object]
Process = Generator[Condition, None, T]


def any_of(*conditions: Condition) -> Condition:
    return lambda: any(it() for it in conditions)


class Task(Generic[T]):
    """A running process. It ends without a `result` if it times out or its owner crashes."""

    result: T
    condition: Condition

    def __init__(self, process: Process[T], owner: object) -> None:
        self.process = process
        self.owner = owner
        self._has_ended = False

    def has_ended(self) -> bool:
        return self._has_ended

    def has_result(self) -> bool:
        return hasattr(self, "result")

    def end(self) -> None:
        self._has_ended = True


class Scheduler:
    def __init__(self) -> None:
        self.now = 0.0
        self.steps = 0
        """How often a process has been resumed."""
        self._numbers = itertools.count(1)
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._waiting: list[Task[Any]] = []

    def next_number(self) -> int:
        """A number above all earlier ones: an id, or an instant of a history."""
        return next(self._numbers)

    def after(self, delay: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._events, (self.now + delay, self.next_number(), action))

    def alarm(self, delay: float) -> Condition:
        """A condition that holds once the delay has passed."""
        rung: list[bool] = []
        self.after(delay, lambda: rung.append(True))
        return lambda: rung

    def spawn(
        self, process: Process[T], owner: object = None, timeout: float | None = None
    ) -> Task[T]:
        task = Task(process, owner)
        self._advance(task)
        if timeout is not None and not task.has_ended():
            self.after(timeout, lambda: self._cancel(task))
        return task

    def cancel_tasks_of(self, owner: object) -> None:
        for task in [it for it in self._waiting if it.owner is owner]:
            self._cancel(task)

    def run(self) -> None:
        """Runs until no event is left."""
        while self._events:
            self.now, _, action = heapq.heappop(self._events)
            action()
            while self._resume_one():
                pass

    def _resume_one(self) -> bool:
        for task in self._waiting:
            if task.condition():
                self._waiting.remove(task)
                self._advance(task)
                return True
        return False

    def _advance(self, task: Task[T]) -> None:
        self.steps += 1
        try:
            while (condition := next(task.process))():
                pass
        except StopIteration as stop:
            task.result = stop.value
            task.end()
        else:
            task.condition = condition
            self._waiting.append(task)

    def _cancel(self, task: Task[T]) -> None:
        if not task.has_ended():
            self._waiting.remove(task)
            task.process.close()
            task.end()
