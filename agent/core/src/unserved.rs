//! The reason that travels with a call which no server served.

use serde::{Deserialize, Serialize};

/// Why a server did not serve a call. It surely had no effect.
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
