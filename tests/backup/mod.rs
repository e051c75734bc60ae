//! Backups and restores.

mod beside_transactions;
mod beside_writers;
mod large_collections;
mod restore;
