//! Decodes a request with a bound on its number of values. An empty string is one byte on the wire and 24 in memory, so
//! the size of a body alone is a poor bound.

use super::Malformed;
use postcard::de_flavors::{Flavor, Slice, UnexpectedEnd};
use serde::de::DeserializeOwned;
use std::convert::Infallible;

/// Maximum number of bytes outside of strings. Every value takes one or more; a check takes about 25.
const STRUCTURE_MAX: usize = 1 << 19;

struct Budget<'de> {
    input: Slice<'de>,
    left: usize,
}

impl<'de> Flavor<'de> for Budget<'de> {
    type Remainder = &'de [u8];
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        self.left = self.left.checked_sub(1).ok_or(UnexpectedEnd)?;
        self.input.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        self.input.size_hint()
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'de [u8], UnexpectedEnd> {
        self.input.try_take_n(count)
    }

    fn finalize(self) -> Result<&'de [u8], Infallible> {
        self.input.finalize()
    }
}

/// As [`super::decode`], for a message from a caller who is not authorized yet.
pub fn decode_request<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    let mut decoder = postcard::Deserializer::from_flavor(Budget { input: Slice::new(bytes), left: STRUCTURE_MAX });
    match (T::deserialize(&mut decoder), decoder.finalize()) {
        (Ok(message), Ok([])) => Ok(message),
        _ => Err(Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::encode;

    #[test]
    fn many_values_are_refused_and_long_ones_are_not() {
        let long = vec!["x".repeat(2 * STRUCTURE_MAX)];
        assert_eq!(decode_request(&encode(&long)), Ok(long));
        assert_eq!(decode_request::<Vec<String>>(&encode(&vec![""; STRUCTURE_MAX])), Err(Malformed));
    }
}
