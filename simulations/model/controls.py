"""Controls: the protocol with a rule removed, and a seed at which the checker notices.

They show that each rule is needed, and that the histories are harsh enough to test it. A change to
the model may move the seeds; `--control NAME --histories COUNT` finds a new one.
"""

from dataclasses import replace
from typing import Any, NamedTuple

from .rules import Rules
from .scenario import NO_FAULTS


class Control(NamedTuple):
    name: str
    rules: Rules
    fixed: dict[str, Any]
    """The fields of the scenario that the seed does not decide."""
    seed: int


def _calm(nodes: int = 3, replicas: int = 3, **fields: Any) -> dict[str, Any]:
    """A scenario with no faults but those given."""
    return NO_FAULTS | {"nodes": nodes, "replicas": replicas} | fields


_STRICT_ALONE = Rules(
    tentative=False,
    hide_open_writes=False,
    read_again=False,
    collect_twice=False,
    mset="batch",
    runs="apart",
    run_holds_keys=False,
)
"""A majority for each read and write, and write-back, but none of the rules of the model."""
_QUORUM_ALONE = replace(_STRICT_ALONE, write_back=False)

_RETRY_BESIDE_A_SLOW_SET = _calm(
    5, 5, script="set:a:0 | set+:a:0 get:a:0 get:a:0", stragglers=0.05, stalls=0.4, impatience=0.9
)

CONTROLS = [
    # None of the rules of the model.
    Control("quorum-alone", _QUORUM_ALONE, _calm(skew=0, mix="set get get"), 20),
    Control("strict-alone-set", _STRICT_ALONE, _calm(mix="set get"), 12),
    Control("strict-alone-mget", _STRICT_ALONE, _calm(skew=0, mix="set mget"), 14),
    Control("strict-alone-pipeline", _STRICT_ALONE, _calm(skew=0, mix="run get get"), 14),
    # SET and GET on three replicas.
    Control("no-tentative-write", Rules(tentative=False), _calm(mix="set get"), 12),
    Control(
        "stamp-again-after-one-refusal",
        Rules(await_all_refusals=False),
        _calm(
            script="set:a:0 | set:a:1 | get:a:2 get:a:2 get:a:2 get:a:2",
            skew=300,
            stragglers=0.3,
            stalls=0.1,
        ),
        1302,
    ),
    Control(
        "stamp-again-with-new-context",
        Rules(keep_first_context=False),
        _calm(
            script="set:a:1 set:a:1 set:a:0 get:a:1 | get:a:0 set:a:0",
            skew=300,
            stragglers=0.15,
            stalls=0.1,
        ),
        4755,
    ),
    Control(
        "refused-duplicate-accepted",
        Rules(refuse_duplicates=False),
        _calm(
            script="set:a:1 del:a:1 get:a:1 get:a:1 swap:a:1 swap:a:1 swap:a:1 | set:a:0",
            duplicates=1,
            stragglers=0,
            stalls=0,
            skew=300,
        ),
        6182,
    ),
    Control("open-writes-shown", Rules(hide_open_writes=False), _calm(mix="set get get"), 221),
    Control(
        "reply-before-own-fsync",
        Rules(await_own_fsync=False),
        _calm(mix="set get", overlap=True, power_loss=0.5, timeout=200),
        121,
    ),
    Control(
        "no-write-back",
        Rules(write_back=False, read_again=False),
        {"mix": "set get get"},
        273,
    ),
    Control(
        "no-second-read",
        Rules(read_again=False),
        _calm(script="set:a:1 set:a:0 | get:a:2 get:a:2", hasty=0.5, loss=0.3, skew=300),
        881,
    ),
    # Several keys, and the log.
    Control("mget-collects-once", Rules(collect_twice=False), _calm(mix="set mget"), 7),
    Control("mget-asks-only-a-peer", Rules(confirm_local_copy=False), _calm(mix="set mget"), 2753),
    Control(
        "mget-trusts-a-crashed-leader",
        Rules(leader_may_lose_write=False),
        _calm(
            script="set:a:0 | get:b:2 set:b:2 get:a:2 get:a:1" + " | get:b:1 mget:a:1" * 3,
            overlap=True,
            power_loss=0.5,
            timeout=200,
            stragglers=0,
            stalls=0.3,
        ),
        1017,
    ),
    Control(
        "mget-misses-a-delete",
        Rules(confirm_absence=False),
        _calm(
            script="set:a:1 set:b:1 set:b:1 del:a:1 | mget:a:0 | mget:a:0",
            stragglers=0.15,
            stalls=0.3,
        ),
        340,
    ),
    Control("mset-as-a-batch", Rules(mset="batch"), _calm(mix="mset mget get", crashes=5), 72),
    Control(
        "run-holds-no-keys",
        Rules(run_holds_keys=False),
        _calm(script="run:b:1 | set:a:0 get:b:0"),
        46,
    ),
    Control("run-ignores-locks", Rules(run_respects_locks=False), _calm(mix="run mset swap"), 19),
    Control(
        "refused-run-forced",
        Rules(withdraw_runs=False),
        _calm(script="run:b:1 | set:a:0 set:a:0 get:b:0"),
        572,
    ),
    Control(
        "delete-takes-no-lock",
        Rules(delete_locks=False),
        _calm(script="set:a:1 get:a:2 get:a:2 | set:a:0 | get:a:0 del:a:0"),
        750,
    ),
    # Five replicas.
    Control("five-no-pre-read", Rules(pre_read="none"), _calm(5, 5, mix="set get"), 12),
    Control(
        "five-pre-read-of-two",
        Rules(pre_read="two replicas"),
        _calm(5, 5, mix="set get"),
        142,
    ),
    Control(
        "five-mget-trusts-local-copy",
        Rules(local_copy_needs_three=False),
        _calm(
            5,
            5,
            script="set:a:0 | set:b:1 get:a:1" + " | get:b:0 mget:a:0" * 3,
            stragglers=0,
            stalls=0.3,
        ),
        8596,
    ),
    # Forwarding.
    Control(
        "forward-handled-twice",
        Rules(drop_duplicate_forwards=False),
        _calm(5, mix="set get", duplicates=0.4),
        6,
    ),
    Control(
        "failover-without-id",
        Rules(failover_needs_id=False),
        _calm(5, mix="set get", failover=0),
        2,
    ),
    Control(
        "failover-as-first-attempt",
        Rules(failover_is_retry=False),
        _calm(5, mix="set get", failover=1),
        0,
    ),
    # The first attempt of a SET with an id.
    Control("id-without-pre-read", Rules(id_needs_pre_read=False), _calm(mix="set+ set get"), 60),
    Control(
        "pre-read-without-write-back",
        Rules(pre_read_writes_back=False),
        _RETRY_BESIDE_A_SLOW_SET,
        5236,
    ),
    Control(
        "pre-read-ignores-marker",
        Rules(pre_read_heeds_marker=False),
        _calm(mix="set+ set get"),
        7,
    ),
    Control(
        "attempt-replaces-leaders-copy",
        Rules(replace_only_pre_read=False),
        _calm(mix="set+ set get"),
        52,
    ),
    # Retries.
    Control("retry-as-plain-write", Rules(retry_uses_log=False), _calm(mix="set+ get"), 7),
    Control("retry-takes-no-lock", Rules(retry_locks=False), _calm(mix="set+ set get"), 698),
    Control("retry-always-writes", Rules(retry_finds_attempt=False), _calm(mix="set+ get"), 353),
    Control("retry-leaves-no-marker", Rules(retry_leaves_marker=False), _calm(mix="set+ get"), 0),
    Control(
        "write-back-ignores-locks",
        Rules(write_back_awaits_locks=False),
        _RETRY_BESIDE_A_SLOW_SET,
        1922,
    ),
    Control(
        "repair-records-no-id",
        Rules(repairs_record_ids=False),
        _calm(
            script="set+:a:0 | get:a:0 get:a:0 get:a:0 set:a:1 get:a:1",
            stragglers=0.05,
            stalls=0.3,
            impatience=0,
            timeout=8,
            loss=0.2,
        ),
        5104,
    ),
    Control("crash-forgets-ids", Rules(durable_ids=False), _calm(mix="set+ get", crashes=5), 515),
    Control("log-forgets-results", Rules(log_keeps_results=False), _calm(mix="swap+ get"), 0),
]
