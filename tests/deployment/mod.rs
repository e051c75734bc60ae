//! Nodes on imperfect hosts.

mod restricted_hosts;
mod wrong_clocks;
