//! Lists the fields in which two versions of a document differ.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// One line for each difference, such as `Splits[1].Weight: 10 -> 50`.
pub(super) fn lines(old: &Value, new: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    compare("", Some(old), Some(new), &mut lines);
    lines
}

fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, lines: &mut Vec<String>) {
    if old == new {
        return;
    }
    let name = path.trim_start_matches('.');

    if let Some((old, new)) = old.and_then(|old| children(path, old)).zip(new.and_then(|new| children(path, new))) {
        for child in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            compare(&format!("{path}{child}"), old.get(child).copied(), new.get(child).copied(), lines);
        }
    } else if let Some((old, new)) = old.and_then(Value::as_str).zip(new.and_then(Value::as_str))
        && (old.contains('\n') || new.contains('\n'))
    {
        lines.extend(changed_lines(old, new).iter().map(|line| format!("{name}: {line}")));
    } else {
        let [old, new] = [old, new].map(|value| value.map_or_else(|| "none".to_owned(), Value::to_string));
        lines.push(format!("{name}: {old} -> {new}"));
    }
}

/// The fields of an object, or the objects in a list, keyed by their path segment, such as `.Name` or `[0]`.
fn children<'a>(path: &str, value: &'a Value) -> Option<BTreeMap<String, &'a Value>> {
    match value {
        Value::Object(fields) => Some(fields.iter().map(|(name, field)| (format!(".{name}"), field)).collect()),
        Value::Array(items) if items.iter().all(Value::is_object) => {
            // Items of unordered lists are labelled by their name or ID instead of their position.
            let field = if matches!(path, ".Sources" | ".Policies") { "Name" } else { "ID" };
            let label = |position: usize, item: &Value| match (item[field].as_str(), item["Peer"].as_str()) {
                (Some(name), Some(peer)) => format!("[{name} of {peer}]"),
                (Some(name), None) => format!("[{name}]"),
                (None, _) => format!("[{position}]"),
            };
            Some(items.iter().enumerate().map(|(position, item)| (label(position, item), item)).collect())
        }
        _ => None,
    }
}

/// A diff of two texts: the lines between their common beginning and their common end, marked with `-` or `+`.
fn changed_lines(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.split('\n')));
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let end = old[start..].iter().rev().zip(new[start..].iter().rev()).take_while(|(old, new)| old == new).count();

    let removed = old[start..old.len() - end].iter().map(|line| format!("- {line}"));
    removed.chain(new[start..new.len() - end].iter().map(|line| format!("+ {line}"))).collect()
}
