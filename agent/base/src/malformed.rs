//! Helpers shared by the fuzz targets and property tests of all crates.

use std::fmt::Debug;

/// The result of a fuzz target: the input was accepted, or refused with this reason.
pub type Verdict = Result<(), String>;

/// Inputs written by the real encoders, by name. Each must be accepted.
pub type Seeds = Vec<(&'static str, Vec<u8>)>;

/// Checks that a decoded value stays the same when it is encoded and decoded again.
#[track_caller]
pub fn assert_round_trip<T, B, E>(value: &T, encode: impl Fn(&T) -> B, decode: impl Fn(&[u8]) -> Result<T, E>)
where
    T: PartialEq + Debug,
    B: AsRef<[u8]>,
    E: Debug,
{
    let again = decode(encode(value).as_ref()).expect("what was accepted is accepted again");
    assert_eq!(&again, value, "encoded and decoded again");
}
