//! `peerage sim` as its users run it. The scenarios that test the core are in `simulations/`.

mod rehearsals;
mod scenarios;
