//! "Did you mean": finds the known word that is nearest to an unknown one.

/// The nearest known word, if it is near enough: at most two typos, or one per four letters.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let (distance, best) = known.into_iter().map(|known| (distance(word, known), known)).min()?;
    (distance <= 2.max(word.chars().count() / 4) && distance < word.chars().count()).then_some(best)
}

/// Insertions, deletions, substitutions and swaps of neighbours between two words (optimal string alignment distance).
fn distance(a: &str, b: &str) -> usize {
    let a: Vec<char> = a.chars().take(128).collect();
    let b: Vec<char> = b.chars().collect();
    let mut previous: Vec<usize> = (0..=b.len()).collect();
    let mut before_previous = vec![0; b.len() + 1];
    let mut row = vec![0; b.len() + 1];
    for (i, x) in a.iter().enumerate() {
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let mut best = (previous[j + 1] + 1).min(row[j] + 1).min(previous[j] + usize::from(x != y));
            if i > 0 && j > 0 && x == &b[j - 1] && &a[i - 1] == y {
                best = best.min(before_previous[j - 1] + 1);
            }
            row[j + 1] = best;
        }
        std::mem::swap(&mut before_previous, &mut previous);
        std::mem::swap(&mut previous, &mut row);
    }
    previous.last().copied().unwrap_or_default()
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
