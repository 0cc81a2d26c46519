//! The watches of a stream (`/v1/watch`).

use super::Call;

/// The header of a response that has only the instances of the services that have changed.
pub(crate) const PARTIAL: &str = "x-lictor-partial";

/// The layout of rows in a body, and the fields that make up their key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Health,
    Keys,
    Checks,
    Nodes,
    Instances,
    Troubles,
    Changes,
    Members,
    /// The server state: an object whose fields are the rows, as in [`Self::Names`].
    State,
    Names,
}

impl Shape {
    /// Whether the rows can change without a new index, so that the watch must be polled.
    pub const fn is_polled(self) -> bool {
        matches!(self, Self::Members | Self::State | Self::Troubles)
    }

    /// Whether the order of the rows matters, so that they are always sent together.
    pub(crate) const fn is_ordered(self) -> bool {
        matches!(self, Self::Troubles | Self::Changes)
    }

    /// Whether almost any change of the catalog affects the rows, so that their changes are sent in batches.
    pub const fn is_broad(self) -> bool {
        matches!(self, Self::Instances | Self::Troubles | Self::Changes)
    }
}

/// Where a client resumes after its connection was lost: the last event that it received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub stream: u64,
    pub number: u64,
}

impl Position {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (stream, number) = text.split_once('-')?;
        Some(Self { stream: u64::from_str_radix(stream, 16).ok()?, number: number.parse().ok()? })
    }
}

/// One watch: a read that is repeated for the lifetime of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The query parameter that requested the watch, as shown in events.
    pub name: String,
    pub shape: Shape,
    pub read: Call,
}

impl Watch {
    /// The same read without `?stale`, for use while there is a leader.
    pub fn fresh(&self) -> Call {
        Call { params: self.read.params.without("stale"), ..self.read.clone() }
    }
}

/// The watches of a stream, and where to resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    pub watches: Vec<Watch>,
    /// The parsed `Last-Event-ID`; `Some(None)` if it is malformed.
    pub last: Option<Option<Position>>,
}
