//! The error of a request that no server executed.

use serde::{Deserialize, Serialize};

/// Why a server did not execute a request. The request had no effect, so it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Unserved {
    #[error("No cluster leader")]
    NoLeader,
    #[error("this server has not caught up with its cluster yet")]
    NotCaughtUp,
    #[error("this server has too much to do; try again later")]
    Busy,
    #[error("no server could be reached")]
    Unreachable,
}
