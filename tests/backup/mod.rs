//! Backups and restores.

mod beside_transactions;
mod large_collections;
mod restore;
