//! Network coordinates of nodes, computed from the round-trip times between them.

use super::NodeName;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The dimensions of the space in which nodes are placed.
pub const DIMENSIONS: usize = 8;

/// A Vivaldi coordinate (Dabek et al., SIGCOMM 2004): a point in a space whose distances are round-trip times in
/// seconds. The height models the node's access link (section 5.4). The adjustment corrects for what a Euclidean space
/// cannot represent (Lee et al., "On Suitability of Euclidean Embedding for Host-Based Network Coordinate Systems",
/// 2010). Every number is finite.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Numbers", into = "Numbers")]
pub struct Coordinate {
    vector: [f64; DIMENSIONS],
    height: f64,
    error: f64,
    adjustment: f64,
}

/// Equal to itself, since no number in it is NaN.
impl Eq for Coordinate {}

/// Vector, height, error and adjustment, not validated yet.
type Numbers = ([f64; DIMENSIONS], f64, f64, f64);

/// A number of the coordinate is infinite or NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotFinite;

impl std::fmt::Display for NotFinite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a coordinate has a number that is not finite")
    }
}

impl std::error::Error for NotFinite {}

impl TryFrom<Numbers> for Coordinate {
    type Error = NotFinite;

    fn try_from((vector, height, error, adjustment): Numbers) -> Result<Self, NotFinite> {
        let finite = vector.iter().chain([&height, &error, &adjustment]).all(|number| number.is_finite());
        if finite { Ok(Self { vector, height, error, adjustment }) } else { Err(NotFinite) }
    }
}

impl From<Coordinate> for Numbers {
    fn from(coordinate: Coordinate) -> Self {
        let Coordinate { vector, height, error, adjustment } = coordinate;
        (vector, height, error, adjustment)
    }
}

impl Coordinate {
    /// Seconds along each dimension.
    pub const fn vector(&self) -> &[f64; DIMENSIONS] {
        &self.vector
    }

    /// The latency of the node's access link, in seconds.
    pub const fn height(&self) -> f64 {
        self.height
    }

    /// The coordinate's own estimate of its relative error, from 0 to 1.5.
    pub const fn error(&self) -> f64 {
        self.error
    }

    /// Correction in seconds for the difference between computed and measured distances from here.
    pub const fn adjustment(&self) -> f64 {
        self.adjustment
    }

    /// The distance in seconds, including both heights but not the adjustments.
    pub fn raw_distance(&self, other: &Self) -> f64 {
        let squares = self.vector.iter().zip(&other.vector).map(|(a, b)| (a - b) * (a - b));
        squares.sum::<f64>().sqrt() + self.height + other.height
    }

    /// The estimated round-trip time, in seconds.
    pub fn distance(&self, other: &Self) -> f64 {
        let raw = self.raw_distance(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// [`Self::distance`] as a [`Duration`]; [`Duration::MAX`] when it is out of range.
    pub fn round_trip(&self, other: &Self) -> Duration {
        Duration::try_from_secs_f64(self.distance(other)).unwrap_or(Duration::MAX)
    }
}

/// A node's coordinate, as the node itself computes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCoordinate {
    /// The node.
    pub node: NodeName,
    /// The node's position, from which round-trip times to other nodes are estimated.
    pub coordinate: Coordinate,
}
