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
    fn plain_ascii(text: &str) -> impl Iterator<Item = u8> {
        text.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    // Most keys differ in their first letter.
    let initial = |text: &str| text.bytes().next().filter(u8::is_ascii_alphabetic);
    if initial(a).zip(initial(b)).is_some_and(|(a, b)| !a.eq_ignore_ascii_case(&b)) {
        return false;
    }
    if a.is_ascii() && b.is_ascii() { plain_ascii(a).eq(plain_ascii(b)) } else { plain(a).eq(plain(b)) }
}
