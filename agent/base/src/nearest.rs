//! "Did you mean": finds the known word that is nearest to an unknown one.

/// The nearest known word, if it is near enough: at most two typos, or one per four letters.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Compare only the start of a long word, since the cost grows with the length.
    let start: String = word.chars().take(128).collect();
    let (distance, best) = known.into_iter().map(|known| (strsim::osa_distance(&start, known), known)).min()?;
    (distance <= 2.max(word.chars().count() / 4) && distance < word.chars().count()).then_some(best)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn slips_are_forgiven_and_other_words_are_not() {
        let nodes = ["web-1", "web-12", "db"];
        assert_eq!(nearest("web1", nodes), Some("web-1"));
        assert_eq!(nearest("wbe-12", nodes), Some("web-12"));
        assert_eq!(nearest("mail", nodes), None);
        assert_eq!(nearest("x", nodes), None, "two slips make any word of two letters");
        assert_eq!(nearest("web", []), None);
    }
}
