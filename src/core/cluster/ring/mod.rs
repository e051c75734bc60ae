//! Ring changes: members join, leave and are replaced, sites come and go, and the replication
//! factor changes.
//!
//! A change is three links of the layout chain. The first adds a target table (*joint*), the second
//! makes it the table that reads use (*moved*), and the third drops the old one (*settled*). Only
//! one change runs at a time, and all of its state is in the newest layout, so any member can
//! propose the next link after any crash. `docs/ring-changes.md` describes the protocol.

mod api;
mod commands;
mod driver;
mod losses;
mod replace;
mod report;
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
    CODE_MEMBER_DOWN, CODE_NO_CLUSTER, CODE_NO_MAJORITY, CODE_NOT_UPGRADED, CODE_OLD_MEMBER,
    CODE_UNDECIDED, CODE_UNKNOWN_MEMBER, CODE_UNKNOWN_SITE, ChangeStatus, Command, MemberPlan,
    MemberStatus, Plan, SitePlan, SiteStatus, Status,
};
pub(super) use driver::{Driver, NextLink};
pub use replace::JoinOptions;
pub(super) use replace::join_request;
pub(crate) use report::Obstacle;
pub use report::{Report, ShardReport};
pub use site_commands::LayoutAdviceExt;
pub use state::{LayoutRingExt, Stage};
pub(crate) use state::{RingState, meets_every_majority};
pub(super) use view::RingView;
