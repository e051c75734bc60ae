//! Newline-JSON and RESP on raw sockets.

mod binary_safety;
mod conformance;
mod level_available;
