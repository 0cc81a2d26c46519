//! Check output of bounded size. A probe's output keeps its end, where errors are; a TTL update keeps its beginning.

use std::collections::VecDeque;

/// The end of some output, and its total length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturedOutput {
    pub tail: Vec<u8>,
    pub total: u64,
}

impl CapturedOutput {
    /// The captured bytes as text; invalid UTF-8 is replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.tail).into_owned()
    }

    /// Whether the output was truncated.
    pub(crate) fn cut(&self) -> bool {
        self.total > self.tail.len() as u64
    }
}

/// Collects output of any length in bounded space.
#[derive(Clone, Debug)]
pub struct Tail {
    buffer: VecDeque<u8>,
    size_max: usize,
    total: u64,
}

impl Tail {
    pub fn new(size_max: usize) -> Self {
        Self { buffer: VecDeque::new(), size_max, total: 0 }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.total = self.total.saturating_add(bytes.len() as u64);
        let fresh = &bytes[bytes.len().saturating_sub(self.size_max)..];
        let old_bytes_max = self.size_max - fresh.len();
        self.buffer.drain(..self.buffer.len().saturating_sub(old_bytes_max));
        self.buffer.extend(fresh);
    }

    pub fn finish(self) -> CapturedOutput {
        CapturedOutput { tail: self.buffer.into(), total: self.total }
    }
}

/// The beginning of a TTL check's output, cut to `size_max` bytes and marked in Consul's words.
pub fn head(text: &str, size_max: usize) -> String {
    if text.len() <= size_max {
        return text.to_owned();
    }
    let prefix = &text[..text.floor_char_boundary(size_max)];
    format!("{prefix} ... (captured {size_max} of {} bytes)", text.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_tail_is_the_end_of_everything_pushed(parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..20),
                                                     size_max in 0usize..64) {
            let mut tail = Tail::new(size_max);
            parts.iter().for_each(|part| tail.push(part));
            let all = parts.concat();
            let captured = tail.finish();
            prop_assert_eq!(captured.total, all.len() as u64);
            prop_assert_eq!(&captured.tail[..], &all[all.len().saturating_sub(size_max)..]);
            prop_assert_eq!(captured.cut(), all.len() > size_max);
        }

        #[test]
        fn the_head_never_splits_a_character(text in ".{0,40}", size_max in 0usize..40) {
            let prefix = head(&text, size_max);
            if text.len() <= size_max {
                prop_assert_eq!(prefix, text);
            } else {
                let (start, end) = prefix.rsplit_once(" ... (captured ").expect("says what was cut");
                prop_assert!(text.starts_with(start) && start.len() <= size_max);
                prop_assert_eq!(end, format!("{} of {} bytes)", size_max, text.len()));
            }
        }
    }
}
