"""State that a process must not share with the children that it forks."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Generic, TypeVar

_V = TypeVar("_V")


class ProcessLocal(Generic[_V]):
    """One value for each process, as ``threading.local`` has one for each thread.

    A child never touches its parent's value: a socket's replies would go to whichever process reads
    first, and a lock may be held by a thread that the child lacks. The process id decides, because
    servers that fork in C, such as uWSGI, do not run the hooks of ``os.register_at_fork``.
    """

    def __init__(self, create: Callable[[], _V]) -> None:
        self._create = create
        self._by_pid = {os.getpid(): create()}

    def get(self) -> _V:
        """The value of this process."""
        pid = os.getpid()
        if pid not in self._by_pid:
            # Of two threads that arrive together, both get the first one's value.
            self._by_pid.setdefault(pid, self._create())
        return self._by_pid[pid]
