//! Lists of bounded length, for messages.

/// Up to twenty items, and the number of the others.
pub fn short_list(all: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let count = all.len();
    with_rest(all.take(20), count)
}

/// Up to three items, and the number of the others.
pub fn examples(all: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let count = all.len();
    counted_examples(all, count)
}

/// As [`examples`], from the first items of a list of `count`.
pub fn counted_examples(first: impl Iterator<Item = impl ToString>, count: usize) -> String {
    with_rest(first.take(3), count)
}

fn with_rest(items: impl Iterator<Item = impl ToString>, count: usize) -> String {
    let items = Vec::from_iter(items.map(|item| item.to_string()));
    let listed = items.join(", ");
    match count.saturating_sub(items.len()) {
        0 => listed,
        others => format!("{listed} and {others} more"),
    }
}
