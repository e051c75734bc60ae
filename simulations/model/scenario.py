"""What a seed decides before its history starts: the cluster, the commands and the faults."""

from dataclasses import dataclass
from random import Random
from typing import Any

NO_TIMEOUT = 1e6
NO_FAULTS: dict[str, Any] = {
    "timeout": NO_TIMEOUT,
    "hasty": 0,
    "loss": 0,
    "duplicates": 0,
    "declines": 0,
    "crashes": 0,
    "isolations": 0,
    "power_loss": 0,
}

MIXES = (
    "set get",
    "set set get get del",
    "set get get swap del",
    "set mget",
    "set set mget mget get del",
    "set mset mget get swap",
    "run set get get",
    "run run mget get",
    "run set mget get del swap mset",
    "set del mget",
    "set+ get",
    "set+ set get get",
    "set+ set+ set get get del swap",
    "set+ set mget get del",
    "set+ swap+ del+ get",
    "set+ run set mget get del+ swap+ mset+",
)


@dataclass(frozen=True)
class Scenario:
    """Times are in units of about one message delay."""

    nodes: int
    replicas: int
    mix: str
    """The commands from which the clients draw. A `+` gives a command a request id."""
    skew: float
    """The most by which a clock is wrong."""
    stragglers: float
    """The share of messages that take 25 times as long as usual."""
    stalls: float
    """The share of a process's steps whose messages to other nodes are mostly late together."""
    failover: float
    """The share of forwarded SETs without a request id to which the coordinator gives one."""
    impatience: float
    """The share of attempts that a client or coordinator repeats without waiting for long."""
    script: str = ""
    """Replaces the mix. Clients are separated by `|`, and a command is KIND:KEY:NODE."""
    overlap: bool = False
    """Whether a leader sends a tentative write while its own fsync still runs."""

    # Faults.
    timeout: float = NO_TIMEOUT
    hasty: float = 0
    """The share of SETs that have a tiny timeout."""
    loss: float = 0
    duplicates: float = 0
    declines: float = 0
    """The share of forwarded SETs that a replica declines to lead, as with a full disk."""
    crashes: int = 0
    isolations: int = 0
    """How often all messages from and to one node are held up for a while."""
    power_loss: float = 0
    """The share of overlapping fsyncs that a crash follows closely."""

    @property
    def must_answer(self) -> bool:
        """Whether nothing excuses a command for having an unknown outcome."""
        is_faulty = self.hasty or self.loss or self.declines or self.crashes or self.power_loss
        return self.timeout == NO_TIMEOUT and not is_faulty


def draw(rng: Random) -> Scenario:
    nodes, replicas = rng.choice([(3, 3), (3, 3), (3, 3), (4, 3), (5, 3), (5, 5), (6, 5)])
    return Scenario(
        nodes=nodes,
        replicas=replicas,
        mix=rng.choice(MIXES),
        skew=rng.choice([0, 3, 300, 300]),
        stragglers=rng.choice([0.05, 0.15, 0.3]),
        stalls=rng.choice([0, 0.1, 0.3]),
        failover=rng.choice([0, 0.5, 1]),
        impatience=rng.choice([0.3, 0.9]),
        overlap=rng.random() < 0.2,
        timeout=rng.choice([40, 200, 200]),
        hasty=rng.choice([0, 0, 0.2]),
        loss=rng.choice([0, 0, 0.05, 0.2]),
        duplicates=rng.choice([0, 0.4]),
        declines=rng.choice([0, 0.2]),
        crashes=rng.choice([0, 0, 2, 5]),
        isolations=rng.choice([0, 0, 3]),
        power_loss=rng.choice([0, 0.1, 0.3]),
    )
