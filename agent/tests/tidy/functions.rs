//! Functions are written in paragraphs, and plainly. The rules rely on the formatter's indentation.

use crate::{check, sources};
use lictor_harness::checkout;

/// The length of a body from which its steps need blank lines between them.
const LONG_LINES: usize = 30;
/// A body with at most this many statements is one `match`, table or literal.
const FEW_STATEMENTS: usize = 3;
const CLOSURES_MAX: usize = 2;
const TOOLS: [&str; 4] = ["agent/harness/", "agent/sim/", "dist/", "examples/"];

struct Function<'a> {
    name: &'a str,
    indent: &'a str,
    body: &'a [&'a str],
}

impl Function<'_> {
    fn statements(&self) -> usize {
        let lines = self.body.iter().filter_map(|line| line.strip_prefix(self.indent)?.strip_prefix("    "));
        lines.filter(|line| !line.is_empty() && !line.starts_with([' ', '.', '}', ')', ']', '/', '|', '&'])).count()
    }

    fn closures(&self) -> usize {
        let values = self.body.iter().filter_map(|line| line.trim_start().strip_prefix("let ")?.split_once(" = "));
        let is_closure = |value: &str| {
            let modifiers = ["&mut ", "&", "async ", "move "].into_iter();
            modifiers.fold(value, |value, modifier| value.trim_start_matches(modifier)).starts_with('|')
        };
        values.filter(|(_, value)| is_closure(value)).count()
    }
}

/// The function whose signature begins in the first line.
fn function<'a>(lines: &'a [&'a str]) -> Option<Function<'a>> {
    let (modifiers, rest) = lines[0].split_once("fn ")?;
    if !modifiers.split_whitespace().all(|word| word.starts_with("pub") || ["const", "async"].contains(&word)) {
        return None;
    }

    let indent = &lines[0][..lines[0].len() - lines[0].trim_start().len()];
    let opening =
        lines.iter().position(|line| line.ends_with(['{', ';', '}'])).filter(|at| lines[*at].ends_with('{'))?;
    let closing = lines.iter().position(|line| line.strip_prefix(indent) == Some("}"))?;
    Some(Function { name: rest.split(['(', '<']).next()?, indent, body: lines.get(opening + 1..closing)? })
}

/// The product's files without their tests. Old files are exempt.
fn product() -> Vec<(String, String)> {
    let old = checkout::read("agent/tests/tidy/old-files.txt");
    let is_exempt = |name: &str| {
        let is_test = name.contains("tests/") || name.ends_with("tests.rs") || name == "agent/xds/src/session/model.rs";
        is_test || TOOLS.iter().any(|tool| name.starts_with(tool)) || old.lines().any(|line| line == name)
    };
    let mut files = sources();
    files.retain(|(name, _)| !is_exempt(name));
    for (_, text) in &mut files {
        text.truncate(text.find("\n#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
    }
    files
}

fn check_functions(rule: &str, breaks_it: impl Fn(&Function<'_>) -> bool) {
    let mut complaints = Vec::new();
    let mut count = 0;
    for (name, text) in product() {
        let lines = Vec::from_iter(text.lines());
        for function in (0..lines.len()).filter_map(|start| function(&lines[start..])) {
            count += 1;
            complaints.extend(breaks_it(&function).then(|| format!("{name}: {}", function.name)));
        }
    }
    assert!(count > 1000, "the functions are found");
    check(rule, &complaints);
}

#[test]
fn a_long_function_has_paragraphs() {
    check_functions("separate the steps by blank lines, or split the function:", |function| {
        function.body.len() >= LONG_LINES && !function.body.contains(&"") && function.statements() > FEW_STATEMENTS
    });
}

#[test]
fn a_function_binds_few_closures() {
    check_functions("inline a closure that is used once, or make it a function:", |function| {
        function.closures() > CLOSURES_MAX
    });
}

#[test]
fn a_condition_is_no_filter() {
    let has_filter = |text: &str| text.contains(".filter(|_| ") || text.contains(".filter(move |_| ");
    let files = product().into_iter().filter(|(_, text)| has_filter(text));
    check("write `if` for a filter that ignores its item:", &Vec::from_iter(files.map(|(name, _)| name)));
}
