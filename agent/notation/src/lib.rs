//! Durations and loosely typed documents, as Consul's users write them.
//!
//! [`duration`] reads and writes Go's notation. [`weak::decode`] reads a JSON or HCL value into any serde type. This
//! crate has no I/O and no randomness, so that the catalog can depend on it.

pub mod duration;
pub mod weak;

/// Whether two keys are equal except for case and underscores. It does not allocate, since every absent field is
/// compared with every key.
pub fn same(a: &str, b: &str) -> bool {
    fn plain(text: &str) -> impl Iterator<Item = char> {
        text.chars().filter(|c| *c != '_').flat_map(char::to_lowercase)
    }
    plain(a).eq(plain(b))
}
