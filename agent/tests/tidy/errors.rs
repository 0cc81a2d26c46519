//! Errors are types until they are shown.

use crate::prose::{covered, product};

/// The lines that still pass an error on as text. Lower it when you give one a type.
const TEXT_ERRORS: usize = 18;
/// Test tools.
const EXEMPT: [&str; 2] = ["agent/harness/", "agent/sim/"];

#[test]
fn no_new_error_is_text() {
    let has_text_error = |line: &&str| {
        line.split_once("Result<")
            .is_some_and(|(_, rest)| rest.replace("Map<String, String>", "").contains(", String>"))
    };
    let mut found = Vec::new();
    for (name, text) in covered(&product()).filter(|(name, _)| !EXEMPT.iter().any(|part| name.contains(part))) {
        found.extend(text.lines().filter(has_text_error).map(|line| format!("{name}: {}", line.trim())));
    }
    assert_eq!(found.len(), TEXT_ERRORS, "give a new error a type, or lower the count:\n  {}", found.join("\n  "));
}
