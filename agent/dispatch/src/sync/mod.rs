//! The requests of anti-entropy: reads of this node's rows, writes of the differences, and the tasks that notice when
//! the catalog has lost them, or has sessions from before a reboot.

pub mod reboot;
pub mod registration;
pub mod rows;
mod submit;

pub(crate) use submit::submit_for_client;
pub use submit::{Submitter, submit, submit_forwarded};
