"""The rules of the protocol, as switches. The defaults are the plan; a control turns some off."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Rules:
    # A SET on three replicas.
    tentative: bool = True
    """A peer refuses the first Replicate of a SET that would lose there."""
    await_all_refusals: bool = True
    """The leader stamps a SET again only if every peer that it asked has refused."""
    keep_first_context: bool = True
    """A SET that is stamped again replaces only its first version and what that had replaced."""
    refuse_duplicates: bool = True
    """A refusal also holds for a duplicate of the refused message."""
    hide_open_writes: bool = True
    """A leader shows a key only once a peer has stored the leader's own writes of that key."""
    await_own_fsync: bool = True
    """A leader that sends a write during its own fsync still replies only after that fsync."""

    # A SET on five replicas.
    pre_read: Literal["majority", "two replicas", "none"] = "majority"
    """The replicas whose timestamps a SET must exceed."""

    # Reads.
    write_back: bool = True
    """A read puts what it returns on a majority."""
    write_back_awaits_locks: bool = True
    """A replica acknowledges a write-back only once the log has released the key."""
    read_again: bool = True
    """A read starts again after it has written back an unconfirmed winner."""
    collect_twice: bool = True
    """MGET has a majority confirm every key after it has read them all."""
    confirm_local_copy: bool = True
    """The coordinator's own copy counts for that majority only if it is read again."""
    confirm_absence: bool = True
    """The second collect notices that an absent key was set and deleted."""
    local_copy_needs_three: bool = True
    """The local copy suffices for the first collect only if the key has three replicas."""
    leader_may_lose_write: bool = True
    """The local copy does not suffice if its leader may have sent it before its own fsync."""

    # Several keys, and the log.
    mset: Literal["log", "batch"] = "log"
    """MSET is a transaction, rather than one tentative batch."""
    runs: Literal["tentative", "apart"] = "tentative"
    """Pipelined SETs are one tentative batch, rather than independent writes."""
    run_holds_keys: bool = True
    """An open run holds back the other writes of its keys at its leader."""
    run_respects_locks: bool = True
    """A run neither starts nor is accepted where the log has locked one of its keys."""
    withdraw_runs: bool = True
    """A refused run is withdrawn and tried again, rather than sent unconditionally."""
    delete_locks: bool = True
    """A delete locks its key for its round of the log."""

    # Forwarding.
    drop_duplicate_forwards: bool = True
    """A replica handles each Forward message once."""
    failover_needs_id: bool = True
    """A SET without a request id never goes to a second leader while the first is silent."""
    failover_is_retry: bool = True
    """After a silence, the next leader gets the request marked as a retry."""

    # The first attempt of a SET with a request id.
    id_needs_pre_read: bool = True
    """The attempt uses the pre-read on three replicas too."""
    pre_read_writes_back: bool = True
    """The pre-read puts what it found on a majority."""
    pre_read_heeds_marker: bool = True
    """The attempt writes nothing if its pre-read meets the retry marker of its request."""
    replace_only_pre_read: bool = True
    """The attempt replaces what the pre-read found, and not the rest of its leader's copy."""

    # Retries.
    retry_uses_log: bool = True
    """A retry of a SET is a request of the log, rather than another plain write."""
    retry_locks: bool = True
    """The retry locks its key for its round."""
    retry_finds_attempt: bool = True
    """The retry writes nothing new if a replica of its majority has recorded the id."""
    retry_leaves_marker: bool = True
    """Otherwise the retry's entry has a marker, which removes the first attempt everywhere."""
    repairs_record_ids: bool = True
    """A replica records the ids of values that come by write-back or anti-entropy too."""
    durable_ids: bool = True
    """The recorded ids survive a crash."""
    log_keeps_results: bool = True
    """The log answers a repeated request id with the first result."""
