//! Drives the state machine and the request path: their threads, queues and handles.

mod audit;
pub mod core;
pub mod dispatch;
pub mod handle;
pub mod hub;
pub mod mailbox;
pub mod world;
