//! The production shell: sockets, files, threads and clocks around the pure core.

pub use peerage_server::{
    Counter, DirectoryError, Failure, IdentityError, LinkControl, Metrics, Node, NodeOptions,
    StartError,
};
