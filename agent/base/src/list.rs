//! Lists of bounded length, for messages.

/// Up to twenty items, and the number of the others.
pub fn short_list(all: impl ExactSizeIterator<Item = impl ToString>) -> String {
    first_items(all, 20)
}

/// Up to three items, and the number of the others.
pub fn examples(all: impl ExactSizeIterator<Item = impl ToString>) -> String {
    first_items(all, 3)
}

fn first_items(all: impl ExactSizeIterator<Item = impl ToString>, count: usize) -> String {
    let others = all.len().saturating_sub(count);
    let listed = Vec::from_iter(all.take(count).map(|item| item.to_string())).join(", ");
    if others == 0 { listed } else { format!("{listed} and {others} more") }
}
