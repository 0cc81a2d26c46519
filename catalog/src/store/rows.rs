//! Encoding and decoding of rows. A payload holds postcard values, one after the other.

use super::Damaged;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// Size in bytes at which a payload is full: it ends with the row that reaches this size.
const PAYLOAD_FULL: usize = 64 * 1024;

/// Fills a payload with the next rows of a table; `None` when there are no more.
pub(super) type Encoder = Box<dyn FnMut(Vec<u8>) -> Option<Vec<u8>> + Send + Sync>;

/// Encodes each entry of a map with `write`.
pub(super) fn entries<K, V>(map: &OrdMap<K, V>, write: fn(Vec<u8>, &K, &V) -> Vec<u8>) -> Encoder
where
    K: Ord + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    let map = map.clone();
    let mut done = None::<K>;
    Box::new(move |mut payload| {
        let from = done.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        for (key, row) in map.range::<_, K>((from, Bound::Unbounded)) {
            payload = write(payload, key, row);
            last = Some(key);
            if payload.len() >= PAYLOAD_FULL {
                break;
            }
        }
        done = Some(last?.clone());
        Some(payload)
    })
}

/// Encodes the values of a map whose keys can be derived from them.
pub(super) fn values<K, V>(map: &OrdMap<K, V>) -> Encoder
where
    K: Ord + Clone + Send + Sync + 'static,
    V: Serialize + Clone + Send + Sync + 'static,
{
    entries(map, |out, _, row| encode(out, row))
}

/// Encodes rows that have no keys.
pub(super) fn sequence(mut rows: impl Iterator<Item: Serialize> + Send + Sync + 'static) -> Encoder {
    Box::new(move |payload| {
        let mut payload = encode(payload, &rows.next()?);
        while payload.len() < PAYLOAD_FULL
            && let Some(row) = rows.next()
        {
            payload = encode(payload, &row);
        }
        Some(payload)
    })
}

/// Appends a value to `out`.
pub(super) fn encode<T: Serialize>(out: Vec<u8>, value: &T) -> Vec<u8> {
    postcard::serialize_with_flavor(value, out).expect("a row is a plain value and memory is the only sink")
}

/// Decodes a value and advances `bytes` past it.
pub(super) fn next<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, Damaged> {
    let (value, rest) = postcard::take_from_bytes(bytes).or(Err(Damaged::Row))?;
    *bytes = rest;
    Ok(value)
}

/// Decodes exactly one value.
pub(super) fn one<'a, T: Deserialize<'a>>(mut bytes: &'a [u8]) -> Result<T, Damaged> {
    let value = next(&mut bytes)?;
    if bytes.is_empty() { Ok(value) } else { Err(Damaged::Row) }
}

/// Passes every row to `insert`, and returns their number.
pub(super) fn each<'a, T: Deserialize<'a>>(mut bytes: &'a [u8], mut insert: impl FnMut(T)) -> Result<u64, Damaged> {
    let mut count = 0;
    while !bytes.is_empty() {
        insert(next(&mut bytes)?);
        count += 1;
    }
    Ok(count)
}
