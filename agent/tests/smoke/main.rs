//! The main job of the binary: services are registered, checked and found, also after the loss of a leader and on the
//! data of each release. These tests need no optimisation, no privileges and no other program; `whole` has the rest.
#![expect(unreachable_pub, reason = "a test binary has no outside")]
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod dev;
mod registry;
mod released_data;
mod road;
#[expect(dead_code, reason = "`whole` uses the rest")]
#[path = "../support/mod.rs"]
mod support;
