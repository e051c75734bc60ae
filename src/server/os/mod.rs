//! Thin wrappers around operating system facilities.

pub(super) mod cgroup;
pub(super) mod clock;
pub(super) mod fd_limit;
pub(super) mod notsent_lowat;
pub(super) mod process;
pub(super) mod rcv_lowat;
pub(super) mod sched;
