//! Transactions and locks.

mod commands;
mod lock_command;
mod locks;
mod txn;
