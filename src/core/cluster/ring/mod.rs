//! Ring changes: members join, leave and are replaced, sites come and go, and the replication
//! factor changes.
//!
//! A change is three links of the layout chain. The first adds a target table (*joint*), the second
//! makes it the table that reads use (*moved*), and the third drops the old one (*settled*). Only
//! one change runs at a time, and all of its state is in the newest layout, so any member can
//! propose the next link after any crash.
//!
//! # Guarantees
//!
//! - A quorum read sees every write that a quorum acknowledged before the read began, whichever
//!   layout its coordinator has. A deleted key does not come back.
//! - A living node that gives up a partition first hands over what only it has, so writes at level
//!   `one` survive too.
//! - A retry is recognised by the new owners: request ids, refusal records and batch logs move with
//!   their partition.
//! - Any node may crash at any moment. The change goes on when it is back, and a partition that was
//!   received is not copied again.
//! - While one node is down, quorum reads and writes go on, and so do the consensus logs
//!   (`shard/consensus/quorums.rs`).
//! - One change runs at a time. Joins and replacements queue behind it; a second command is
//!   refused.
//!
//! These are the exceptions:
//!
//! * Removing or replacing a dead node loses its hints, and the writes at level `one` that only it
//!   had.
//! * `force-remove` loses the writes that no survivor has. The removed nodes must not run again
//!   with their old directories.
//! * A write needs a quorum of both replica sets, so all members of a set of one or two must be up.
//! * For a request id made before a change or within a minute after it, `OUTCOME` says `unknown`
//!   instead of `not_applied`.
//! * With a replication factor of 1, a read during a change may see part of an unacknowledged
//!   batch.
//!
//! If the owners of a partition lose a write with their disks, a former owner that still has the
//! write keeps its whole copy. It does not send the write back, since it may have been deleted
//! meanwhile.
//!
//! # Stages
//!
//! | stage | `status` says | reads use | writes need a quorum of |
//! | --- | --- | --- | --- |
//! | joint | copying | the old set | both sets |
//! | moved | handing over | the new set | both sets |
//! | settled | | the new set | the new set |
//!
//! The joint stage ends when every new owner has received its partitions. The moved stage ends when
//! every living old owner has handed over, and enough of each old set know of the move.
//!
//! "Enough" is as many as meet every majority of the set: two of three. Writes are coordinated only
//! by members of the set that serves reads. What a `strict` read shows is made durable on a
//! majority of both sets.
//!
//! A change can be cancelled while it is queued or joint. It begins only while every owner is up,
//! apart from those that are being removed as dead.
//!
//! Every link that changes a table raises the *ring epoch*, by which shards fence their messages.
//!
//! Every quorum write must end up on a majority of the new set. So when a set shrinks until it
//! tolerates fewer failures, as from three to two or from five to four, the owners that stay copy
//! the partition too.
//!
//! A change does not settle while a living old owner is down, because that node may hold an attempt
//! that a later delete must still meet. Start it, or remove it.
//!
//! # Full nodes
//!
//! A join asks the old members to store no values. They receive no partition
//! (`layout/placement.rs`), and nobody waits for them to catch up
//! (`shard/replication/ring/coverage.rs`). Other changes do fill them, which `room.rs` checks.
//!
//! An old owner deletes nothing before the change settles. In the joint stage its copy serves
//! reads and is what a cancellation returns to. In the moved stage it still counts towards writes,
//! for coordinators that read from the old set. A clock without its keys would read as deletes.
//!
//! # Dead nodes
//!
//! A node counts as dead if the member that takes the command cannot reach it. A dead node loses
//! its vote at once, and no stage waits for it. If a joint change needs data on it, that change is
//! abandoned and begins again without it. The removal is refused if some partition would be left
//! with too few replicas to meet every majority. A replica that is known to be rebuilding does not
//! count.
//!
//! `force-remove` takes nodes out of every replica set in one link, and queues a change that fills
//! the sets up again. Without a majority of the voters, every surviving member must agree, because
//! any of them may know of a later layout. After a forced removal, an acknowledged write may be on
//! a single survivor. So a new owner copies from enough survivors to meet every majority of the
//! former set. If too few nodes are left to fill a set, its survivors also copy from one another.
//!
//! # Sites
//!
//! A write at `local` is on a majority of one site's replicas only. So every rule above that counts
//! enough replicas to meet every majority holds for the whole replica set, and also for its part in
//! each site: who must know of a move, who copies when a set shrinks, which dead nodes can be given
//! up, and what the plan of a forced removal counts.
//!
//! With sites, the change that follows a forced removal makes every replica copy from the others,
//! even where its set stays the same. Until then, a new leader of a log needs promises from enough
//! replicas to meet every majority of the former set.

mod api;
mod commands;
mod driver;
mod losses;
mod replace;
mod report;
mod room;
mod site_commands;
mod site_status;
#[cfg(test)]
mod site_tests;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod transitions;
mod view;

pub use api::{
    CODE_BAD_REPLICAS, CODE_CANNOT_CANCEL, CODE_CHANGE_RUNNING, CODE_LAST_COPY, CODE_MEMBER_ALIVE,
    CODE_MEMBER_DOWN, CODE_NO_CLUSTER, CODE_NO_MAJORITY, CODE_NO_ROOM, CODE_UNDECIDED,
    CODE_UNKNOWN_MEMBER, CODE_UNKNOWN_SITE, ChangeStatus, Command, MemberPlan, MemberStatus, Plan,
    SitePlan, SiteStatus, Status,
};
pub(super) use driver::{Driver, NextLink, Purpose};
pub use replace::JoinOptions;
pub(crate) use report::{Lag, Obstacle};
pub use report::{Report, ShardReport};
pub use room::{Footprint, Room};
pub use state::Stage;
pub(crate) use state::{RingState, meets_every_majority};
pub(super) use view::RingView;
