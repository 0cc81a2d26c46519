//! `?filter=`: boolean expressions over the rows of a response (Consul's filter language, the grammar of go-bexpr).
//!
//! An expression is compiled for the [`Shape`] of an endpoint's rows, so that an unknown selector or an unsuitable
//! operator is refused before anything is read. It is evaluated on rows as they are sent, so selectors use their JSON
//! names. Blocking and indexes ignore filters: they depend on the unfiltered rows.

mod cache;
mod evaluate;
#[cfg(test)]
mod model;
mod parse;
pub mod shape;

use lictor_base::boolean::parse_bool;
use parse::Expr;
use regex_lite::Regex;
use serde::Serialize;
use shape::{Fields, Shape};
use std::sync::Arc;

/// Maximum length of an expression in bytes.
const LENGTH_MAX: usize = 16 << 10;
/// Maximum memory in bytes for all patterns of an expression, compiled and while matching.
const PATTERNS_MAX: usize = 1 << 20;
/// Minimum size in bytes that a compiled pattern or expression is assumed to take.
const SIZE_MIN: usize = 512;
/// Estimated memory of the syntax tree in bytes, for each byte of an expression.
const TREE_BYTES: usize = 16;

/// Why an expression was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Failed to create boolean expression evaluator: {0}")]
pub struct FilterError(CompileError);

impl FilterError {
    /// The cause, without the common prefix.
    pub(crate) fn cause(&self) -> String {
        self.0.to_string()
    }

    /// Whether the error is a missing operator at this column.
    pub(crate) fn lacks_operator_at(&self, column: usize) -> bool {
        self.0 == CompileError::Syntax(parse::SyntaxError::no_operator(column))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum CompileError {
    #[error("the expression has {0} bytes, {LENGTH_MAX} are allowed")]
    TooLong(usize),
    #[error("{0}")]
    Syntax(#[from] parse::SyntaxError),
    #[error("Selector \"{selector}\" is not valid: {cause}")]
    Selector { selector: String, cause: shape::SelectorError },
    #[error("Invalid match operator \"{operator}\" for selector \"{selector}\", which is {shape}")]
    Operator { operator: &'static str, selector: String, shape: &'static str },
    #[error("{value:?} is not {shape}, which selector \"{selector}\" is compared as")]
    Value { value: String, selector: String, shape: &'static str },
    #[error("{pattern:?} is not a regular expression: {cause}")]
    Pattern { pattern: String, cause: String },
    #[error("its regular expressions need more than {PATTERNS_MAX} bytes; use fewer patterns, groups or repetitions")]
    Budget,
}

/// A compiled expression. Two are equal if they have the same text and are for rows of the same shape.
#[derive(Clone, Debug)]
pub struct Filter {
    source: Arc<str>,
    fields: Fields,
    root: Arc<Node>,
    size: usize,
}

impl PartialEq for Filter {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source && std::ptr::eq(self.fields, other.fields)
    }
}

impl Eq for Filter {}

impl std::hash::Hash for Filter {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.source.hash(state);
    }
}

#[derive(Clone, Debug)]
enum Node {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Match(Match),
}

/// One comparison.
#[derive(Clone, Debug)]
struct Match {
    path: Vec<Step>,
    /// Whether the path ends at a list of texts.
    is_list: bool,
    /// Whether the operator is negated, as in `!=`, `not in` or `is not empty`.
    negated: bool,
    predicate: Predicate,
}

/// One step of a selector into a row.
#[derive(Clone, Debug)]
struct Step {
    name: String,
    /// Whether this is a key of a map, which may be missing, rather than a field, which is omitted when empty.
    key: bool,
    /// Whether this step or a later one enters a list of objects.
    enters_list: bool,
}

/// The comparison with a selected value, parsed for its shape.
#[derive(Clone, Debug)]
enum Predicate {
    Text(String),
    Number(i64),
    Bool(bool),
    /// A substring, an element of a list, or a key of a map.
    Contains(String),
    Empty,
    Matches(Regex),
}

impl Filter {
    /// Compiles `source` for rows with these fields.
    ///
    /// # Errors
    /// [`FilterError`], with the place in the expression where there is one.
    pub fn compile(source: &str, fields: Fields) -> Result<Self, FilterError> {
        if source.len() > LENGTH_MAX {
            return Err(FilterError(CompileError::TooLong(source.len())));
        }
        let parsed = parse::parse(source).map_err(|error| FilterError(error.into()))?;
        let mut budget = PATTERNS_MAX;
        let root = Arc::new(compile_node(parsed, fields, &mut budget).map_err(FilterError)?);
        let size = SIZE_MIN + TREE_BYTES * source.len() + (PATTERNS_MAX - budget);
        Ok(Self { source: source.into(), fields, root, size })
    }

    /// Estimated memory in bytes.
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Whether the filter keeps a row, given as it would be sent.
    pub fn keeps<T: Serialize>(&self, row: &T) -> bool {
        self.root.matches(row)
    }

    /// Whether a selector has one of these names, at any depth.
    pub(crate) fn names_any(&self, fields: &[&str]) -> bool {
        self.root.names_any(fields)
    }

    /// Uses an index to find the candidates for the rows that the filter keeps; `None` if a full scan is needed.
    /// `index` gets a selector and a string that the field must equal or contain, and returns `None` if that field has
    /// no index.
    pub(crate) fn look_up<T>(&self, mut index: impl FnMut(&[&str], &str) -> Option<Vec<T>>) -> Option<Vec<T>> {
        self.root.look_up(&mut index)
    }
}

fn compile_node(parsed: Expr, fields: Fields, budget: &mut usize) -> Result<Node, CompileError> {
    let mut compile_all = |parts: Vec<Expr>| {
        parts.into_iter().map(|part| compile_node(part, fields, budget)).collect::<Result<Vec<_>, _>>()
    };
    Ok(match parsed {
        Expr::All(parts) => Node::All(compile_all(parts)?),
        Expr::Any(parts) => Node::Any(compile_all(parts)?),
        Expr::Not(inner) => Node::Not(Box::new(compile_node(*inner, fields, budget)?)),
        Expr::Match { path, operator, negated, value } => {
            let selector = path.join(".");
            let (path, shape) = shape::find(fields, path)
                .map_err(|cause| CompileError::Selector { selector: selector.clone(), cause })?;
            Node::Match(Match {
                path,
                is_list: matches!(shape, Shape::Texts),
                negated,
                predicate: compile_predicate(operator, value, shape, selector, budget)?,
            })
        }
    })
}

fn compile_predicate(
    operator: parse::Operator,
    value: String,
    shape: &'static Shape,
    selector: String,
    budget: &mut usize,
) -> Result<Predicate, CompileError> {
    use parse::Operator as O;
    let unsupported =
        |selector| CompileError::Operator { operator: operator.as_str(), selector, shape: shape.as_str() };
    match (operator, shape) {
        (O::Equal, Shape::Text) => Ok(Predicate::Text(value)),
        (O::Equal, Shape::Number) => match value.parse() {
            Ok(number) => Ok(Predicate::Number(number)),
            Err(_) => Err(CompileError::Value { value, selector, shape: shape.as_str() }),
        },
        (O::Equal, Shape::Bool) => match parse_bool(&value) {
            Some(flag) => Ok(Predicate::Bool(flag)),
            None => Err(CompileError::Value { value, selector, shape: shape.as_str() }),
        },
        (O::Contains, Shape::Text | Shape::Texts | Shape::Map(_)) => Ok(Predicate::Contains(value)),
        (O::Empty, Shape::Text | Shape::Texts | Shape::Map(_) | Shape::Rows(_)) => Ok(Predicate::Empty),
        (O::Matches, Shape::Text | Shape::Texts) => compile_regex(value, budget).map(Predicate::Matches),
        _ => Err(unsupported(selector)),
    }
}

/// Compiles a pattern, and takes its memory from the budget.
fn compile_regex(pattern: String, budget: &mut usize) -> Result<Regex, CompileError> {
    let build = |pattern: &str, limit| regex_lite::RegexBuilder::new(pattern).size_limit(limit).build();
    // The library reports neither the size of a pattern nor the kind of an error, so both are found by trial.
    let too_large = build("a", 0).err();
    let mut limit = SIZE_MIN;
    while limit <= *budget {
        match build(&pattern, limit) {
            Ok(regex) => {
                // Matching needs the pattern's size again for each capture group.
                *budget =
                    budget.checked_sub(limit.saturating_mul(1 + regex.captures_len())).ok_or(CompileError::Budget)?;
                return Ok(regex);
            }
            Err(cause) if Some(&cause) == too_large.as_ref() => limit += limit / 4,
            Err(cause) => return Err(CompileError::Pattern { pattern, cause: cause.to_string() }),
        }
    }
    Err(CompileError::Budget)
}

impl Node {
    fn matches<T: Serialize>(&self, row: &T) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(|part| part.matches(row)),
            Self::Any(parts) => parts.iter().any(|part| part.matches(row)),
            Self::Not(inner) => !inner.matches(row),
            Self::Match(comparison) => comparison.matches(row),
        }
    }

    fn names_any(&self, fields: &[&str]) -> bool {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().any(|part| part.names_any(fields)),
            Self::Not(inner) => inner.names_any(fields),
            Self::Match(comparison) => comparison.path.iter().any(|step| fields.contains(&&*step.name)),
        }
    }

    fn look_up<T>(&self, index: &mut impl FnMut(&[&str], &str) -> Option<Vec<T>>) -> Option<Vec<T>> {
        match self {
            Self::All(parts) => parts.iter().filter_map(|part| part.look_up(index)).min_by_key(Vec::len),
            Self::Any(parts) => {
                let each: Vec<_> = parts.iter().map(|part| part.look_up(index)).collect::<Option<_>>()?;
                Some(each.into_iter().flatten().collect())
            }
            // The empty text also equals a field that is omitted.
            Self::Match(
                Match { path, negated: false, predicate: Predicate::Text(text), .. }
                | Match { path, negated: false, predicate: Predicate::Contains(text), is_list: true },
            ) if !text.is_empty() => index(&Vec::from_iter(path.iter().map(|step| &*step.name)), text),
            Self::Not(_) | Self::Match(_) => None,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]
mod tests;
