//! Copies services from another system into the catalog.
//!
//! Each sync is a client of the HTTP API, and copies in one direction: it never changes the other system.
//!
//! - `docker` registers the containers of one engine with the local agent, which runs their checks.
//! - `kubernetes` writes the Services of one cluster to one node of the catalog. A lock selects the process that
//!   writes.
//!
//! Both have the same structure: `runner` watches the source, `instances` converts its objects, and `mirror` computes
//! the writes that remove the difference. Their flags are in `cli/sync/`. This file has the rules for names and tags
//! that both use.

pub(crate) mod docker;
pub(crate) mod kubernetes;

/// Describes, for error messages, the names that [`service_name`] accepts.
const SERVICE_NAME_FORM: &str = "up to 255 letters, digits, - _ and ., and not consul";

fn service_name(text: &str) -> Option<&str> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    (is_plain && (1..=255).contains(&text.len()) && !text.eq_ignore_ascii_case("consul")).then_some(text)
}

/// Splits a comma-separated list into trimmed, non-empty tags. `\,` is a literal comma.
pub(crate) fn tags(text: &str) -> Vec<String> {
    let mut tags: Vec<String> = Vec::new();
    for part in text.split(',') {
        match tags.last_mut().filter(|last| last.ends_with('\\')) {
            Some(last) => last.replace_range(last.len() - 1.., &format!(",{part}")),
            None => tags.push(part.to_owned()),
        }
    }
    tags.iter().map(|tag| tag.trim().to_owned()).filter(|tag| !tag.is_empty()).collect()
}
