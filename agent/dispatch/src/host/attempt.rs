//! The result of one attempt at a request.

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

impl<T> Attempt<T> {
    /// Converts the response, if there is one.
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Attempt<U> {
        match self {
            Self::Done(response) => Attempt::Done(convert(response)),
            Self::Unserved(reason) => Attempt::Unserved(reason),
            Self::Lost => Attempt::Lost,
        }
    }
}
