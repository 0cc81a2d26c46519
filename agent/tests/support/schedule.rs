//! Which tests run beside each other, and which are repeated with the other engine. Each test has its own thread, whose
//! name is that of the test.

use std::any::Any;
use std::cell::OnceCell;
use std::fs::File;
use std::io::Write as _;
use std::sync::{PoisonError, RwLock};

static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    /// The test's guard of [`MACHINE`], which ends with its thread.
    static GUARD: OnceCell<Box<dyn Any>> = const { OnceCell::new() };
}

/// Waits until no other test has a cluster, and makes later ones wait. A test that saturates the CPU calls this first.
pub fn run_alone() {
    GUARD.with(|guard| {
        assert!(guard.get().is_none(), "call this before the test's first cluster");
        guard.get_or_init(|| Box::new(MACHINE.write().unwrap_or_else(PoisonError::into_inner)));
    });
}

/// Waits while another test runs alone.
pub(super) fn share_machine() {
    GUARD.with(|guard| {
        guard.get_or_init(|| Box::new(MACHINE.read().unwrap_or_else(PoisonError::into_inner)));
    });
}

/// Appends the test's name to the file `LICTOR_REPLICATED_TESTS`, whose tests the gate repeats with Paxos. A cluster that
/// starts with one server always runs Raft.
pub(super) fn note_several_servers() {
    let Some(path) = std::env::var_os("LICTOR_REPLICATED_TESTS") else { return };
    let line = format!("{}\n", std::thread::current().name().unwrap());
    File::options().append(true).create(true).open(path).unwrap().write_all(line.as_bytes()).unwrap();
}
