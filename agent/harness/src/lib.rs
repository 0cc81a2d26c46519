//! Clusters of real agents, for the tests, the drills and the benchmarks: [`cluster`] starts them, and [`production`]
//! makes the files of a secure one. Each program of this package is run by its name: `cargo run --example drills`.

pub mod checkout;
pub mod cluster;
pub mod disk;
pub mod example;
pub mod namespace;
pub mod production;
