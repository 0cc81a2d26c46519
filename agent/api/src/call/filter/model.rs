//! A reference implementation that evaluates filters on a row's whole JSON. Tests compare the real evaluator with it.

use super::{Filter, Match, Node, Predicate, Step};
use serde_json::Value;

impl Filter {
    pub(crate) fn keeps_json(&self, row: &Value) -> bool {
        self.root.matches_json(row)
    }
}

impl Node {
    fn matches_json(&self, row: &Value) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(|part| part.matches_json(row)),
            Self::Any(parts) => parts.iter().any(|part| part.matches_json(row)),
            Self::Not(inner) => !inner.matches_json(row),
            Self::Match(comparison) => comparison.matches_json(row, &comparison.path),
        }
    }
}

impl Match {
    /// Whether a value satisfies the comparison. In a list of objects, one matching element is enough.
    fn matches_json(&self, value: &Value, path: &[Step]) -> bool {
        match (value, path.split_first()) {
            (Value::Array(elements), Some(_)) => elements.iter().any(|element| self.matches_json(element, path)),
            (value, Some((step, rest))) => match value.get(&step.name) {
                Some(inner) => self.matches_json(inner, rest),
                None if step.enters_list => false,
                // A missing key equals nothing, not even the empty string.
                None if step.key => matches!(self.predicate, Predicate::Empty) != self.negated,
                None => self.predicate.accepts_json(&Value::Null) != self.negated,
            },
            (leaf, None) => self.predicate.accepts_json(leaf) != self.negated,
        }
    }
}

impl Predicate {
    /// Whether a value satisfies the predicate. An absent or null field counts as its type's empty value.
    fn accepts_json(&self, value: &Value) -> bool {
        match (self, value) {
            (Self::Text(text), Value::String(found)) => text == found,
            (Self::Text(text), Value::Null) => text.is_empty(),
            (Self::Number(number), Value::Number(found)) => found.as_i64() == Some(*number),
            (Self::Number(number), Value::Null) => *number == 0,
            (Self::Bool(flag), Value::Bool(found)) => flag == found,
            (Self::Bool(flag), Value::Null) => !flag,
            (Self::Contains(part), Value::String(found)) => found.contains(part.as_str()),
            (Self::Contains(part), Value::Array(found)) => found.iter().any(|item| item.as_str() == Some(part)),
            (Self::Contains(part), Value::Object(found)) => found.contains_key(part),
            (Self::Empty, Value::Null) => true,
            (Self::Empty, Value::String(found)) => found.is_empty(),
            (Self::Empty, Value::Array(found)) => found.is_empty(),
            (Self::Empty, Value::Object(found)) => found.is_empty(),
            (Self::Matches(regex), Value::String(found)) => regex.is_match(found),
            (Self::Matches(regex), Value::Null) => regex.is_match(""),
            (Self::Matches(regex), Value::Array(found)) => {
                found.iter().filter_map(Value::as_str).any(|text| regex.is_match(text))
            }
            _ => false,
        }
    }
}
