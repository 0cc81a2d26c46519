//! The result of one attempt at a request.

use lictor_core::effect::WriteError;
use lictor_core::unserved::Unserved;

/// The result of one attempt; `T` is its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt<T> {
    Done(T),
    /// The request certainly had no effect.
    Unserved(Unserved),
    /// The response was lost, or did not come in time: a write may have been applied.
    Lost,
}

impl<T> From<WriteError> for Attempt<T> {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Unserved(reason) => Self::Unserved(reason),
            WriteError::Unknown | WriteError::DiskFailed => Self::Lost,
        }
    }
}
