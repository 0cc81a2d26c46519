//! The result of one attempt at a request, and whether the request may be repeated.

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
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Attempt<U> {
        match self {
            Self::Done(response) => Attempt::Done(convert(response)),
            Self::Unserved(reason) => Attempt::Unserved(reason),
            Self::Lost => Attempt::Lost,
        }
    }
}

/// Whether a request may be retried after its response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// It changes nothing: repeat it.
    Read,
    /// It must not happen twice: the outcome stays unknown.
    Write,
    /// It may happen twice: repeat it. If that fails too, the outcome stays unknown.
    Repeatable,
}
