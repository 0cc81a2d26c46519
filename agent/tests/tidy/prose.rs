//! A newcomer can read the source: large modules and public types are documented, and a comment names its subject.

use crate::{check, sources};
use lictor_harness::checkout;

/// A module of more lines, with its submodules, needs an overview.
const LARGE_MODULE: usize = 1000;
/// What a module owns, what it never does, and the path through its files do not fit into fewer lines.
const OVERVIEW_MIN: usize = 4;
/// Beginnings that leave the subject of a comment to be guessed.
const PRONOUNS: &[&str] = &["It", "Its", "Of", "One that", "Ones", "That", "Their", "Theirs", "These", "They", "Those"];

/// The source of the libraries and the program, without tests.
pub(crate) fn product() -> Vec<(String, String)> {
    let is_test =
        |name: &str| name.trim_end_matches(".rs").split(['/', '_']).any(|word| ["test", "tests"].contains(&word));
    let files = sources().into_iter().filter(|(name, _)| name.contains("/src/") && !is_test(name));
    files.map(|(name, text)| (name, text.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned())).collect()
}

/// The files that the rules apply to. Those that are older than the rules stay as they are.
pub(crate) fn covered(product: &[(String, String)]) -> impl Iterator<Item = &(String, String)> {
    let exempt = checkout::read("agent/tests/tidy/old-files.txt");
    product.iter().filter(move |(name, _)| !exempt.lines().any(|old| old == name))
}

#[test]
fn a_large_module_has_an_overview() {
    let product = product();
    let mut complaints = Vec::new();
    for (name, text) in covered(&product) {
        let directory =
            format!("{}/", name.trim_end_matches("/mod.rs").trim_end_matches("/lib.rs").trim_end_matches(".rs"));
        let files = product.iter().filter(|(other, _)| other == name || other.starts_with(&directory));
        let size: usize = files.map(|(_, text)| text.lines().count()).sum();
        if size > LARGE_MODULE && text.lines().filter(|line| line.starts_with("//! ")).count() < OVERVIEW_MIN {
            complaints.push(format!("{name}: {size} lines"));
        }
    }
    check("say what the module owns, what it never does, and the path through its files:", &complaints);
}

#[test]
fn a_comment_names_its_subject() {
    let mut complaints = Vec::new();
    for (name, text) in covered(&product()) {
        let comments = Vec::from_iter(text.lines().map(|line| line.trim_start().strip_prefix("///")));
        for pair in comments.windows(2) {
            if let [None, Some(first)] = pair
                && PRONOUNS.iter().any(|pronoun| first.starts_with(&format!(" {pronoun} ")))
            {
                complaints.push(format!("{name}:{first}"));
            }
        }
    }
    check("begin with the subject, not with a pronoun:", &complaints);
}

#[test]
fn a_public_type_has_a_comment() {
    let is_type =
        |line: &str| ["struct", "enum", "trait", "type"].iter().any(|kind| line.starts_with(&format!("pub {kind} ")));
    let mut complaints = Vec::new();
    for (name, text) in covered(&product()) {
        let mut has_comment = false;
        for line in text.lines() {
            if is_type(line) && !has_comment {
                complaints.push(format!("{name}: {line}"));
            }
            // Only attributes, which may have several lines, stand between an item and its comment.
            has_comment = line.starts_with("///") || (has_comment && line.starts_with(['#', ' ', ')']));
        }
    }
    check("say what the type is:", &complaints);
}
