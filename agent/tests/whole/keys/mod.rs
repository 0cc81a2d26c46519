//! Transactions and locks.

mod lock_command;
mod locks;
mod txn;
